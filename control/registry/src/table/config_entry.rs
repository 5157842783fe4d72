//! The table of config entries, and the rules between them.

use std::collections::BTreeSet;

use callboard_proto::Index;
use callboard_proto::config_entry::{ConfigEntry, EntryKind, InvalidEntry, chain};
use callboard_proto::text::Text;
use imbl::OrdMap;

use super::config_rows::{ConfigRow, ConfigRows, folded};
use super::recent_keys::RecentKeys;

/// The kinds of entries that depend on other entries.
const CHECKED: [EntryKind; 4] = [
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceResolver,
    EntryKind::ServiceIntentions,
];

/// The maximum number of changes of one kind that are remembered.
const RECENT_MAX: usize = 256;

/// All entries, by kind and folded name.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConfigTable {
    pub(crate) rows: ConfigRows,
    /// For each kind, the index of the last change or removal.
    pub(crate) changed: OrdMap<EntryKind, Index>,
    /// For each kind, the folded names that changed last. In no checkpoint.
    recent: OrdMap<EntryKind, RecentKeys>,
}

impl chain::Entries for ConfigTable {
    fn entry(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.rows.get(&(kind, folded(name))).map(|row| &*row.entry)
    }
}

impl ConfigTable {
    /// Records that an entry has changed or is removed.
    pub(crate) fn touch(&mut self, kind: EntryKind, folded_name: Text, at: Index) {
        let before = self.changed.insert(kind, at).unwrap_or_default();
        let recent = self.recent.entry(kind);
        recent
            .or_insert_with(|| RecentKeys::starting(before))
            .record(folded_name, at, RECENT_MAX);
    }

    /// Records that any entry may have changed.
    pub(crate) fn touch_all(&mut self, at: Index) {
        self.changed = EntryKind::ALL.into_iter().map(|kind| (kind, at)).collect();
        self.recent.clear();
    }

    /// The folded names of a kind that changed after an index; `None` if they are not known.
    pub(crate) fn changed_since(&self, kind: EntryKind, index: Index) -> Option<BTreeSet<&Text>> {
        let recent = self.recent.get(&kind).filter(|it| it.covers(index))?;
        let changes = recent.newest_first().take_while(|(at, _)| *at > index);
        Some(changes.map(|(_, name)| name).collect())
    }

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
            // Only their protocol matters to other entries. No service has the empty name, so it
            // has that protocol.
            EntryKind::ProxyDefaults
                if chain::protocol(self, "") == chain::protocol(before, "") =>
            {
                return Ok(());
            }
            EntryKind::ProxyDefaults => return self.check(),
            EntryKind::ServiceDefaults => {
                chain::protocol(self, name) != chain::protocol(before, name)
            }
            EntryKind::ServiceSplitter | EntryKind::ServiceResolver => true,
            _ => false,
        };

        let mut services = BTreeSet::from([name.clone()]);
        if affects_chains {
            let senders = self.rows.leading_to(name);
            services.extend(senders.map(|row| folded(row.entry.name())));
        }

        // The order is that of `check`, so that every server refuses with the same first error.
        for kind in CHECKED {
            // Intentions depend on their own service only.
            let is_affected =
                |service: &&Text| kind != EntryKind::ServiceIntentions || *service == name;
            for service in services.iter().filter(is_affected) {
                if let Some(row) = self.rows.get(&(kind, service.clone())) {
                    chain::check(self, row.entry.name())?;
                }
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
