//! Finds the protocols in a config entry that no client knows. Consul stores any, and so do we.

use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use serde_json::Value;

/// The kinds of entries that [`unknown_protocols`] looks into.
pub const KINDS: [EntryKind; 2] = [EntryKind::ServiceDefaults, EntryKind::ProxyDefaults];

/// Returns a sentence for each unknown protocol.
#[must_use]
pub fn unknown_protocols(entry: &ConfigEntry) -> Vec<String> {
    const KNOWN: [&str; 5] = ["", "tcp", "http", "http2", "grpc"];

    let is_known = |protocol: &str| KNOWN.iter().any(|it| it.eq_ignore_ascii_case(protocol));
    protocols(entry)
        .into_iter()
        .filter(|protocol| !is_known(protocol))
        .map(|protocol| format!("the protocol {protocol:?} is none of tcp, http, http2 and grpc"))
        .collect()
}

fn protocols(entry: &ConfigEntry) -> Vec<&str> {
    match entry {
        ConfigEntry::Defaults(defaults) => {
            let upstreams = defaults.upstream_config.iter();
            let upstreams = upstreams.flat_map(|it| it.defaults.iter().chain(&it.overrides));
            let of_upstreams = upstreams.map(|upstream| upstream.protocol.as_str());
            [defaults.protocol.as_str()]
                .into_iter()
                .chain(of_upstreams)
                .collect()
        }
        ConfigEntry::Opaque(entry) if entry.kind == EntryKind::ProxyDefaults => {
            let config = members(&entry.fields, "Config").filter_map(Value::as_object);
            let protocols = config.flat_map(|config| members(config, "protocol"));
            protocols.filter_map(Value::as_str).collect()
        }
        _ => Vec::new(),
    }
}

/// The names in such an entry can be in any case.
fn members<'a>(
    object: &'a serde_json::Map<String, Value>,
    name: &'a str,
) -> impl Iterator<Item = &'a Value> {
    let named = object
        .iter()
        .filter(|(key, _)| key.eq_ignore_ascii_case(name));
    named.map(|(_, value)| value)
}
