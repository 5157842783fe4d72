//! Rows as JSON, without the empty fields in which versions of Consul differ. Pure.

use serde_json::{Map, Value, json};

/// The fields whose keys are chosen by users. An entry counts there even if its value is empty.
const MAPS: [&str; 6] = ["Meta", "NodeMeta", "ServiceMeta", "Config", "Add", "Set"];

pub(crate) fn text(object: &Value, field: &str) -> String {
    object[field].as_str().unwrap_or_default().to_owned()
}

/// The elements of a list; none for null.
pub(crate) fn rows(value: Value) -> Vec<Value> {
    if let Value::Array(rows) = value {
        rows
    } else {
        Vec::new()
    }
}

/// A digest that is never 0, and the same in every release.
pub(crate) fn digest(parts: &[&[u8]]) -> u64 {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    for part in parts {
        hash.update(part);
    }
    hash.finish()
        .as_ref()
        .first_chunk()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes))
        .max(1)
}

/// A member of an object after `reduce`; none if nothing is left of it.
fn field(
    name: &str,
    value: &Value,
    reduce: fn(&Value) -> Option<Value>,
) -> Option<(String, Value)> {
    let reduced = match value.as_object().filter(|entries| !entries.is_empty()) {
        Some(_) if MAPS.contains(&name) => value.clone(),
        // A subset without a filter has all instances.
        Some(subsets) if name == "Subsets" => subsets
            .iter()
            .map(|(name, subset)| (name, reduce(subset).unwrap_or_else(|| json!({}))))
            .collect(),
        _ => reduce(value)?,
    };
    Some((name.to_owned(), reduced))
}

/// Removes empty, zero and false fields.
pub(crate) fn without_defaults(value: &Value) -> Option<Value> {
    match value {
        Value::Bool(false) => None,
        Value::Number(number) if number.as_f64() == Some(0.0) => None,
        Value::Array(values) => {
            // The position of an element matters, so none is removed.
            let values = values
                .iter()
                .map(|value| without_defaults(value).unwrap_or(Value::Null))
                .collect::<Vec<_>>();
            (!values.is_empty()).then_some(Value::Array(values))
        }
        Value::Object(members) => {
            let kept: Map<String, Value> = members
                .iter()
                .filter_map(|(name, value)| field(name, value, without_defaults))
                .collect();
            (!kept.is_empty()).then_some(Value::Object(kept))
        }
        other => pruned(other),
    }
}

/// The listed fields of a row, without empty ones.
pub(crate) fn kept(value: &Value, members: &[&str]) -> Value {
    let kept = members
        .iter()
        .filter_map(|name| field(name, &value[*name], pruned));
    Value::Object(kept.collect())
}

/// A row without the listed fields.
pub(crate) fn without(mut value: Value, fields: &[&str]) -> Value {
    if let Some(members) = value.as_object_mut() {
        members.retain(|name, _| !fields.contains(&name.as_str()));
    }
    value
}

/// Removes empty fields; `None` if nothing is left.
#[must_use]
pub fn pruned(value: &Value) -> Option<Value> {
    match value {
        Value::Null => None,
        Value::String(text) => (!text.is_empty()).then(|| value.clone()),
        Value::Array(values) => (!values.is_empty()).then(|| value.clone()),
        Value::Object(members) => {
            let kept: Map<String, Value> = members
                .iter()
                .filter_map(|(name, value)| field(name, value, pruned))
                .collect();
            (!kept.is_empty()).then_some(Value::Object(kept))
        }
        Value::Bool(_) | Value::Number(_) => Some(value.clone()),
    }
}
