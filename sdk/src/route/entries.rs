//! The config entries that clients follow, by kind and name.

use std::collections::BTreeMap;

use callboard_proto::config_entry::walk::RoutingEntries;
use callboard_proto::config_entry::{
    ConfigEntry, ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter,
};

/// Config entries of four kinds. Names are compared without regard to case, as names of services
/// are.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Entries {
    resolvers: BTreeMap<String, ServiceResolver>,
    splitters: BTreeMap<String, ServiceSplitter>,
    routers: BTreeMap<String, ServiceRouter>,
    defaults: BTreeMap<String, ServiceDefaults>,
}

impl Entries {
    /// Adds an entry and replaces one of the same kind and name. Entries of other kinds are
    /// ignored.
    pub fn add(&mut self, entry: ConfigEntry) {
        let name = entry.name().to_ascii_lowercase();
        match entry {
            ConfigEntry::Resolver(entry) => drop(self.resolvers.insert(name, *entry)),
            ConfigEntry::Splitter(entry) => drop(self.splitters.insert(name, entry)),
            ConfigEntry::Router(entry) => drop(self.routers.insert(name, entry)),
            ConfigEntry::Defaults(entry) => drop(self.defaults.insert(name, *entry)),
            ConfigEntry::Intentions(_) | ConfigEntry::Opaque(_) => {}
        }
    }

    /// Returns whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.resolvers.is_empty()
            && self.splitters.is_empty()
            && self.routers.is_empty()
            && self.defaults.is_empty()
    }

    /// Returns each service with a value of `RateLimits`, by its lower-case name.
    pub(crate) fn rate_limits(&self) -> impl Iterator<Item = (&str, &serde_json::Value)> {
        let defaults = self.defaults.iter();
        defaults.filter_map(|(name, entry)| Some((name.as_str(), entry.rate_limits.as_ref()?)))
    }

    pub(crate) fn defaults(&self, service: &str) -> Option<&ServiceDefaults> {
        self.defaults.get(&service.to_ascii_lowercase())
    }
}

impl RoutingEntries for Entries {
    fn resolver(&self, service: &str) -> Option<&ServiceResolver> {
        self.resolvers.get(&service.to_ascii_lowercase())
    }

    fn splitter(&self, service: &str) -> Option<&ServiceSplitter> {
        self.splitters.get(&service.to_ascii_lowercase())
    }

    fn router(&self, service: &str) -> Option<&ServiceRouter> {
        self.routers.get(&service.to_ascii_lowercase())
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
