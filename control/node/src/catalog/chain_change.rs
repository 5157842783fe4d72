//! Checks that a change of an entry leaves every discovery chain usable.
//!
//! The registry checks each reference alone, and its rules are fixed by the logs that it must
//! replay. They miss cycles and absent subsets behind a datacenter or another spelling of a name.

use std::collections::BTreeSet;

use callboard_proto::api::discovery_chain::ChainRequest;
use callboard_proto::config_entry::chain::{self, Entries};
use callboard_proto::config_entry::compile::{CompileRequest, compile};
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_registry::Registry;

/// The kinds of entries that refer to other services.
const KINDS: [EntryKind; 3] = [
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceResolver,
];

/// The entries of a registry with one of them changed.
pub struct ChainChange<'a> {
    /// The state before the change.
    pub registry: &'a Registry,
    /// The kind of the changed entry.
    pub kind: EntryKind,
    /// Its name.
    pub name: &'a str,
    /// The new entry; `None` for a deletion.
    pub entry: Option<&'a ConfigEntry>,
}

impl Entries for ChainChange<'_> {
    fn entry(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        let is_changed = kind == self.kind && name.eq_ignore_ascii_case(self.name);
        if is_changed {
            self.entry
        } else {
            self.registry.config(kind, name).map(|row| &*row.entry)
        }
    }
}

impl ChainChange<'_> {
    /// Checks that this change of a config entry breaks no discovery chain, by compiling each chain
    /// that leads to the entry.
    ///
    /// # Errors
    /// Describes the first chain that the change breaks, unless the registry will refuse the change
    /// itself.
    pub fn check(&self, datacenter: &str) -> Result<(), String> {
        if !KINDS.contains(&self.kind) {
            return Ok(());
        }

        // A chain that was broken before is not this change's fault.
        let affected = self.affected();
        let request = &ChainRequest::default();
        let broken = affected.iter().find_map(|service| {
            let asked = || CompileRequest {
                service,
                datacenter,
                trust_domain: "",
                request,
            };
            compile(self, asked())
                .err()
                .filter(|_| self.registry.chain(asked()).is_ok())
        });

        // The registry runs `chain::check` when it applies the change. If that fails too, the
        // change passes here, so that the client gets the registry's error.
        match broken {
            Some(error)
                if affected
                    .iter()
                    .all(|service| chain::check(self, service).is_ok()) =>
            {
                Err(error.0)
            }
            _ => Ok(()),
        }
    }

    /// The service of the entry, and those that send calls to it, directly or not.
    fn affected(&self) -> BTreeSet<&str> {
        let senders = self.registry.configs_leading_to(self.name);
        let names = senders.map(|row| row.entry.name());
        names.chain([self.name]).collect()
    }
}
