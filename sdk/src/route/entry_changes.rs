//! What the registry has reported of the config entries of one kind: some of them, or all.

use std::collections::BTreeMap;

use callboard_proto::config_entry::{ConfigEntry, EntryKind};

use super::entries::Entries;

/// Changes that have not been applied yet. The default is no change.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct EntryChanges {
    /// Whether the entries that are not named here are removed.
    is_full_list: bool,
    /// By lower-case name; `None` for an entry that is removed.
    entries: BTreeMap<String, Option<ConfigEntry>>,
}

impl EntryChanges {
    /// Replaces all entries of the kind.
    pub(crate) fn full_list(entries: impl IntoIterator<Item = ConfigEntry>) -> Self {
        let mut changes = Self {
            is_full_list: true,
            entries: BTreeMap::new(),
        };
        for entry in entries {
            changes.set(entry);
        }
        changes
    }

    pub(crate) fn set(&mut self, entry: ConfigEntry) {
        let name = entry.name().to_ascii_lowercase();
        self.entries.insert(name, Some(entry));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.entries.insert(name.to_ascii_lowercase(), None);
    }

    /// Adds changes that have followed these.
    pub(crate) fn merge(&mut self, later: Self) {
        if later.is_full_list {
            *self = later;
        } else {
            self.entries.extend(later.entries);
        }
    }

    /// Returns the entries of `kind` that differ from the `known` ones, by lower-case name.
    pub(crate) fn differences(
        mut self,
        kind: EntryKind,
        known: &Entries,
    ) -> BTreeMap<String, Option<ConfigEntry>> {
        if self.is_full_list {
            for name in known.names(kind) {
                self.entries.entry(name.to_owned()).or_default();
            }
        }
        self.entries
            .retain(|name, entry| entry.as_ref() != known.get(kind, name));
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn defaults(name: &str, protocol: &str) -> ConfigEntry {
        let entry = json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol});
        serde_json::from_value(entry).unwrap()
    }

    /// The differences from `a` and `b`, each with whether the entry exists afterwards.
    fn differences(changes: EntryChanges) -> Vec<(String, bool)> {
        let known = Entries::from_iter([defaults("a", "tcp"), defaults("B", "tcp")]);
        let differences = changes.differences(EntryKind::ServiceDefaults, &known);
        let exists = |(name, entry): (_, Option<_>)| (name, entry.is_some());
        differences.into_iter().map(exists).collect()
    }

    #[test]
    fn only_a_full_list_removes_what_it_omits() {
        let mut delta = EntryChanges::default();
        delta.set(defaults("a", "tcp"));
        delta.set(defaults("C", "tcp"));
        delta.remove("unknown");
        assert_eq!(differences(delta), [("c".to_owned(), true)]);

        let list = EntryChanges::full_list([defaults("a", "tcp")]);
        assert_eq!(differences(list), [("b".to_owned(), false)]);
    }

    #[test]
    fn later_changes_win() {
        let mut changes = EntryChanges::default();
        changes.set(defaults("c", "tcp"));
        changes.merge(EntryChanges::full_list([defaults("a", "tcp")]));
        let mut delta = EntryChanges::default();
        delta.remove("A");
        delta.set(defaults("B", "tcp"));
        changes.merge(delta);
        assert_eq!(differences(changes), [("a".to_owned(), false)]);
    }
}
