//! A free-form JSON object whose fields are taken one by one, so that the remaining ones can be
//! reported.

use std::str::FromStr;

use serde_json::{Map, Value};

/// The fields of an object that have not been taken. Names match without regard to case and
/// underscores.
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    /// The fields of an object, or of a list with one object, which is how HCL writes a block.
    pub(super) fn of(value: &Value) -> Fields {
        Fields(
            value
                .get(0)
                .unwrap_or(value)
                .as_object()
                .cloned()
                .unwrap_or_default(),
        )
    }

    /// Takes a field; null if it is absent.
    pub(super) fn take(&mut self, name: &str) -> Value {
        self.take_if(name, |value| Some(value.clone()))
            .unwrap_or_default()
    }

    /// Takes a field if `read` accepts its value.
    pub(super) fn take_if<T>(
        &mut self,
        name: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let plain = |name: &str| name.replace('_', "").to_ascii_lowercase();
        let key = self.0.keys().find(|key| plain(key) == plain(name))?.clone();
        let found = read(&self.0[&key])?;
        self.0.remove(&key);
        Some(found)
    }

    /// Takes a string or a number if it can be parsed. As in Consul, a number may be written as a
    /// string.
    pub(super) fn parsed<T: FromStr>(&mut self, name: &str) -> Option<T> {
        self.take_if(name, |value| match value {
            Value::String(text) if !text.is_empty() => text.parse().ok(),
            Value::Number(number) => number.as_f64()?.to_string().parse().ok(),
            _ => None,
        })
    }

    /// The names of the remaining fields that are set.
    pub(super) fn rest(self) -> impl Iterator<Item = String> {
        self.0
            .into_iter()
            .filter(|(_, value)| is_set(value))
            .map(|(name, _)| name)
    }
}

/// Whether a value differs from its zero value.
pub(super) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => list.iter().any(is_set),
        Value::Object(map) => map.values().any(is_set),
    }
}

/// The elements of a list. A single value counts as a list of one.
pub(super) fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Array(list) => list,
        one if is_set(one) => std::slice::from_ref(one),
        _ => &[],
    }
}
