//! The field `Ports` of requests and responses, converted from and to the metadata in which it is
//! stored.

use serde::Serialize;

use crate::ports::{self, PORTS_META, PortsError};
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
/// the flag `Default`; without a valid name it gets no metadata.
pub(super) fn stored(list: &[ServicePort]) -> Result<(u16, Option<String>), PortsError> {
    let is_single = list.len() == 1;
    let mut defaults = list.iter().filter(|port| port.default || is_single);
    let (Some(default), None) = (defaults.next(), defaults.next()) else {
        return Err(PortsError::NotOneDefault);
    };
    if is_single && (default.port == 0 || ports::validate_name(&default.name).is_err()) {
        return Ok((default.port, None));
    }

    for port in list {
        ports::validate_name(&port.name)?;
    }
    let pairs: Vec<String> = list
        .iter()
        .map(|port| format!("{}={}", port.name, port.port))
        .collect();
    Ok((default.port, Some(pairs.join(","))))
}

/// Returns the ports of an instance, if it has named ones.
pub(super) fn shown(meta: &Meta, default: u16) -> Option<Vec<ServicePort>> {
    let mut list: Vec<ServicePort> = ports::parse(meta.get(PORTS_META)?)
        .map(|(name, port)| ServicePort {
            name: name.to_owned(),
            port,
            default: false,
        })
        .collect();

    // Several names may have the same number, but only one port is the default.
    if let Some(first) = list.iter_mut().find(|named| named.port == default) {
        first.default = true;
    }
    Some(list)
}

/// Implements serde's traits for a response type that derives them with `remote`, and adds its
/// ports. The types cannot get a field, because programs build them field by field.
macro_rules! with_ports {
    ($row:ident, $field:literal, $meta:ident, $port:ident) => {
        impl Serialize for $row {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                // With `remote`, serde derives an inherent `serialize`, which this calls.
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
