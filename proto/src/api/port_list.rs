//! The field `Ports` of requests and responses, converted from and to the metadata in which it is
//! stored.

use serde::Serialize;

use crate::ports::{self, PORTS_META};
use crate::text::Meta;

/// An element of `Ports`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ServicePort {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) default: bool,
}

/// Returns the default port and the value of [`PORTS_META`]. A single port needs neither a name nor
/// the mark.
pub(super) fn stored(list: &[ServicePort]) -> Result<(u16, Option<String>), String> {
    let mut defaults = list.iter().filter(|port| port.default || list.len() == 1);
    let (Some(default), None) = (defaults.next(), defaults.next()) else {
        return Err("exactly one port must be the Default".to_owned());
    };
    if list.len() == 1 && (default.port == 0 || ports::check_name(&default.name).is_err()) {
        return Ok((default.port, None));
    }
    list.iter()
        .try_for_each(|port| ports::check_name(&port.name))?;
    let pairs: Vec<String> = list
        .iter()
        .map(|port| format!("{}={}", port.name, port.port))
        .collect();
    Ok((default.port, Some(pairs.join(","))))
}

/// Returns the ports of an instance, if it has named ones.
pub(super) fn shown(meta: &Meta, default: u16) -> Option<Vec<ServicePort>> {
    let mut default = Some(default);
    let list = ports::parse(meta.get(PORTS_META)?).map(|(name, port)| ServicePort {
        name: name.to_owned(),
        port,
        default: default.take_if(|default| *default == port).is_some(),
    });
    Some(list.collect())
}

/// Implements serde's traits for a response type that derives them with `remote`, and adds its
/// ports. The types cannot get a field, because programs build them field by field.
macro_rules! with_ports {
    ($row:ident, $field:literal, $meta:ident, $port:ident) => {
        impl Serialize for $row {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                fn fields<S: serde::Serializer>(
                    row: &$row,
                    serializer: S,
                ) -> Result<S::Ok, S::Error> {
                    $row::serialize(row, serializer)
                }
                #[derive(Serialize)]
                struct WithPorts<'a, P> {
                    #[serde(flatten, serialize_with = "fields")]
                    row: &'a $row,
                    #[serde(rename = $field)]
                    ports: P,
                }
                match super::port_list::shown(&self.$meta, self.$port) {
                    Some(ports) => WithPorts { row: self, ports }.serialize(serializer),
                    None => fields(self, serializer),
                }
            }
        }

        impl<'de> Deserialize<'de> for $row {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $row::deserialize(deserializer)
            }
        }
    };
}
pub(super) use with_ports;
