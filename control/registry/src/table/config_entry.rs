//! The table of config entries.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, InvalidEntry, chain};
use callboard_proto::text::Text;
use imbl::OrdMap;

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
        let entry: ConfigEntry = serde_json::from_str(&body).map_err(|error| format!("a config entry: {error}"))?;
        Ok(ConfigRow { entry: Arc::new(entry), body, created, modified })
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
        for kind in [
            EntryKind::ServiceRouter,
            EntryKind::ServiceSplitter,
            EntryKind::ServiceResolver,
            EntryKind::ServiceIntentions,
        ] {
            for row in self.of(kind) {
                chain::check(self, row.entry.name())?;
            }
        }
        Ok(())
    }

    pub(crate) fn of(&self, kind: EntryKind) -> impl Iterator<Item = &ConfigRow> {
        let rows = self.rows.range((kind, Text::default())..);
        rows.take_while(move |((other, _), _)| *other == kind).map(|(_, row)| row)
    }
}
