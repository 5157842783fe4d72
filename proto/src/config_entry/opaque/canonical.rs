//! Converts the fields of an entry to the spelling of responses, and refuses unknown ones.

use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::super::kind::EntryKind;
use super::fields::{COMMON, Field, Shape, fields};
use crate::api::decode::{FieldError, Unknown, check_tenancy, is_same_field};
use crate::duration::GoDuration;
use crate::text::clip;

/// Why a field does not fit the kind of its entry. The texts in the variants are paths of fields.
#[derive(Debug, thiserror::Error)]
pub(in super::super) enum ShapeError {
    #[error(transparent)]
    Tenancy(FieldError),
    #[error("{0}: {1}")]
    NestedTenancy(String, #[source] FieldError),
    #[error("unknown field {0:?}")]
    UnknownField(String),
    #[error("{0}: expected a string")]
    NotAString(String),
    #[error("{0}: expected an object")]
    NotAnObject(String),
    #[error("{0}: expected a list")]
    NotAList(String),
    #[error("{0}: {1}")]
    NotADuration(String, #[source] serde_json::Error),
}

/// Converts the fields of an entry to the spelling of responses.
///
/// # Errors
/// Names the unknown field, or the one with the wrong type.
pub(in super::super) fn canonical(
    kind: EntryKind,
    input: Map<String, Value>,
) -> Result<Map<String, Value>, ShapeError> {
    convert_object("", input, &[COMMON, fields(kind)], Unknown::Refuse)
}

fn join(field_path: &str, name: &str) -> String {
    if field_path.is_empty() {
        name.to_owned()
    } else {
        format!("{field_path}.{name}")
    }
}

/// Converts the object at a path, whose known fields are those in `field_lists`.
fn convert_object(
    field_path: &str,
    input: Map<String, Value>,
    field_lists: &[&'static [Field]],
    unknown: Unknown,
) -> Result<Map<String, Value>, ShapeError> {
    check_tenancy(&input).map_err(|error| match field_path {
        "" => ShapeError::Tenancy(error),
        _ => ShapeError::NestedTenancy(field_path.to_owned(), error),
    })?;

    let mut output = Map::new();
    for (spelling, value) in input {
        let mut known_fields = field_lists.iter().copied().flatten();
        match known_fields.find(|(name, _)| is_same_field(&spelling, name)) {
            // Null counts as absent.
            Some(_) if value.is_null() => {}
            Some((name, shape)) => {
                let value = convert_value(join(field_path, name), value, shape)?;
                output.insert((*name).to_owned(), value);
            }
            None if unknown == Unknown::Ignore => {
                output.insert(spelling, value);
            }
            None => {
                let spelling = clip(&spelling);
                return Err(ShapeError::UnknownField(join(field_path, &spelling)));
            }
        }
    }
    Ok(output)
}

/// Converts the value of a known field, or refuses a value of another shape.
fn convert_value(field_path: String, value: Value, shape: &Shape) -> Result<Value, ShapeError> {
    match (shape, value) {
        (Shape::Any, value) | (Shape::Text, value @ Value::String(_)) => Ok(value),
        (Shape::Text, _) => Err(ShapeError::NotAString(field_path)),

        (Shape::Nanos, value) => match GoDuration::deserialize(value) {
            Ok(duration) => Ok(duration.0.into()),
            Err(error) => Err(ShapeError::NotADuration(field_path, error)),
        },

        (Shape::Object(fields), Value::Object(inner)) => {
            convert_object(&field_path, inner, &[*fields], Unknown::Refuse).map(Value::Object)
        }
        (Shape::Open(fields), Value::Object(inner)) => {
            convert_object(&field_path, inner, &[*fields], Unknown::Ignore).map(Value::Object)
        }
        (Shape::Object(_) | Shape::Open(_), _) => Err(ShapeError::NotAnObject(field_path)),

        (Shape::List(fields), Value::Array(list)) => {
            convert_list(&field_path, list, fields, Unknown::Refuse)
        }
        (Shape::OpenList(fields), Value::Array(list)) => {
            convert_list(&field_path, list, fields, Unknown::Ignore)
        }
        (Shape::List(_) | Shape::OpenList(_), _) => Err(ShapeError::NotAList(field_path)),
    }
}

/// Converts a list of objects.
fn convert_list(
    field_path: &str,
    list: Vec<Value>,
    fields: &'static [Field],
    unknown: Unknown,
) -> Result<Value, ShapeError> {
    let items = list.into_iter().enumerate().map(|(number, item)| {
        let field_path = format!("{field_path}[{number}]");
        let Value::Object(inner) = item else {
            return Err(ShapeError::NotAnObject(field_path));
        };
        convert_object(&field_path, inner, &[fields], unknown).map(Value::Object)
    });
    items.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config_entry::ConfigEntry;

    fn parse(entry: Value) -> Result<Value, String> {
        let entry =
            ConfigEntry::parse(entry.to_string().as_bytes()).map_err(|error| error.to_string())?;
        Ok(serde_json::to_value(&entry).unwrap())
    }

    #[test]
    fn fields_are_kept_in_the_spelling_of_answers() {
        let written = json!({"kind": "ingress-gateway", "name": "in", "listeners": [
            {"port": 8080, "protocol": "http", "services": [{"name": "web", "hosts": ["a.b"], "max_connections": 7}]}]});
        let shown = json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [
            {"Port": 8080, "Protocol": "http", "Services": [{"Name": "web", "Hosts": ["a.b"], "MaxConnections": 7}]}]});
        assert_eq!(parse(written), Ok(shown.clone()));
        assert_eq!(parse(shown.clone()), Ok(shown));
        let route = json!({"kind": "http-route", "name": "r", "parents": [{"kind": "api-gateway", "name": "in"}],
            "rules": [{"services": [{"Name": "web"}]}], "hostnames": ["a.b"]});
        let shown = json!({"Kind": "http-route", "Name": "r", "Parents": [{"Kind": "api-gateway", "Name": "in"}],
            "Rules": [{"Services": [{"Name": "web"}]}], "Hostnames": ["a.b"]});
        assert_eq!(parse(route), Ok(shown));
        let limit = json!({"kind": "control-plane-request-limit", "name": "l", "mode": "permissive", "kv": {"read_rate": 5}});
        assert_eq!(parse(limit).unwrap()["KV"], json!({"ReadRate": 5}));
        let free = json!({"Kind": "proxy-defaults", "Name": "global", "config": {"local_connect_timeout_ms": 1}});
        assert_eq!(
            parse(free).unwrap()["Config"],
            json!({"local_connect_timeout_ms": 1})
        );
    }

    /// The entries as version 1.34.5 of Consul's Go client sends them.
    #[test]
    fn gateways_of_the_newest_go_client_are_accepted() {
        let gateway = json!({"Kind": "api-gateway", "Name": "in", "TLS": {"Enabled": false}, "Listeners": [
            {"Name": "l", "Hostname": "", "Port": 80, "Protocol": "http",
                "TLS": {"Certificates": [{"Kind": "inline-certificate", "Name": "c"}]},
                "MaxRequestHeadersKB": 96}],
            "Defaults": {"MaxConnections": 5, "MaxPendingRequests": null, "MaxConcurrentRequests": null},
            "ExtAuthz": {"Enabled": true}, "Status": {"Conditions": null}});
        let mut shown = gateway.clone();
        // Consul's Go client sends null for unset fields.
        shown["Defaults"] = json!({"MaxConnections": 5});
        assert_eq!(parse(gateway), Ok(shown));
        let route = json!({"Kind": "tcp-route", "Name": "r", "Parents": [{"Kind": "api-gateway", "Name": "in"}],
            "Services": [{"Name": "web", "TLS": {}, "Limits": {"MaxConnections": 5}}], "Status": {"Conditions": null}});
        assert_eq!(parse(route.clone()), Ok(route));
    }

    #[test]
    fn durations_become_numbers() {
        let written = json!({"Kind": "ingress-gateway", "Name": "in", "defaults": {"max_connections": 3,
            "passive_health_check": {"interval": "1s", "base_ejection_time": 7, "MaxFailures": 2}}});
        let shown = json!({"MaxConnections": 3, "MaxPendingRequests": 0, "MaxConcurrentRequests": 0,
            "PassiveHealthCheck": {"Interval": 1_000_000_000, "BaseEjectionTime": 7, "MaxFailures": 2}});
        assert_eq!(parse(written).unwrap()["Defaults"], shown);
        let keys = json!({"Kind": "jwt-provider", "Name": "j",
            "JSONWebKeySet": {"Remote": {"URI": "a", "CacheDuration": "soon"}}});
        assert!(
            parse(keys)
                .unwrap_err()
                .contains("JSONWebKeySet.Remote.CacheDuration: invalid duration \"soon\"")
        );
    }

    #[test]
    fn what_is_wrong_is_named() {
        let check = |entry: Value, part: &str| {
            let error = parse(entry).unwrap_err();
            assert!(error.contains(part), "{error}");
        };
        let ingress = |listener: Value| json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener]});
        check(
            ingress(json!({"Services": [{"Name": "a"}]})),
            "Listeners[0]: Port must be",
        );
        check(ingress(json!({"Port": 1})), "no service declared");
        check(
            ingress(json!({"Port": 1, "Protocol": "udp", "Services": [{"Name": "a"}]})),
            "Protocol must be",
        );
        check(
            ingress(json!({"Port": 1, "Services": [{"Name": "*"}]})),
            "Wildcard",
        );
        check(
            ingress(json!({"Port": 1, "Services": [{"Name": "a", "Nope": 1}]})),
            "Listeners[0].Services[0].Nope",
        );
        check(
            ingress(json!({"Port": 1, "Services": 7})),
            "Listeners[0].Services[0]: expected an object",
        );
        let terminating = |service: Value| json!({"Kind": "terminating-gateway", "Name": "out", "Services": [service]});
        check(
            terminating(json!({"Name": "a", "CertFile": "c"})),
            "CertFile and KeyFile",
        );
        check(
            json!({"Kind": "exported-services", "Services": [{"Name": "a"}]}),
            "at least one consumer",
        );
        check(json!({"Kind": "mesh", "Name": "other"}), "only \"mesh\"");
        check(
            json!({"Kind": "proxy-defaults", "Name": "global", "MeshGateway": {"Mode": "odd"}}),
            "MeshGateway.Mode",
        );
        check(json!({"Kind": "mesh", "nope": 1}), "unknown field");
        let gateway =
            |listener: Value| json!({"Kind": "api-gateway", "Name": "in", "Listeners": [listener]});
        check(
            gateway(json!({"Port": 0, "Protocol": "http"})),
            "Listeners[0]: Port must be",
        );
        check(
            gateway(json!({"Port": 1})),
            "Listeners[0]: Protocol must be",
        );
        check(
            json!({"Kind": "tcp-route", "Name": "r", "Parents": [{"Kind": "mesh", "Name": "in"}]}),
            "api-gateway",
        );
        check(
            json!({"Kind": "inline-certificate", "Name": "c", "Certificate": "x"}),
            "PrivateKey must be given",
        );
        check(
            json!({"Kind": "jwt-provider", "Name": "j"}),
            "either Local or Remote",
        );
        let limit = |field: &str, value: Value| json!({"Kind": "control-plane-request-limit", "Name": "l", field: value});
        check(limit("Mode", json!("odd")), "Mode must be");
        check(limit("KV", json!({"ReadRate": -1})), "KV.ReadRate must be");
        check(limit("kv", json!({"rate": 1})), "KV.rate");
    }
}
