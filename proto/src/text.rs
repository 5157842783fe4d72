//! Shared texts, lists and maps that are cheap to clone, for the fields of rows.
//!
//! Every response clones the rows that it contains. With these types a clone only counts
//! references, and an empty list or map needs no heap memory.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::json::null_as_empty;

/// A shared, immutable text.
pub type Text = Arc<str>;

/// Returns `text`, or `default` if it is empty. In Consul's formats, an empty field is not set.
pub(crate) fn non_empty_or<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

/// Shortens a client's text that an error or a log line repeats.
#[must_use]
pub fn clip(text: &str) -> String {
    text.chars().take(64).collect()
}

/// A shared, immutable map with texts as keys; written as an object, never as null.
///
/// The entries are a sorted list. Most maps have one or two, and a tree has room for eleven.
#[derive(Clone)]
pub struct Map<V>(Option<Arc<[(Text, V)]>>);

/// Arbitrary key-value metadata of a node or an instance.
pub type Meta = Map<Text>;

impl<V> Map<V> {
    /// An empty map.
    #[must_use]
    pub const fn new() -> Map<V> {
        Map(None)
    }

    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&V> {
        let entries = self.entries();
        let position = entries.binary_search_by(|(other, _)| (**other).cmp(key));
        position.ok().map(|position| &entries[position].1)
    }

    /// Returns whether the map is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries().len()
    }

    /// The entries, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &V)> {
        self.entries().iter().map(|(key, value)| (key, value))
    }

    fn entries(&self) -> &[(Text, V)] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl<V> Default for Map<V> {
    fn default() -> Map<V> {
        Map(None)
    }
}

impl<V: PartialEq> PartialEq for Map<V> {
    fn eq(&self, other: &Map<V>) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(two)) => Arc::ptr_eq(one, two) || one == two,
            _ => self.is_empty() && other.is_empty(),
        }
    }
}

impl<V: Eq> Eq for Map<V> {}

impl<V: fmt::Debug> fmt::Debug for Map<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<V> From<BTreeMap<Text, V>> for Map<V> {
    fn from(map: BTreeMap<Text, V>) -> Map<V> {
        Map((!map.is_empty()).then(|| map.into_iter().collect()))
    }
}

impl<K: Into<Text>, V> FromIterator<(K, V)> for Map<V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(items: I) -> Map<V> {
        items
            .into_iter()
            .map(|(key, value)| (key.into(), value))
            .collect::<BTreeMap<_, _>>()
            .into()
    }
}

impl<V: Serialize> Serialize for Map<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // postcard needs the length in advance; `collect_map` takes it from the size hint.
        serializer.collect_map(self.iter())
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Map<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Map<V>, D::Error> {
        let map: BTreeMap<Text, V> = null_as_empty(deserializer)?;
        Ok(map.into())
    }
}

/// A shared, immutable list of texts in their given order; written as a list, never as null.
#[derive(Clone, PartialEq, Eq)]
pub struct Tags(Arc<[Text]>);

impl Default for Tags {
    fn default() -> Tags {
        static EMPTY: LazyLock<Arc<[Text]>> = LazyLock::new(|| Arc::from([]));
        Tags(EMPTY.clone())
    }
}

impl Deref for Tags {
    type Target = [Text];

    fn deref(&self) -> &[Text] {
        &self.0
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Into<Text>> FromIterator<T> for Tags {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Tags {
        let mut items = items.into_iter().peekable();
        if items.peek().is_none() {
            return Tags::default();
        }
        Tags(items.map(Into::into).collect())
    }
}

impl Serialize for Tags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Tags, D::Error> {
        let tags: Vec<Text> = null_as_empty(deserializer)?;
        Ok(tags.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_is_ordered_by_key_and_keeps_the_last_value_of_each() {
        let map: Map<u8> = [("b", 1), ("a", 2), ("c", 3), ("b", 4)]
            .into_iter()
            .collect();
        let found = ["a", "b", "c", "", "bb"].map(|key| map.get(key).copied());
        assert_eq!(found, [Some(2), Some(4), Some(3), None, None]);

        let json = serde_json::to_string(&map).unwrap();
        assert_eq!(json, r#"{"a":2,"b":4,"c":3}"#);
        assert_eq!(serde_json::from_str::<Map<u8>>(&json).unwrap(), map);
        assert_eq!(Map::<u8>::new().get("a"), None);
    }
}
