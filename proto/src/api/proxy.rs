//! The `Proxy` field of a registration: the service behind a mesh proxy, and its upstreams.
//!
//! Any spelling of the fields is accepted; the settings are validated and stored as the canonical
//! JSON of responses. Fields that only a proxy interprets (`Config`, gateways, access logs) are
//! stored as written. Used by `agent` for every registration with a proxy.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::decode::{Unknown, from_value};
use super::valid::InvalidRequest;
use crate::json::null_as_empty;

/// The maximum number of upstreams of a proxy.
pub const UPSTREAMS_MAX: usize = 1024;

/// The maximum length of an instance's kind, in bytes. Like Consul, any kind is accepted.
pub const KIND_MAX: usize = 64;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn is_absent(value: &Value) -> bool {
    value.is_null()
        || value.as_object().is_some_and(Map::is_empty)
        || value.as_array().is_some_and(Vec::is_empty)
}

fn object() -> Value {
    Value::Object(Map::new())
}

/// The proxy settings of a registration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyRequest {
    #[serde(skip_serializing_if = "is_default")]
    /// The service.
    pub destination_service_name: String,
    #[serde(rename = "DestinationServiceID", skip_serializing_if = "is_default")]
    /// Its instance on the same node.
    pub destination_service_id: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The address of that instance.
    pub local_service_address: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its port.
    pub local_service_port: u16,
    #[serde(skip_serializing_if = "is_default")]
    /// The path of a Unix socket, instead of address and port.
    pub local_service_socket_path: String,
    /// Empty, `transparent` or `direct`.
    pub mode: String,
    #[serde(skip_serializing_if = "is_absent")]
    /// Interpreted by the proxy only.
    pub config: Value,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// The services that it forwards to.
    pub upstreams: Vec<Upstream>,
    /// The gateway mode for other datacenters.
    pub mesh_gateway: Value,
    /// Paths exposed outside the mesh.
    pub expose: Value,
    #[serde(skip_serializing_if = "is_absent")]
    /// Interpreted by the proxy only.
    pub transparent_proxy: Value,
    #[serde(skip_serializing_if = "is_absent")]
    /// Interpreted by the proxy only.
    pub access_logs: Value,
    #[serde(skip_serializing_if = "is_absent")]
    /// Interpreted by the proxy only.
    pub envoy_extensions: Value,
    #[serde(rename = "MutualTLSMode", skip_serializing_if = "is_default")]
    /// Interpreted by the proxy only.
    pub mutual_tls_mode: String,
}

impl Default for ProxyRequest {
    fn default() -> ProxyRequest {
        ProxyRequest {
            destination_service_name: String::new(),
            destination_service_id: String::new(),
            local_service_address: String::new(),
            local_service_port: 0,
            local_service_socket_path: String::new(),
            mode: String::new(),
            config: Value::Null,
            upstreams: Vec::new(),
            mesh_gateway: object(),
            expose: object(),
            transparent_proxy: Value::Null,
            access_logs: Value::Null,
            envoy_extensions: Value::Null,
            mutual_tls_mode: String::new(),
        }
    }
}

/// An upstream service of a proxy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Upstream {
    #[serde(skip_serializing_if = "is_default")]
    /// `service`, `prepared_query` or empty.
    pub destination_type: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub destination_namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub destination_partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: cluster peering is not supported.
    pub destination_peer: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The service or query.
    pub destination_name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its datacenter; empty for this one.
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The local address for the application.
    pub local_bind_address: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its port.
    pub local_bind_port: u16,
    #[serde(skip_serializing_if = "is_default")]
    /// The path of a Unix socket, instead of address and port.
    pub local_bind_socket_path: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The file mode of the socket.
    pub local_bind_socket_mode: String,
    #[serde(skip_serializing_if = "is_absent")]
    /// Interpreted by the proxy only.
    pub config: Value,
    /// The gateway mode for another datacenter.
    pub mesh_gateway: Value,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether it comes from config entries.
    pub centrally_configured: bool,
}

impl Default for Upstream {
    fn default() -> Upstream {
        Upstream {
            destination_type: String::new(),
            destination_namespace: String::new(),
            destination_partition: String::new(),
            destination_peer: String::new(),
            destination_name: String::new(),
            datacenter: String::new(),
            local_bind_address: String::new(),
            local_bind_port: 0,
            local_bind_socket_path: String::new(),
            local_bind_socket_mode: String::new(),
            config: Value::Null,
            mesh_gateway: object(),
            centrally_configured: false,
        }
    }
}

/// The fields of the proxy's own instance that its validation needs.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    /// Its kind.
    pub kind: &'a str,
    /// Its port.
    pub port: u16,
    /// Its Unix socket.
    pub socket_path: &'a str,
    /// Whether it supports mutual TLS natively.
    pub native: bool,
}

fn validation_error<T>(text: impl std::fmt::Display) -> Result<T, InvalidRequest> {
    Err(InvalidRequest(format!("Validation failed: {text}")))
}

impl ProxyRequest {
    /// Parses the settings, in any spelling.
    ///
    /// # Errors
    /// Names the field with the wrong type or, with [`Unknown::Refuse`], the unknown field.
    pub fn read(value: &Value, unknown: Unknown) -> Result<ProxyRequest, InvalidRequest> {
        if !value.is_object() {
            return Err(InvalidRequest(
                "Invalid Proxy: it must be an object".to_owned(),
            ));
        }
        from_value(value.clone(), unknown).map_err(|error| {
            InvalidRequest(format!("Request decode failed: Proxy: {}", error.detail()))
        })
    }

    /// Validates the settings for their instance.
    ///
    /// # Errors
    /// Names the field and the rule.
    pub fn validate(&self, owner: Owner<'_>) -> Result<(), InvalidRequest> {
        if !matches!(self.mode.as_str(), "" | "transparent" | "direct") {
            return validation_error("Proxy.Mode must be transparent, direct or empty");
        }
        if owner.kind == "connect-proxy" {
            self.validate_connect_proxy(owner)?;
        }

        if self.upstreams.len() > UPSTREAMS_MAX {
            return validation_error(format_args!(
                "Proxy.Upstreams: {} are more than {UPSTREAMS_MAX}",
                self.upstreams.len()
            ));
        }
        for (number, upstream) in self.upstreams.iter().enumerate() {
            upstream.validate(number)?;
        }
        Ok(())
    }

    /// Checks that a sidecar proxy stands for exactly one service, and that callers can reach it.
    fn validate_connect_proxy(&self, owner: Owner<'_>) -> Result<(), InvalidRequest> {
        if self.destination_service_name.trim().is_empty() {
            return validation_error(
                "Proxy.DestinationServiceName must be non-empty for Connect proxy services",
            );
        }
        if self.destination_service_name.contains('*') {
            return validation_error(
                "Proxy.DestinationServiceName must not be a wildcard for Connect proxy services",
            );
        }

        if owner.port == 0 && owner.socket_path.is_empty() {
            return validation_error("Port or SocketPath must be set for a Connect proxy");
        }
        if owner.native {
            return validation_error(
                "A Proxy cannot also be Connect Native, only typical services",
            );
        }
        Ok(())
    }
}

impl Upstream {
    /// Validates one upstream in the registration of a proxy. It must name a destination in this
    /// cluster, and the local port or socket at which the application reaches that destination.
    ///
    /// `number` is the index in `Proxy.Upstreams`, for error messages.
    fn validate(&self, number: usize) -> Result<(), InvalidRequest> {
        let field_path = format!("Proxy.Upstreams[{number}]");

        if !matches!(
            self.destination_type.as_str(),
            "" | "service" | "prepared_query"
        ) {
            return validation_error(format_args!(
                "{field_path}.DestinationType must be service or prepared_query"
            ));
        }
        if self.destination_name.is_empty() {
            return validation_error(format_args!(
                "{field_path}: upstream destination name cannot be empty"
            ));
        }

        // Callboard has none of Consul Enterprise's namespaces and partitions.
        for (field, value) in [
            ("DestinationNamespace", &self.destination_namespace),
            ("DestinationPartition", &self.destination_partition),
        ] {
            if !matches!(value.as_str(), "" | "default") {
                return validation_error(format_args!(
                    "{field_path}.{field} must be \"default\", the only one supported"
                ));
            }
        }
        if !self.destination_peer.is_empty() {
            return validation_error(format_args!(
                "{field_path}.DestinationPeer: cluster peering is not supported"
            ));
        }

        // `CentrallyConfigured` marks an upstream that comes from config entries. Those have no
        // field for a local port or socket, so such an upstream needs none.
        let has_listener = self.local_bind_port != 0 || !self.local_bind_socket_path.is_empty();
        if !has_listener && !self.centrally_configured {
            return validation_error(format_args!(
                "{field_path}: upstream local bind port or local socket path must be defined"
            ));
        }
        Ok(())
    }
}

/// Validates the kind of an instance and the fields that it requires.
///
/// # Errors
/// Names the field and the rule.
pub fn validate_kind(owner: Owner<'_>, proxy: Option<&ProxyRequest>) -> Result<(), InvalidRequest> {
    if owner.kind.len() > KIND_MAX {
        return validation_error(format_args!("Kind is longer than {KIND_MAX} bytes"));
    }
    if owner.kind == "mesh-gateway" && owner.port == 0 {
        return validation_error("Port must be non-zero for a mesh-gateway");
    }
    match proxy {
        Some(proxy) => proxy.validate(owner),
        None if owner.kind == "connect-proxy" => ProxyRequest::default().validate(owner),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PROXY: Owner<'_> = Owner {
        kind: "connect-proxy",
        port: 1,
        socket_path: "",
        native: false,
    };

    #[test]
    fn any_spelling_becomes_canonical() {
        let written = json!({"destination_service_name": "web", "local_service_port": 80, "config": {"a_b": 1},
            "upstreams": [{"destination_name": "db", "local_bind_port": 9000}]});
        let read = ProxyRequest::read(&written, Unknown::Refuse).unwrap();
        read.validate(PROXY).unwrap();
        let shown = json!({"DestinationServiceName": "web", "LocalServicePort": 80, "Mode": "", "Config": {"a_b": 1},
            "Upstreams": [{"DestinationName": "db", "LocalBindPort": 9000, "MeshGateway": {}}],
            "MeshGateway": {}, "Expose": {}});
        assert_eq!(serde_json::to_value(&read).unwrap(), shown);
        assert_eq!(ProxyRequest::read(&shown, Unknown::Refuse).unwrap(), read);
    }

    #[test]
    fn an_error_names_the_field() {
        let check = |proxy: Value, owner: Owner<'_>, part: &str| {
            let read = ProxyRequest::read(&proxy, Unknown::Refuse);
            let error = read
                .and_then(|read| validate_kind(owner, Some(&read)))
                .unwrap_err()
                .to_string();
            assert!(error.contains(part), "{error}");
        };
        let web = || json!({"DestinationServiceName": "web"});
        check(json!({}), PROXY, "DestinationServiceName must be non-empty");
        check(web(), Owner { port: 0, ..PROXY }, "Port or SocketPath");
        check(
            web(),
            Owner {
                native: true,
                ..PROXY
            },
            "Native",
        );
        check(
            web(),
            Owner {
                kind: &"k".repeat(KIND_MAX + 1),
                ..PROXY
            },
            "longer than 64",
        );
        check(
            web(),
            Owner {
                kind: "mesh-gateway",
                port: 0,
                ..PROXY
            },
            "non-zero",
        );
        check(json!({"Nope": 1}), PROXY, "Nope");
        check(json!([]), PROXY, "object");
        check(
            json!({"DestinationServiceName": "web", "Upstreams": [{"LocalBindPort": 1}]}),
            PROXY,
            "Upstreams[0]",
        );
        check(
            json!({"DestinationServiceName": "web", "Mode": "odd"}),
            PROXY,
            "Mode",
        );
        assert!(validate_kind(PROXY, None).is_err());
        validate_kind(
            Owner {
                kind: "",
                port: 0,
                ..PROXY
            },
            None,
        )
        .unwrap();
    }
}
