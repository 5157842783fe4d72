//! The rows of config entries, with an index of which entries send calls to a service.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::text::Text;
use imbl::{OrdMap, OrdSet};

/// The kind and the folded name.
type Place = (EntryKind, Text);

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

impl ConfigRow {
    /// Parses a stored row.
    pub(crate) fn read(body: Text, created: Index, modified: Index) -> Result<ConfigRow, String> {
        let entry =
            ConfigEntry::from_encoded(&body).map_err(|error| format!("a config entry: {error}"))?;
        Ok(ConfigRow {
            entry: Arc::new(entry),
            body,
            created,
            modified,
        })
    }

    /// The entry as canonical JSON.
    #[must_use]
    pub fn body(&self) -> &str {
        &self.body
    }
}

pub(crate) fn folded(name: &str) -> Text {
    name.to_ascii_lowercase().into()
}

/// All entries. They are read as a map, and changed only through the methods.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConfigRows {
    rows: OrdMap<Place, ConfigRow>,
    /// Each folded destination with an entry that names it. Derived from the rows, and in no
    /// checkpoint.
    references: OrdSet<(Text, Option<Place>)>,
}

impl Deref for ConfigRows {
    type Target = OrdMap<Place, ConfigRow>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl ConfigRows {
    pub(crate) fn insert(&mut self, place: Place, row: ConfigRow) {
        let entry = row.entry.clone();
        if let Some(former) = self.rows.insert(place.clone(), row) {
            self.forget_references(&place, &former);
        }
        for destination in entry.destinations() {
            self.references
                .insert((folded(destination), Some(place.clone())));
        }
    }

    pub(crate) fn remove(&mut self, place: &Place) {
        if let Some(former) = self.rows.remove(place) {
            self.forget_references(place, &former);
        }
    }

    /// The entries that send calls to a service, directly or through other services.
    pub(crate) fn leading_to(&self, service: &str) -> impl Iterator<Item = &ConfigRow> + use<'_> {
        let mut found = BTreeSet::new();
        let mut reached = BTreeSet::from([folded(service)]);
        let mut pending = vec![folded(service)];
        while let Some(destination) = pending.pop() {
            // `None` is below every place, and only marks the beginning of the range.
            let senders = self
                .references
                .range((destination.clone(), None)..)
                .take_while(|(other, _)| *other == destination)
                .filter_map(|(_, place)| place.as_ref());
            for place in senders {
                found.insert(place);
                if reached.insert(place.1.clone()) {
                    pending.push(place.1.clone());
                }
            }
        }
        found.into_iter().filter_map(|place| self.rows.get(place))
    }

    fn forget_references(&mut self, place: &Place, row: &ConfigRow) {
        for destination in row.entry.destinations() {
            self.references
                .remove(&(folded(destination), Some(place.clone())));
        }
    }
}
