//! The settings that a proxy inherits from config entries.
//!
//! `proxy-defaults` applies to all proxies, `service-defaults` to those of one service. The most
//! specific setting wins: the proxy's registration, then its service, then all proxies. Used for
//! requests with `?merge-central-config`.

use serde_json::{Map, Value};

/// Settings that are inherited as a whole. The second element names the inner field that shows
/// whether the setting is set; with `None`, its whole value shows that.
const INHERITED_WHOLE: [(&str, Option<&str>); 5] = [
    ("Mode", None),
    ("MutualTLSMode", None),
    ("MeshGateway", Some("Mode")),
    ("TransparentProxy", None),
    ("Expose", None),
];

/// Fields of `service-defaults`, with their keys in the free-form `Config` of a proxy.
const CONFIG_KEYS: [(&str, &str); 5] = [
    ("Protocol", "protocol"),
    ("MaxInboundConnections", "max_inbound_connections"),
    ("LocalConnectTimeoutMs", "local_connect_timeout_ms"),
    ("LocalRequestTimeoutMs", "local_request_timeout_ms"),
    ("BalanceInboundConnections", "balance_inbound_connections"),
];

/// Adds inherited settings to those of a proxy. `proxy_defaults` is the entry for all proxies,
/// `service_defaults` the one for the proxied service, both in the form of responses.
pub fn merge(proxy: &mut Value, proxy_defaults: Option<&Value>, service_defaults: Option<&Value>) {
    let Value::Object(proxy) = proxy else { return };
    let proxy_defaults = proxy_defaults.unwrap_or(&Value::Null);
    let service_defaults = service_defaults.unwrap_or(&Value::Null);

    merge_config(proxy, proxy_defaults, service_defaults);
    for (name, marker) in INHERITED_WHOLE {
        inherit(proxy, name, marker, &[service_defaults, proxy_defaults]);
    }
    // `service-defaults` has no access logs.
    inherit(proxy, "AccessLogs", None, &[proxy_defaults]);
    merge_extensions(proxy, proxy_defaults, service_defaults);
    merge_upstreams(proxy, service_defaults);
}

/// Copies a setting from the first entry that sets it, unless the proxy sets it. For `marker`, see
/// [`INHERITED_WHOLE`].
fn inherit(proxy: &mut Map<String, Value>, name: &str, marker: Option<&str>, entries: &[&Value]) {
    if proxy
        .get(name)
        .is_some_and(|value| is_set_by(value, marker))
    {
        return;
    }

    let inherited = entries
        .iter()
        .filter_map(|entry| entry.get(name))
        .find(|value| is_set_by(value, marker));
    if let Some(value) = inherited {
        proxy.insert(name.to_owned(), value.clone());
    }
}

fn is_set_by(value: &Value, marker: Option<&str>) -> bool {
    match marker {
        Some(field) => value.get(field).is_some_and(is_set),
        None => is_set(value),
    }
}

/// Gives a proxy without Envoy extensions those of both entries.
fn merge_extensions(
    proxy: &mut Map<String, Value>,
    proxy_defaults: &Value,
    service_defaults: &Value,
) {
    let mut extensions = Vec::new();
    for entry in [proxy_defaults, service_defaults] {
        if let Some(Value::Array(list)) = entry.get("EnvoyExtensions") {
            extensions.extend_from_slice(list);
        }
    }

    if !extensions.is_empty() && !proxy.get("EnvoyExtensions").is_some_and(is_set) {
        proxy.insert("EnvoyExtensions".to_owned(), extensions.into());
    }
}

/// Merges the free-form `Config` by key. Later, more specific values replace earlier ones.
fn merge_config(proxy: &mut Map<String, Value>, proxy_defaults: &Value, service_defaults: &Value) {
    let mut config = proxy_defaults
        .get("Config")
        .and_then(Value::as_object)
        .cloned()
        .unwrap_or_default();
    for (field, key) in CONFIG_KEYS {
        if let Some(value) = service_defaults.get(field).filter(|value| is_set(value)) {
            config.insert(key.to_owned(), value.clone());
        }
    }
    if let Some(Value::Object(registered)) = proxy.get("Config") {
        config.extend(registered.clone());
    }

    if !config.is_empty() {
        proxy.insert("Config".to_owned(), config.into());
    }
}

/// Merges the service's `UpstreamConfig` into the `Config` of each upstream that is a service.
fn merge_upstreams(proxy: &mut Map<String, Value>, service_defaults: &Value) {
    let Some(upstream_config) = service_defaults.get("UpstreamConfig") else {
        return;
    };
    let Some(Value::Array(upstreams)) = proxy.get_mut("Upstreams") else {
        return;
    };

    for upstream in upstreams.iter_mut().filter_map(Value::as_object_mut) {
        if upstream.get("DestinationType").and_then(Value::as_str) == Some("prepared_query") {
            continue;
        }

        let name = upstream.get("DestinationName").and_then(Value::as_str);
        let mut config = inherited_upstream_config(upstream_config, name.unwrap_or_default());
        if let Some(Value::Object(registered)) = upstream.get("Config") {
            config.extend(registered.clone());
        }
        if !config.is_empty() {
            upstream.insert("Config".to_owned(), config.into());
        }
    }
}

/// Returns the settings for one upstream, spelt as in `Config`. Its override wins over the
/// defaults.
fn inherited_upstream_config(upstream_config: &Value, name: &str) -> Map<String, Value> {
    let defaults = upstream_config.get("Defaults");
    let overrides = upstream_config.get("Overrides").and_then(Value::as_array);
    let matching_override = overrides
        .into_iter()
        .flatten()
        .find(|settings| settings.get("Name").and_then(Value::as_str) == Some(name));

    let mut config = Map::new();
    for layer in [defaults, matching_override] {
        let Some(Value::Object(settings)) = layer else {
            continue;
        };
        for (field, value) in settings {
            if field != "Name" && is_set(value) {
                config.insert(snake_case(field), value.clone());
            }
        }
    }
    config
}

/// Converts `ConnectTimeoutMs` to `connect_timeout_ms`, the spelling in `Config`.
fn snake_case(field: &str) -> String {
    let mut out = String::with_capacity(field.len() + 4);
    for letter in field.chars() {
        if letter.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(letter.to_ascii_lowercase());
    }
    out
}

/// Returns whether a value is set.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => map.values().any(is_set),
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::Bool(true) => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn merged(mut proxy: Value, proxies: Value, service: Value) -> Value {
        merge(&mut proxy, Some(&proxies), Some(&service));
        proxy
    }

    #[test]
    fn the_most_specific_setting_wins() {
        let proxies = json!({"Config": {"a": 1, "b": 1, "protocol": "tcp"}, "Mode": "direct", "MeshGateway": {"Mode": "local"},
            "AccessLogs": {"Enabled": true}, "Expose": {"Checks": true}});
        let service = json!({"Protocol": "http", "MaxInboundConnections": 5, "Mode": "transparent", "Expose": {}});
        let own = json!({"Config": {"b": 2}, "MeshGateway": {}, "Expose": {}});
        let expect = json!({"Config": {"a": 1, "b": 2, "protocol": "http", "max_inbound_connections": 5},
            "Mode": "transparent", "MeshGateway": {"Mode": "local"}, "Expose": {"Checks": true},
            "AccessLogs": {"Enabled": true}});
        assert_eq!(merged(own, proxies.clone(), service.clone()), expect);
        let own = json!({"Config": {"protocol": "grpc"}, "Mode": "direct", "MeshGateway": {"Mode": "remote"}});
        let found = merged(own, proxies, service);
        assert_eq!(
            (&found["Config"]["protocol"], &found["Mode"]),
            (&json!("grpc"), &json!("direct"))
        );
        assert_eq!(found["MeshGateway"]["Mode"], "remote");
    }

    #[test]
    fn without_entries_nothing_changes() {
        for proxy in [json!({"Config": null, "MeshGateway": {}}), json!(null)] {
            let mut found = proxy.clone();
            merge(&mut found, None, None);
            assert_eq!(found, proxy);
        }
    }

    #[test]
    fn upstream_settings_apply_by_name_or_by_default() {
        let service = json!({"UpstreamConfig": {"Defaults": {"ConnectTimeoutMs": 1, "Protocol": "http"},
            "Overrides": [{"Name": "db", "ConnectTimeoutMs": 2}]}});
        let own = json!({"Upstreams": [
            {"DestinationName": "db", "Config": {"protocol": "tcp"}}, {"DestinationName": "web"},
            {"DestinationName": "web", "DestinationType": "prepared_query"}]});
        let expect = json!({"Upstreams": [
            {"DestinationName": "db", "Config": {"connect_timeout_ms": 2, "protocol": "tcp"}},
            {"DestinationName": "web", "Config": {"connect_timeout_ms": 1, "protocol": "http"}},
            {"DestinationName": "web", "DestinationType": "prepared_query"}]});
        assert_eq!(merged(own, json!({}), service), expect);
    }
}
