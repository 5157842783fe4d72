//! The config entries that clients follow, by kind and name.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::config_entry::walk::RoutingEntries;
use callboard_proto::config_entry::{
    ConfigEntry, EntryKind, ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter,
};

/// Config entries. Names are compared without regard to case, as names of services are.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Entries {
    /// By kind, and then by lower-case name.
    by_kind: BTreeMap<EntryKind, BTreeMap<String, ConfigEntry>>,
}

impl Entries {
    /// Adds an entry and replaces one of the same kind and name.
    pub fn add(&mut self, entry: ConfigEntry) {
        let name = entry.name().to_ascii_lowercase();
        let of_kind = self.by_kind.entry(entry.kind()).or_default();
        of_kind.insert(name, entry);
    }

    /// Removes the entry with a lower-case name.
    pub(crate) fn remove(&mut self, kind: EntryKind, name: &str) {
        if let Some(of_kind) = self.by_kind.get_mut(&kind) {
            of_kind.remove(name);
        }
    }

    /// Returns the entry with a lower-case name.
    pub(super) fn get(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.by_kind.get(&kind)?.get(name)
    }

    /// Returns the lower-case names of the entries of a kind.
    pub(super) fn names(&self, kind: EntryKind) -> impl Iterator<Item = &str> {
        let of_kind = self.by_kind.get(&kind).into_iter();
        of_kind.flat_map(BTreeMap::keys).map(String::as_str)
    }

    pub(crate) fn defaults(&self, service: &str) -> Option<&ServiceDefaults> {
        match self.get(EntryKind::ServiceDefaults, &service.to_ascii_lowercase())? {
            ConfigEntry::Defaults(entry) => Some(entry),
            _ => None,
        }
    }
}

impl RoutingEntries for Entries {
    fn resolver(&self, service: &str) -> Option<&ServiceResolver> {
        match self.get(EntryKind::ServiceResolver, &service.to_ascii_lowercase())? {
            ConfigEntry::Resolver(entry) => Some(entry),
            _ => None,
        }
    }

    fn splitter(&self, service: &str) -> Option<&ServiceSplitter> {
        match self.get(EntryKind::ServiceSplitter, &service.to_ascii_lowercase())? {
            ConfigEntry::Splitter(entry) => Some(entry),
            _ => None,
        }
    }

    fn router(&self, service: &str) -> Option<&ServiceRouter> {
        match self.get(EntryKind::ServiceRouter, &service.to_ascii_lowercase())? {
            ConfigEntry::Router(entry) => Some(entry),
            _ => None,
        }
    }
}

impl FromIterator<ConfigEntry> for Entries {
    fn from_iter<I: IntoIterator<Item = ConfigEntry>>(entries: I) -> Self {
        let mut all = Self::default();
        for entry in entries {
            all.add(entry);
        }
        all
    }
}

/// Looks entries up, and remembers for which services. What is compiled through it stays valid until
/// an entry of one of these is added, changed or removed.
pub(crate) struct Lookups<'a> {
    entries: &'a Entries,
    services: RefCell<BTreeSet<String>>,
}

impl<'a> Lookups<'a> {
    pub(crate) fn new(entries: &'a Entries) -> Self {
        Self {
            entries,
            services: RefCell::default(),
        }
    }

    /// Returns the lower-case names that were looked up, whether they have an entry or not.
    pub(crate) fn into_services(self) -> BTreeSet<String> {
        self.services.into_inner()
    }

    pub(super) fn defaults(&self, service: &str) -> Option<&ServiceDefaults> {
        self.noting(service).defaults(service)
    }

    fn noting(&self, service: &str) -> &Entries {
        let name = service.to_ascii_lowercase();
        self.services.borrow_mut().insert(name);
        self.entries
    }
}

impl RoutingEntries for Lookups<'_> {
    fn resolver(&self, service: &str) -> Option<&ServiceResolver> {
        self.noting(service).resolver(service)
    }

    fn splitter(&self, service: &str) -> Option<&ServiceSplitter> {
        self.noting(service).splitter(service)
    }

    fn router(&self, service: &str) -> Option<&ServiceRouter> {
        self.noting(service).router(service)
    }
}
