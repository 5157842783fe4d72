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

/// Keeps one entry for each field: the first by precedence that is not empty, or the first of all
/// if all are empty.
pub(super) fn keep_one<E>(
    structure: &str,
    entries: &mut Vec<E>,
    name_and_value: impl Fn(&E) -> (&str, &Value),
) {
    for (_, names) in SYNONYMS.iter().filter(|(owner, _)| *owner == structure) {
        // `false` sorts first, so any value wins over an empty one.
        let candidates = entries.iter().filter_map(|entry| {
            let (name, value) = name_and_value(entry);
            Some((is_empty(value), rank(names, name)?))
        });
        let Some((_, best_rank)) = candidates.min() else {
            continue;
        };

        entries.retain(|entry| {
            let (name, _) = name_and_value(entry);
            rank(names, name).is_none_or(|rank| rank == best_rank)
        });
    }
}

fn rank(names: &[&str], name: &str) -> Option<usize> {
    names.iter().position(|synonym| *synonym == name)
}

fn is_empty(value: &Value) -> bool {
    value == "" || value.as_array().is_some_and(Vec::is_empty)
}
