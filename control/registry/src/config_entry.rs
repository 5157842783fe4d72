//! Writes and reads config entries.
//!
//! An entry is stored as the canonical JSON that was accepted, and parsed once. A write or removal
//! that would break another entry is refused: for example, routers and splitters require HTTP
//! services.

use std::collections::BTreeSet;

use callboard_proto::Index;
use callboard_proto::api::discovery_chain::Chain;
use callboard_proto::config_entry::compile::{CompileRequest, compile};
use callboard_proto::config_entry::{Action, ConfigEntry, EntryKind, InvalidEntry};
use callboard_proto::enforce::requires_jwt;
use callboard_proto::intention::{ANY, Intention, IntentionDecision, decide};
use callboard_proto::text::Text;

use crate::command::{Outcome, Refusal};
use crate::state::{Change, Registry};
use crate::table::{ConfigRow, ConfigTable, folded};
use crate::topic::Topic;

/// The kinds of entries that discovery chains are compiled from.
pub const CHAIN_KINDS: [EntryKind; 5] = [
    EntryKind::ServiceDefaults,
    EntryKind::ProxyDefaults,
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceResolver,
];

impl Registry {
    pub(crate) fn set_config(
        &mut self,
        body: Text,
        cas: Option<Index>,
        change: &mut Change<'_>,
    ) -> Outcome {
        let row = match ConfigRow::read(body, change.at, change.at) {
            Ok(row) => row,
            Err(reason) => return Outcome::Refused(Refusal::ConfigEntry(reason)),
        };

        let place = (row.entry.kind(), folded(row.entry.name()));
        let known = self.config.rows.get(&place);
        if cas.is_some_and(|index| index != known.map_or(Index::ZERO, |known| known.modified)) {
            return Outcome::ConditionMet(false);
        }
        if known.is_some_and(|known| known.body == row.body) {
            return Outcome::ConditionMet(true);
        }

        // The rules between entries are checked on a copy, so that a refusal leaves no trace.
        let created = known.map_or(change.at, |known| known.created);
        let mut config = self.config.clone();
        config
            .rows
            .insert(place.clone(), ConfigRow { created, ..row });
        self.replace_config(config, place, change)
    }

    pub(crate) fn delete_config(
        &mut self,
        kind: EntryKind,
        name: &str,
        cas: Option<Index>,
        change: &mut Change<'_>,
    ) -> Outcome {
        let place = (kind, folded(name));
        let Some(known) = self.config.rows.get(&place) else {
            return Outcome::ConditionMet(cas.is_none_or(|index| index == Index::ZERO));
        };
        if cas.is_some_and(|index| index != known.modified) {
            return Outcome::ConditionMet(false);
        }

        let mut config = self.config.clone();
        config.rows.remove(&place);
        self.replace_config(config, place, change)
    }

    fn replace_config(
        &mut self,
        config: ConfigTable,
        (kind, name): (EntryKind, Text),
        change: &mut Change<'_>,
    ) -> Outcome {
        if let Err(error) = config.check_change(&self.config, kind, &name) {
            return Outcome::Refused(Refusal::ConfigEntry(error.0));
        }
        self.config = config;
        self.touch_config(kind, name, change);
        Outcome::ConditionMet(true)
    }

    /// Raises the index of a kind, because the entry with a folded name has changed.
    pub(crate) fn touch_config(&mut self, kind: EntryKind, name: Text, change: &mut Change<'_>) {
        let at = change.touch(Topic::Config(kind));
        self.config.touch(kind, name, at);
    }
}

impl Registry {
    /// Returns an entry.
    #[must_use]
    pub fn config(&self, kind: EntryKind, name: &str) -> Option<&ConfigRow> {
        self.config.rows.get(&(kind, folded(name)))
    }

    /// Compiles the discovery chain of a service, with the shares of releases.
    ///
    /// # Errors
    /// When entries contradict each other, which writes prevent.
    pub fn chain(&self, asked: CompileRequest<'_>) -> Result<Chain, InvalidEntry> {
        if self.releases.rules.is_empty() {
            return compile(&self.config, asked);
        }
        // A TCP service may have come to lead to a service for which a release assumes HTTP.
        compile(&self.config_with_releases(), asked).or_else(|_| compile(&self.config, asked))
    }

    /// The intentions that can apply to calls to a service: its own, and those for every
    /// destination.
    pub fn intentions_to<'a>(
        &'a self,
        service: &str,
    ) -> impl Iterator<Item = Intention<'a>> + use<'a> {
        let of = |name| match &*self.config(EntryKind::ServiceIntentions, name)?.entry {
            ConfigEntry::Intentions(entry) => Some(&**entry),
            _ => None,
        };
        Intention::all(
            of(ANY)
                .filter(|_| service != ANY)
                .into_iter()
                .chain(of(service)),
        )
    }

    /// The JSON web tokens that the entry of an intention requires of all its callers.
    #[must_use]
    pub fn required_jwt(&self, intention: &Intention<'_>) -> Option<&serde_json::Value> {
        match &*self
            .config(EntryKind::ServiceIntentions, intention.destination)?
            .entry
        {
            ConfigEntry::Intentions(entry) => {
                entry.jwt.as_ref().filter(|field| requires_jwt(field))
            }
            _ => None,
        }
    }

    /// Returns whether a service may connect to another, and the reason.
    #[must_use]
    pub fn authorize(&self, source: &str, destination: &str, default: Action) -> (bool, String) {
        let verdict = decide(
            self.intentions_to(destination),
            source,
            destination,
            default,
        );
        match &verdict {
            IntentionDecision::Matched(intention, _) if self.required_jwt(intention).is_some() => {
                (false, format!("{}, which requires a JWT", verdict.reason()))
            }
            _ => (verdict.is_allowed(), verdict.reason()),
        }
    }

    /// The entries of a kind, by name.
    pub fn configs(&self, kind: EntryKind) -> impl Iterator<Item = &ConfigRow> {
        self.config.of(kind)
    }

    /// The entries that send calls to a service, directly or through other services.
    pub fn configs_leading_to(&self, service: &str) -> impl Iterator<Item = &ConfigRow> + use<'_> {
        self.config.rows.leading_to(service)
    }

    /// The folded names of the entries of a kind that were written or removed after an index, by a
    /// user or by a release. `None` if they are not known.
    #[must_use]
    pub fn configs_changed_since(&self, kind: EntryKind, index: Index) -> Option<BTreeSet<&Text>> {
        self.config.changed_since(kind, index)
    }

    /// The index of the last change or removal of any entry of a kind.
    #[must_use]
    pub fn config_index(&self, kind: EntryKind) -> Index {
        self.config.changed.get(&kind).copied().unwrap_or_default()
    }
}
