//! Finds the protocols and modes in a config entry that no client knows. Consul's API stores any,
//! and so does ours. Our commands refuse them, and `status` names those that are stored.

use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use serde_json::Value;

/// The kinds of entries that [`unknown_choices`] looks into.
pub const KINDS: [EntryKind; 2] = [EntryKind::ServiceDefaults, EntryKind::ProxyDefaults];

/// A field that takes one of a few words.
struct Choice {
    name: &'static str,
    words: &'static [&'static str],
}

const PROTOCOL: Choice = Choice {
    name: "protocol",
    words: &["tcp", "http", "http2", "grpc"],
};
const MODE: Choice = Choice {
    name: "mode",
    words: &["direct", "transparent"],
};
const TLS_MODE: Choice = Choice {
    name: "mutual TLS mode",
    words: &["strict", "permissive"],
};
const GATEWAY_MODE: Choice = Choice {
    name: "mesh gateway mode",
    words: &["none", "local", "remote"],
};

impl Choice {
    fn accepts(&self, given: &str) -> bool {
        // Only a protocol is brought to lower case before it is used.
        let is_folded = self.name == PROTOCOL.name;
        let is_given =
            |word: &&str| *word == given || is_folded && word.eq_ignore_ascii_case(given);
        given.is_empty() || self.words.iter().any(is_given)
    }
}

/// Returns a sentence for each unknown protocol or mode.
#[must_use]
pub fn unknown_choices(entry: &ConfigEntry) -> Vec<String> {
    choices(entry)
        .into_iter()
        .filter(|(choice, given)| !choice.accepts(given))
        .map(|(Choice { name, words }, given)| {
            format!("the {name} {given:?} is none of {}", words.join(", "))
        })
        .collect()
}

fn choices(entry: &ConfigEntry) -> Vec<(Choice, &str)> {
    let mut found = Vec::new();
    match entry {
        ConfigEntry::Defaults(defaults) => {
            found.push((PROTOCOL, defaults.protocol.as_str()));
            found.push((MODE, &defaults.mode));
            found.push((TLS_MODE, &defaults.mutual_tls_mode));
            found.push((GATEWAY_MODE, text(defaults.mesh_gateway.as_ref(), "Mode")));

            let upstreams = defaults.upstream_config.iter();
            for upstream in upstreams.flat_map(|it| it.defaults.iter().chain(&it.overrides)) {
                found.push((PROTOCOL, &upstream.protocol));
                found.push((GATEWAY_MODE, text(upstream.mesh_gateway.as_ref(), "Mode")));
            }
        }
        // The API refuses its other unknown modes.
        ConfigEntry::Opaque(entry) if entry.kind == EntryKind::ProxyDefaults => {
            found.push((PROTOCOL, text(entry.fields.get("Config"), "protocol")));
            let tls_mode = entry.fields.get("MutualTLSMode").and_then(Value::as_str);
            found.push((TLS_MODE, tls_mode.unwrap_or_default()));
        }
        _ => {}
    }
    found
}

/// A text in an object that is stored as written, so that its names can be in any case.
fn text<'a>(object: Option<&'a Value>, name: &str) -> &'a str {
    let mut members = object.and_then(Value::as_object).into_iter().flatten();
    let member = members.find(|(key, _)| key.eq_ignore_ascii_case(name));
    member
        .and_then(|(_, value)| value.as_str())
        .unwrap_or_default()
}
