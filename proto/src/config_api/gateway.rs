//! The services behind a gateway, according to its config entry.
//!
//! Only the relevant fields are parsed; entries are stored as written.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::decode::{Unknown, from_value};
use crate::config_entry::{ConfigEntry, EntryKind};
use crate::index::Index;
use crate::json::null_as_empty;
use crate::text::non_empty_or;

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
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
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

/// The fields of a gateway's entry that list services.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct GatewayFields {
    /// Of an ingress gateway.
    #[serde(deserialize_with = "null_as_empty")]
    listeners: Vec<Listener>,
    /// Of a terminating gateway.
    #[serde(deserialize_with = "null_as_empty")]
    services: Vec<LinkedService>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Listener {
    port: u16,
    protocol: String,
    #[serde(deserialize_with = "null_as_empty")]
    services: Vec<LinkedService>,
}

/// A service as a gateway's entry lists it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LinkedService {
    name: String,
    #[serde(deserialize_with = "null_as_empty")]
    hosts: Vec<String>,
    cafile: String,
    certfile: String,
    keyfile: String,
    sni: String,
}

impl LinkedService {
    /// Combines this service with `gateway`, which has the fields of the gateway and its listener.
    fn behind(self, gateway: GatewayService) -> GatewayService {
        GatewayService {
            from_wildcard: self.name == WILDCARD,
            service: Named { name: self.name },
            hosts: self.hosts,
            ca_file: self.cafile,
            cert_file: self.certfile,
            key_file: self.keyfile,
            sni: self.sni,
            ..gateway
        }
    }
}

/// Lists the services to which an ingress or terminating gateway forwards, in the order of its
/// config entry and in the format of `GET /v1/catalog/gateway-services/:gateway`.
///
/// `created` and `modified` are the indexes of the entry. The wildcard service `*` is not expanded.
/// The list is empty for an entry of another kind, or if the entry's fields cannot be parsed.
#[must_use]
pub fn carried(entry: &ConfigEntry, created: Index, modified: Index) -> Vec<GatewayService> {
    // The entries of gateways have no Rust type. They are stored as plain JSON ("opaque").
    let ConfigEntry::Opaque(entry) = entry else {
        return Vec::new();
    };
    if !matches!(
        entry.kind,
        EntryKind::IngressGateway | EntryKind::TerminatingGateway
    ) {
        return Vec::new();
    }

    let fields: GatewayFields =
        from_value(Value::Object(entry.fields.clone()), Unknown::Ignore).unwrap_or_default();
    let gateway = GatewayService {
        gateway: Named {
            name: entry.name.clone(),
        },
        gateway_kind: entry.kind.as_str().to_owned(),
        create_index: created,
        modify_index: modified,
        ..GatewayService::default()
    };

    // Only an ingress gateway has listeners, and so a port and a protocol for each service.
    let mut services = Vec::new();
    if entry.kind == EntryKind::IngressGateway {
        for listener in fields.listeners {
            for service in listener.services {
                services.push(service.behind(GatewayService {
                    port: listener.port,
                    protocol: non_empty_or(&listener.protocol, "tcp").to_owned(),
                    ..gateway.clone()
                }));
            }
        }
    } else {
        for service in fields.services {
            services.push(service.behind(gateway.clone()));
        }
    }
    services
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
