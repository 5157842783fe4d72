//! Validation of the opaque kinds of config entries, which are stored as plain JSON and have no
//! Rust type.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::super::kind::EntryKind;
use super::super::rules::{InvalidEntry, Validator};

/// The maximum number of listeners, services or members of an entry.
const ITEMS_MAX: usize = 1000;

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value.get(field).and_then(Value::as_str).unwrap_or_default()
}

fn list<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value
        .get(field)
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default()
}

/// Validates a config entry of an opaque kind, which is stored as plain JSON and has no Rust type.
/// This catches obvious mistakes only.
///
/// The keys of `fields` must already be spelled as in Consul's responses (see `canonical`), because
/// they are looked up by exact name. A missing field reads as an empty text or list.
///
/// # Errors
/// Names the field and the rule.
pub(in super::super) fn validate(
    kind: EntryKind,
    fields: &Map<String, Value>,
) -> Result<(), InvalidEntry> {
    let validator = Validator::top_level();
    let entry = &Value::Object(fields.clone());

    validator.require_default_tenant("Namespace", text(entry, "Namespace"))?;
    validator.require_default_tenant("Partition", text(entry, "Partition"))?;
    for field in ["Listeners", "Services"] {
        if list(entry, field).len() > ITEMS_MAX {
            return validator.fail(format!("{field} lists more than {ITEMS_MAX}"));
        }
    }

    match kind {
        EntryKind::IngressGateway => validate_ingress_gateway(entry),
        EntryKind::TerminatingGateway => validate_terminating_gateway(entry),
        EntryKind::ExportedServices => validate_exported_services(entry),
        EntryKind::ProxyDefaults => validate_proxy_defaults(entry),
        EntryKind::ApiGateway => validate_api_gateway(entry),
        EntryKind::HttpRoute | EntryKind::TcpRoute => validate_route(entry),
        EntryKind::InlineCertificate | EntryKind::FileSystemCertificate => {
            validate_certificate(entry)
        }
        EntryKind::JwtProvider => validate_jwt_provider(entry),
        EntryKind::ControlPlaneRequestLimit => validate_request_limit(entry),
        EntryKind::Mesh | EntryKind::BoundApiGateway => Ok(()),
        // These kinds are not opaque. Each has a Rust type with its own `validate`.
        EntryKind::ServiceDefaults
        | EntryKind::ServiceResolver
        | EntryKind::ServiceSplitter
        | EntryKind::ServiceRouter
        | EntryKind::ServiceIntentions => Ok(()),
    }
}

fn validate_proxy_defaults(entry: &Value) -> Result<(), InvalidEntry> {
    let validator = Validator::top_level();
    validator.require(
        matches!(
            text(&entry["MeshGateway"], "Mode"),
            "" | "none" | "local" | "remote"
        ),
        "MeshGateway.Mode must be none, local or remote",
    )?;
    validator.require(
        matches!(text(entry, "Mode"), "" | "direct" | "transparent"),
        "Mode must be direct or transparent",
    )
}

fn validate_certificate(entry: &Value) -> Result<(), InvalidEntry> {
    let validator = Validator::top_level();
    validator.require(
        !text(entry, "Certificate").is_empty(),
        "Certificate must be given",
    )?;
    validator.require(
        !text(entry, "PrivateKey").is_empty(),
        "PrivateKey must be given",
    )
}

fn validate_jwt_provider(entry: &Value) -> Result<(), InvalidEntry> {
    let keys = &entry["JSONWebKeySet"];
    let has_local = !keys["Local"].is_null();
    let has_remote = !keys["Remote"].is_null();
    Validator::top_level().require(
        has_local != has_remote,
        "JSONWebKeySet must have either Local or Remote",
    )
}

fn validate_request_limit(entry: &Value) -> Result<(), InvalidEntry> {
    Validator::top_level().require(
        matches!(
            text(entry, "Mode"),
            "" | "disabled" | "permissive" | "enforcing"
        ),
        "Mode must be disabled, permissive or enforcing",
    )?;

    // Rates stand at the top, and in an object for each family of requests, such as `KV`.
    for (field, value) in entry.as_object().into_iter().flatten() {
        if let Value::Object(rates) = value {
            for (name, rate) in rates {
                validate_if_rate(&format!("{field}.{name}"), rate)?;
            }
        } else {
            validate_if_rate(field, value)?;
        }
    }
    Ok(())
}

fn validate_if_rate(name: &str, value: &Value) -> Result<(), InvalidEntry> {
    if !name.ends_with("Rate") {
        return Ok(());
    }
    Validator::top_level().require(
        value.as_f64().is_some_and(|rate| rate >= 0.0),
        &format!("{name} must be a number that is not negative"),
    )
}

fn validate_ingress_gateway(entry: &Value) -> Result<(), InvalidEntry> {
    let mut ports = BTreeSet::new();
    for (number, listener) in list(entry, "Listeners").iter().enumerate() {
        let field_path = format!("Listeners[{number}]");
        let validator = Validator::at(&field_path);

        let Some(port @ 1..=65_535) = listener.get("Port").and_then(Value::as_u64) else {
            return validator.fail("Port must be 1 to 65535");
        };
        validator.require(ports.insert(port), "port is listened on more than once")?;

        validate_ingress_listener(&validator, listener)?;
    }
    Ok(())
}

/// Validates one listener of an `ingress-gateway` entry: the gateway must be able to tell for which
/// of the listed services a connection or request is meant. An empty protocol means `tcp`.
fn validate_ingress_listener(
    validator: &Validator<'_>,
    listener: &Value,
) -> Result<(), InvalidEntry> {
    let protocol = text(listener, "Protocol");
    validator.require(
        matches!(protocol, "" | "tcp" | "http" | "http2" | "grpc"),
        "Protocol must be tcp, http, http2 or grpc",
    )?;

    // An HTTP listener selects the service by the `Host` header. TCP has no such header, so a TCP
    // listener has exactly one service, no wildcard and no `Hosts`.
    let is_tcp = matches!(protocol, "" | "tcp");
    let services = list(listener, "Services");
    validator.require(!services.is_empty(), "no service declared for listener")?;
    validator.require(
        !is_tcp || services.len() == 1,
        "a tcp listener has one service",
    )?;

    let mut names = BTreeSet::new();
    for service in services {
        let name = text(service, "Name");
        validator.require(!name.is_empty(), "Service name cannot be blank")?;
        validator.require(
            !is_tcp || name != "*",
            "Wildcard service name is only valid for protocol = 'http'",
        )?;
        validator.require(names.insert(name), "a service is declared more than once")?;

        if !list(service, "Hosts").is_empty() {
            validator.require(
                !is_tcp,
                "Hosts are only valid for listeners that speak HTTP",
            )?;
            // The wildcard stands for many services, and a host name can select only one.
            validator.require(
                name != "*",
                "Hosts cannot be given with the wildcard service",
            )?;
        }
    }
    Ok(())
}

fn validate_terminating_gateway(entry: &Value) -> Result<(), InvalidEntry> {
    let mut names = BTreeSet::new();
    for (number, service) in list(entry, "Services").iter().enumerate() {
        let field_path = format!("Services[{number}]");
        let validator = Validator::at(&field_path);
        let name = text(service, "Name");
        validator.require(!name.is_empty(), "Service name cannot be blank")?;
        validator.require(names.insert(name), "a service is listed more than once")?;

        let has_ca = !text(service, "CAFile").is_empty();
        let has_cert = !text(service, "CertFile").is_empty();
        let has_key = !text(service, "KeyFile").is_empty();
        validator.require(
            has_cert == has_key,
            "CertFile and KeyFile must be given together",
        )?;
        validator.require(!has_cert || has_ca, "CertFile needs a CAFile")?;
    }
    Ok(())
}

fn validate_exported_services(entry: &Value) -> Result<(), InvalidEntry> {
    for (number, service) in list(entry, "Services").iter().enumerate() {
        let field_path = format!("Services[{number}]");
        let validator = Validator::at(&field_path);
        validator.require(
            !text(service, "Name").is_empty(),
            "Service name cannot be empty",
        )?;
        validator.require(
            !list(service, "Consumers").is_empty(),
            "must have at least one consumer",
        )?;
    }
    Ok(())
}

/// Checks that each listener has a port, a protocol and a name of its own.
fn validate_api_gateway(entry: &Value) -> Result<(), InvalidEntry> {
    let mut names = BTreeSet::new();
    for (number, listener) in list(entry, "Listeners").iter().enumerate() {
        let field_path = format!("Listeners[{number}]");
        let validator = Validator::at(&field_path);

        let port = listener.get("Port").and_then(Value::as_u64);
        validator.require(
            port.is_some_and(|port| (1..=65_535).contains(&port)),
            "Port must be 1 to 65535",
        )?;
        validator.require(
            matches!(
                text(listener, "Protocol"),
                "tcp" | "http" | "http2" | "grpc"
            ),
            "Protocol must be tcp, http, http2 or grpc",
        )?;
        validator.require(
            names.insert(text(listener, "Name")),
            "a name is given to more than one listener",
        )?;
    }
    Ok(())
}

/// Validates the parent gateways of a route.
fn validate_route(entry: &Value) -> Result<(), InvalidEntry> {
    for (number, parent) in list(entry, "Parents").iter().enumerate() {
        let field_path = format!("Parents[{number}]");
        let validator = Validator::at(&field_path);
        validator.require(
            matches!(text(parent, "Kind"), "" | "api-gateway"),
            "Kind must be api-gateway",
        )?;
        validator.require(!text(parent, "Name").is_empty(), "Name cannot be empty")?;
    }
    Ok(())
}
