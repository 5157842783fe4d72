//! The cache file of the config entries, for a start without the registry: a JSON list with a list
//! of entries for each of [`KINDS`]. Used by `rules_watch`.

use std::collections::BTreeMap;

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use tracing::warn;

use crate::error::{Cause, chain};
use crate::watch::json_array;
use crate::watch::last_good_file::{LastGood, Store, Writer};

/// The kinds of config entries that are followed, in the order of the file.
pub(super) const KINDS: [EntryKind; 4] = [
    EntryKind::ServiceResolver,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceRouter,
    EntryKind::ServiceDefaults,
];

type EntriesByKind = [Vec<ConfigEntry>; KINDS.len()];

/// The contents of the file.
pub(super) struct RulesFile {
    writer: Writer,
    /// By lower-case name. They are kept as JSON, so that a change encodes only its own entry.
    entries: [BTreeMap<String, Bytes>; KINDS.len()],
    is_saved: bool,
}

impl RulesFile {
    pub(super) fn new(writer: Writer) -> Self {
        Self {
            writer,
            entries: Default::default(),
            is_saved: false,
        }
    }

    /// Replaces or removes an entry of one of [`KINDS`].
    pub(super) fn update(&mut self, kind_index: usize, name: &str, entry: Option<&ConfigEntry>) {
        let entries = &mut self.entries[kind_index];
        match entry {
            Some(entry) => entries.insert(name.to_owned(), entry.encode().into_bytes().into()),
            None => entries.remove(name),
        };
        self.is_saved = false;
    }

    /// Writes the file in the background, unless it is up to date.
    pub(super) fn save(&mut self) {
        if std::mem::replace(&mut self.is_saved, true) {
            return;
        }
        let lists = self.entries.each_ref().map(|it| json_array(it.values()));
        let body = json_array(lists.iter());
        self.writer.write(LastGood::now(Index(0), body));
    }
}

/// Reads the file; none if there is no usable one.
pub(super) async fn load(store: Option<Store>) -> Option<EntriesByKind> {
    let store = store?;
    // The task fails only if it panics, which is reported, or if the runtime shuts down.
    let loaded = tokio::task::spawn_blocking(move || read(&store));
    match loaded.await.ok()? {
        Ok(entries) => entries,
        Err(error) => {
            warn!(
                error = chain(&*error),
                "ignoring the cache file of the rules"
            );
            None
        }
    }
}

fn read(store: &Store) -> Result<Option<EntriesByKind>, Cause> {
    let Some(file) = store.load()? else {
        return Ok(None);
    };
    Ok(Some(serde_json::from_slice(&file.body)?))
}
