//! What a write has changed in a value, in one line, for the lists of versions.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

/// The largest value that is compared, in bytes, because a list compares all its versions.
const COMPARED_MAX: usize = 64 << 10;
/// The maximum number of fields in a line.
const FIELDS_MAX: usize = 3;
/// The longest name or value of a field in a line, in characters.
const TEXT_MAX: usize = 40;
/// The fields of a config entry that its writer does not choose.
const IMPLIED: [&str; 5] = ["Kind", "Name", "CreateIndex", "ModifyIndex", "Hash"];

/// What a value belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// A key. Its texts may be secrets, so only numbers and booleans are quoted.
    Key,
    /// A config entry.
    Entry,
}

/// Describes the step from one value to the next. `before` is none if there was no value, or it is
/// not known.
#[must_use]
pub fn describe(before: Option<&[u8]>, after: &[u8], owner: Owner) -> String {
    if before == Some(after) {
        return "same value".to_owned();
    }
    let vague = || if before.is_some() { "replaced" } else { "set" }.to_owned();
    if after.len().max(before.map_or(0, <[u8]>::len)) > COMPARED_MAX {
        return vague();
    }

    let old_fields = before.map_or(Some(BTreeMap::new()), |value| fields(value, owner));
    let text = match (old_fields, fields(after, owner)) {
        (Some(old), Some(new)) => changed_fields(&old, &new, owner),
        _ => before.and_then(|before| changed_lines(before, after)),
    };
    text.unwrap_or_else(vague)
}

/// The plain values in a JSON text by their paths; none if it is no JSON.
fn fields(value: &[u8], owner: Owner) -> Option<BTreeMap<String, Value>> {
    let mut fields = BTreeMap::new();
    flatten(
        String::new(),
        serde_json::from_slice(value).ok()?,
        &mut fields,
    );
    if owner == Owner::Entry {
        fields.retain(|path, _| !IMPLIED.contains(&path.as_str()));
    }
    Some(fields)
}

fn flatten(path: String, value: Value, fields: &mut BTreeMap<String, Value>) {
    match value {
        Value::Object(members) => {
            let dot = if path.is_empty() { "" } else { "." };
            for (name, member) in members {
                flatten(format!("{path}{dot}{}", shortened(&name)), member, fields);
            }
        }
        Value::Array(items) => {
            for (at, item) in items.into_iter().enumerate() {
                flatten(format!("{path}[{at}]"), item, fields);
            }
        }
        Value::Null => {}
        plain => {
            fields.insert(path, plain);
        }
    }
}

fn changed_fields(
    old: &BTreeMap<String, Value>,
    new: &BTreeMap<String, Value>,
    owner: Owner,
) -> Option<String> {
    let written = new
        .iter()
        .filter(|(path, value)| old.get(*path) != Some(value));
    let removed = old.keys().filter(|path| !new.contains_key(*path));
    let mut changes = written
        .map(|(path, value)| written_field(path, old.get(path), value, owner))
        .chain(removed.map(|path| format!("{path} removed").trim_start().to_owned()));

    let named: Vec<String> = changes.by_ref().take(FIELDS_MAX).collect();
    match changes.count() {
        _ if named.is_empty() => None,
        0 => Some(named.join(", ")),
        more => Some(format!("{}, and {more} more", named.join(", "))),
    }
}

fn written_field(path: &str, old: Option<&Value>, new: &Value, owner: Owner) -> String {
    let change = match (old.map(|old| quoted(old, owner)), quoted(new, owner)) {
        (Some(Some(old)), Some(new)) => format!("{old} → {new}"),
        (_, Some(new)) => format!("set to {new}"),
        (Some(_), None) => "replaced".to_owned(),
        (None, None) => "set".to_owned(),
    };
    format!("{path} {change}").trim_start().to_owned()
}

fn quoted(value: &Value, owner: Owner) -> Option<String> {
    match value {
        Value::String(_) if owner == Owner::Key => None,
        Value::String(text) => Some(format!("{:?}", shortened(text))),
        plain => Some(plain.to_string()),
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Counts the lines that only one of two texts has; none if that says nothing.
fn changed_lines(before: &[u8], after: &[u8]) -> Option<String> {
    let mut surplus = HashMap::<&str, i64>::new();
    for (text, sign) in [(before, -1), (after, 1)] {
        for line in std::str::from_utf8(text).ok()?.lines() {
            *surplus.entry(line).or_default() += sign;
        }
    }

    let added: i64 = surplus.values().filter(|count| **count > 0).sum();
    let removed: i64 = -surplus.values().filter(|count| **count < 0).sum::<i64>();
    let lines = |count: i64| format!("{count} line{}", if count == 1 { "" } else { "s" });
    match (added, removed) {
        (0, 0) => None,
        (1, 1) if surplus.len() == 2 => None,
        (_, 0) => Some(format!("{} added", lines(added))),
        (0, _) => Some(format!("{} removed", lines(removed))),
        _ => Some(format!("{} added, {removed} removed", lines(added))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_a_key_is_named_without_its_texts() {
        let large = "1".repeat(COMPARED_MAX + 1);
        for (before, after, expected) in [
            (None, "100", "set to 100"),
            (Some("100"), "1", "100 → 1"),
            (None, "secret", "set"),
            (Some("secret"), "other", "replaced"),
            (Some("a"), "a", "same value"),
            (Some("1"), large.as_str(), "replaced"),
            (
                Some("a: 1\nb: 2"),
                "a: 1\nb: 3\nc: 4",
                "2 lines added, 1 removed",
            ),
            (
                Some(r#"{"db": {"password": "a", "pool": 5}, "old": true}"#),
                r#"{"db": {"password": "b", "pool": 9}}"#,
                "db.password replaced, db.pool 5 → 9, old removed",
            ),
            (
                Some("[]"),
                "[1,2,3,4,5]",
                "[0] set to 1, [1] set to 2, [2] set to 3, and 2 more",
            ),
        ] {
            let text = describe(before.map(str::as_bytes), after.as_bytes(), Owner::Key);
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn a_change_of_an_entry_has_its_values() {
        let before = br#"{"Name": "web", "Protocol": "tcp", "ModifyIndex": 1}"#;
        let after = br#"{"Name": "web", "Protocol": "http", "ModifyIndex": 2}"#;
        let text = describe(Some(before), after, Owner::Entry);
        assert_eq!(text, r#"Protocol "tcp" → "http""#);
    }
}
