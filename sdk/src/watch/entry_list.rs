//! Follows the config entries of one kind. A change stream has only the entries that change; any
//! other response has all of them. Used by `call::rules_watch`.

use callboard_proto::api::config::ConfigShown;
use callboard_proto::api::query::RELEASES_PARAM;
use callboard_proto::config_entry::EntryKind;

use super::blocking_query::BlockingQuery;
use super::line_reader::LineReader;
use super::query_loop::{QueryLoop, from_json};
use crate::error::Error;
use crate::registry::{ApiResponse, RegistryHandle};
use crate::route::EntryChanges;

impl QueryLoop<EntryChanges> {
    /// Builds the loop for the entries of a kind. It has no value if there are none.
    pub(crate) fn entry_list(
        registry: &RegistryHandle,
        kind: EntryKind,
        query: BlockingQuery,
    ) -> Self {
        let path = format!("/v1/config/{kind}?{RELEASES_PARAM}");
        Self::new(registry, path, query, read_list).streamed(read_lines)
    }
}

fn read_list(response: &ApiResponse) -> Result<Option<EntryChanges>, Error> {
    Ok(unless_empty_list(full_list(from_json(response)?)))
}

fn read_lines(reader: &mut LineReader, received: &[u8]) -> Result<Option<EntryChanges>, Error> {
    let mut changes = EntryChanges::default();
    for line in reader.parse::<ConfigShown, [String; 1]>(received)? {
        if let Some(all) = line.all {
            changes = full_list(all);
        }
        for [name] in line.gone {
            changes.remove(&name);
        }
        for shown in line.set {
            changes.set(shown.entry);
        }
    }
    Ok(unless_empty_list(changes))
}

fn full_list(listed: Vec<ConfigShown>) -> EntryChanges {
    EntryChanges::full_list(listed.into_iter().map(|shown| shown.entry))
}

fn unless_empty_list(changes: EntryChanges) -> Option<EntryChanges> {
    (changes != EntryChanges::full_list([])).then_some(changes)
}
