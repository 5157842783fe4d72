//! The table of config entries.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, InvalidEntry, chain};
use callboard_proto::text::Text;
use imbl::OrdMap;

/// The kinds of entries that depend on other entries.
const CHECKED: [EntryKind; 4] = [
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceResolver,
    EntryKind::ServiceIntentions,
];

/// A stored entry.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigRow {
    /// The parsed entry.
    pub entry: Arc<ConfigEntry>,
    /// The entry as canonical JSON.
    pub(crate) body: Text,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// All entries, by kind and folded name.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConfigTable {
    pub(crate) rows: OrdMap<(EntryKind, Text), ConfigRow>,
    /// For each kind, the index of the last change or removal.
    pub(crate) changed: OrdMap<EntryKind, Index>,
}

impl ConfigRow {
    /// Parses a stored row.
    pub(crate) fn read(body: Text, created: Index, modified: Index) -> Result<ConfigRow, String> {
        let entry: ConfigEntry =
            serde_json::from_str(&body).map_err(|error| format!("a config entry: {error}"))?;
        Ok(ConfigRow {
            entry: Arc::new(entry),
            body,
            created,
            modified,
        })
    }
}

pub(crate) fn folded(name: &str) -> Text {
    name.to_ascii_lowercase().into()
}

impl chain::Entries for ConfigTable {
    fn entry(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.rows.get(&(kind, folded(name))).map(|row| &*row.entry)
    }
}

impl ConfigTable {
    /// Checks the rules between all entries.
    pub(crate) fn check(&self) -> Result<(), InvalidEntry> {
        CHECKED
            .into_iter()
            .flat_map(|kind| self.of(kind))
            .try_for_each(|row| chain::check(self, row.entry.name()))
    }

    /// As [`Self::check`], after one entry of a valid table has changed: checks only what that
    /// entry can break.
    pub(crate) fn check_change(
        &self,
        before: &ConfigTable,
        kind: EntryKind,
        name: &Text,
    ) -> Result<(), InvalidEntry> {
        let affects_chains = match kind {
            EntryKind::ProxyDefaults => return self.check(),
            EntryKind::ServiceDefaults => {
                chain::protocol(self, name) != chain::protocol(before, name)
            }
            EntryKind::ServiceSplitter | EntryKind::ServiceResolver => true,
            _ => false,
        };
        for kind in CHECKED {
            // Intentions depend on their own service only.
            if affects_chains && kind != EntryKind::ServiceIntentions {
                self.of(kind)
                    .try_for_each(|row| chain::check(self, row.entry.name()))?;
            } else if let Some(row) = self.rows.get(&(kind, name.clone())) {
                chain::check(self, row.entry.name())?;
            }
        }
        Ok(())
    }

    pub(crate) fn of(&self, kind: EntryKind) -> impl Iterator<Item = &ConfigRow> {
        let rows = self.rows.range((kind, Text::default())..);
        rows.take_while(move |((other, _), _)| *other == kind)
            .map(|(_, row)| row)
    }
}
