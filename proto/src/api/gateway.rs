//! The services behind a gateway, according to its config entry.
//!
//! Only the relevant fields are parsed; entries are stored as written.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::decode::{Unknown, from_value};
use crate::config_entry::{ConfigEntry, EntryKind};
use crate::index::Index;

/// Matches every service.
pub const WILDCARD: &str = "*";

/// A name in a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct Named {
    /// The name.
    pub name: String,
}

/// A service behind a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct GatewayService {
    /// The gateway.
    pub gateway: Named,
    /// The service.
    pub service: Named,
    /// `ingress-gateway` or `terminating-gateway`.
    pub gateway_kind: String,
    #[serde(default, skip_serializing_if = "is_zero")]
    /// The port that an ingress gateway listens on.
    pub port: u16,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    /// The protocol that it speaks there.
    pub protocol: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    /// The host names that select the service on that port.
    pub hosts: Vec<String>,
    #[serde(rename = "CAFile", default, skip_serializing_if = "String::is_empty")]
    /// The CA certificates trusted by a terminating gateway.
    pub ca_file: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    /// The certificate that it presents.
    pub cert_file: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    /// The key of that certificate.
    pub key_file: String,
    #[serde(rename = "SNI", default, skip_serializing_if = "String::is_empty")]
    /// The TLS server name.
    pub sni: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    /// Whether the entry names all services.
    pub from_wildcard: bool,
    /// The index of the entry's creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(port: &u16) -> bool {
    *port == 0
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Written {
    listeners: Vec<Listener>,
    services: Vec<Carried>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Listener {
    port: u16,
    protocol: String,
    services: Vec<Carried>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Carried {
    name: String,
    hosts: Vec<String>,
    cafile: String,
    certfile: String,
    keyfile: String,
    sni: String,
}

/// The services of a gateway's entry, in their order; empty for an entry of another kind or with
/// invalid fields.
#[must_use]
pub fn carried(entry: &ConfigEntry, created: Index, modified: Index) -> Vec<GatewayService> {
    let ConfigEntry::Opaque(entry) = entry else {
        return Vec::new();
    };
    if !matches!(
        entry.kind,
        EntryKind::IngressGateway | EntryKind::TerminatingGateway
    ) {
        return Vec::new();
    }
    let written: Written =
        from_value(Value::Object(entry.fields.clone()), Unknown::Ignore).unwrap_or_default();
    let row = |carried: Carried, port: u16, protocol: &str| GatewayService {
        gateway: Named {
            name: entry.name.clone(),
        },
        from_wildcard: carried.name == WILDCARD,
        service: Named { name: carried.name },
        gateway_kind: entry.kind.as_str().to_owned(),
        port,
        protocol: protocol.to_owned(),
        hosts: carried.hosts,
        ca_file: carried.cafile,
        cert_file: carried.certfile,
        key_file: carried.keyfile,
        sni: carried.sni,
        create_index: created,
        modify_index: modified,
    };
    let listened = written.listeners.into_iter().flat_map(|listener| {
        let protocol = if listener.protocol.is_empty() {
            "tcp".to_owned()
        } else {
            listener.protocol
        };
        listener
            .services
            .into_iter()
            .map(move |carried| (carried, listener.port, protocol.clone()))
    });
    match entry.kind {
        EntryKind::IngressGateway => listened
            .map(|(carried, port, protocol)| row(carried, port, &protocol))
            .collect(),
        _ => written
            .services
            .into_iter()
            .map(|carried| row(carried, 0, ""))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_services_of_an_entry_are_listed() {
        let body = r#"{"Kind":"ingress-gateway","Name":"in","Listeners":[
            {"Port":8080,"Protocol":"http","Services":[{"Name":"web","Hosts":["a.example"]},{"Name":"*"}]},
            {"port":9000,"services":[{"name":"db"}]}]}"#;
        let entry = ConfigEntry::parse(body.as_bytes()).unwrap();
        let rows = carried(&entry, Index(3), Index(4));
        let rows: Vec<_> = rows
            .iter()
            .map(|row| {
                (
                    row.service.name.as_str(),
                    row.port,
                    row.protocol.as_str(),
                    row.from_wildcard,
                )
            })
            .collect();
        assert_eq!(
            rows,
            [
                ("web", 8080, "http", false),
                ("*", 8080, "http", true),
                ("db", 9000, "tcp", false)
            ]
        );
        let body = r#"{"Kind":"terminating-gateway","Name":"out","Services":[{"Name":"legacy","CAFile":"/ca","SNI":"x"}]}"#;
        let rows = carried(
            &ConfigEntry::parse(body.as_bytes()).unwrap(),
            Index(3),
            Index(4),
        );
        assert_eq!(
            (
                rows[0].service.name.as_str(),
                rows[0].ca_file.as_str(),
                rows[0].sni.as_str()
            ),
            ("legacy", "/ca", "x")
        );
    }
}
