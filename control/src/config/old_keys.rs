//! Keys of earlier versions of Consul. Each stands for a current key, which takes precedence in the
//! same file.

use serde_json::{Map, Value, json};

use super::merge::merge;

/// The old key, and the path of the present one.
const MOVED: [(&str, &str); 19] = [
    ("acl_agent_master_token", "acl.tokens.agent_recovery"),
    ("acl_agent_token", "acl.tokens.agent"),
    ("acl_datacenter", "primary_datacenter"),
    ("acl_default_policy", "acl.default_policy"),
    ("acl_down_policy", "acl.down_policy"),
    ("acl_enable_key_list_policy", "acl.enable_key_list_policy"),
    ("acl_master_token", "acl.tokens.initial_management"),
    ("acl_replication_token", "acl.tokens.replication"),
    ("acl_token", "acl.tokens.default"),
    ("acl_ttl", "acl.token_ttl"),
    ("dogstatsd_addr", "telemetry.dogstatsd_addr"),
    ("dogstatsd_tags", "telemetry.dogstatsd_tags"),
    ("http_api_response_headers", "http_config.response_headers"),
    ("recursor", "recursors"),
    ("serf_lan_bind", "serf_lan"),
    ("serf_wan_bind", "serf_wan"),
    ("statsd_addr", "telemetry.statsd_address"),
    ("statsite_addr", "telemetry.statsite_address"),
    ("statsite_prefix", "telemetry.metrics_prefix"),
];

/// Removes Consul's deprecated keys from the parsed settings of one file. Returns their values
/// under the keys that replace them, and a warning for each.
pub(super) fn take(tree: &mut Value) -> (Value, Vec<String>) {
    let mut present = Value::Object(Map::new());
    let mut warnings = Vec::new();
    let Some(keys) = tree.as_object_mut() else {
        return (present, warnings);
    };

    // This retired key has a dot in its name, which the table of known keys cannot express. So it
    // is removed here.
    let telemetry = keys.get_mut("telemetry").and_then(Value::as_object_mut);
    if telemetry
        .and_then(|keys| keys.remove("disable_compat_1.9"))
        .is_some()
    {
        warnings.push("telemetry.disable_compat_1.9 is a retired key; remove it".to_owned());
    }

    for (old, path) in MOVED {
        let Some(spelt) = keys
            .keys()
            .find(|key| key.eq_ignore_ascii_case(old))
            .cloned()
        else {
            continue;
        };
        let Some(value) = keys.remove(&spelt) else {
            continue;
        };

        let mut warning = format!("{old} is an old key; use {path}");
        if old == "acl_datacenter" {
            // In the versions of Consul that used this key, it also enabled access control.
            merge(&mut present, json!({"acl": {"enabled": true}}));
            warning.push_str(" and acl.enabled = true");
        }
        // The path `a.b` becomes `{"a": {"b": value}}`, built from the inside.
        merge(
            &mut present,
            path.rsplit('.')
                .fold(value, |value, name| json!({ name: value })),
        );
        warnings.push(warning);
    }
    (present, warnings)
}
