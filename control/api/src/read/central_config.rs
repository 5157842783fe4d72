//! `?merge-central-config`: shows proxies with the settings of `proxy-defaults` and
//! `service-defaults` merged in.
//!
//! `callboard_proto::config_entry::central` does the merging. Instances that are not proxies are
//! unchanged.

use std::collections::BTreeMap;

use callboard_proto::config_entry::{EntryKind, central};
use callboard_registry::{Registry, Topic};
use serde_json::Value;

use crate::request::call::Call;

const KINDS: [EntryKind; 2] = [EntryKind::ProxyDefaults, EntryKind::ServiceDefaults];

/// Whether the query asks for merged settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CentralConfig {
    Merged,
    Apart,
}

impl CentralConfig {
    pub(crate) fn of(call: &Call<'_>) -> CentralConfig {
        if call.params.has("merge-central-config") {
            CentralConfig::Merged
        } else {
            CentralConfig::Apart
        }
    }

    /// The topics that can change the response, in addition to those of its rows.
    pub(crate) fn topics(self, mut rows: Vec<Topic>) -> Vec<Topic> {
        if self == CentralConfig::Merged {
            rows.extend(KINDS.map(Topic::Config));
        }
        rows
    }

    /// Starts merging for one response.
    pub(crate) fn merger(self, registry: &Registry) -> Merger<'_> {
        let wanted = self == CentralConfig::Merged;
        let proxies = registry
            .config(EntryKind::ProxyDefaults, "global")
            .filter(|_| wanted)
            .map(|row| row.entry.to_value());
        Merger {
            registry: wanted.then_some(registry),
            proxies,
            services: BTreeMap::new(),
        }
    }
}

/// Merges config entries into the proxies of one response. Each entry is read once.
pub(crate) struct Merger<'r> {
    /// `None` if nothing is to be merged.
    registry: Option<&'r Registry>,
    proxies: Option<Value>,
    /// The service defaults, by the service of the proxy.
    services: BTreeMap<String, Option<Value>>,
}

impl Merger<'_> {
    /// Merges the entries into the settings of an instance, if it is a proxy.
    pub(crate) fn merge(&mut self, kind: &str, proxy: &mut Value) {
        let Some(registry) = self.registry.filter(|_| !kind.is_empty()) else {
            return;
        };
        let name = proxy
            .get("DestinationServiceName")
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned();
        let service = self.services.entry(name).or_insert_with_key(|name| {
            let row = registry.config(EntryKind::ServiceDefaults, name)?;
            Some(row.entry.to_value())
        });
        central::merge(proxy, self.proxies.as_ref(), service.as_ref());
    }
}
