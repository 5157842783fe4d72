//! Fields of requests that have several names. A body may use more than one of them, which serde
//! refuses.

use serde_json::Value;

/// The structs with such a field, and its names in the order of precedence.
const SYNONYMS: [(&str, &[&str]); 5] = [
    ("CheckRequest", &["id", "checkid"]),
    ("CheckRequest", &["args", "scriptargs"]),
    (
        "CheckRequest",
        &["proxyhttp", "proxygrpc", "namespace", "partition"],
    ),
    ("CatalogCheckRequest", &["checkid", "id"]),
    (
        "ServiceRequest",
        &["namespace", "partition", "locality", "ports", "peername"],
    ),
];

/// Keeps one entry for each field: the first by precedence that is not empty.
pub(super) fn keep_one(structure: &str, entries: &mut Vec<(impl AsRef<str>, String, Value)>) {
    let is_empty = |value: &Value| value == "" || value.as_array().is_some_and(Vec::is_empty);
    for (_, names) in SYNONYMS.iter().filter(|(of, _)| *of == structure) {
        let rank = |name: &str| names.iter().position(|known| *known == name);
        let ranked = entries
            .iter()
            .filter_map(|(name, _, value)| Some((is_empty(value), rank(name.as_ref())?)));
        if let Some((_, best)) = ranked.min() {
            entries.retain(|(name, ..)| rank(name.as_ref()).is_none_or(|rank| rank == best));
        }
    }
}
