//! The protocol that the instances of a service declare, for rules that need HTTP.
//!
//! The registry accepts such a rule only if config entries name the protocol. It cannot rely on
//! instances, which come and go. So their declaration is written down once, with the first rule.

use callboard_proto::api::agent::OWNER_META;
use callboard_proto::config_entry::chain::{self, Entries};
use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceDefaults};
use callboard_proto::name::ServiceName;
use callboard_registry::Registry;

use super::chain_change::ChainChange;

/// What the instances of a service say about their protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Declared {
    /// An instance declares `tcp`.
    Tcp,
    /// The service has proxies such as Envoy, which would change their listeners with it.
    Proxied,
    /// `http`, `http2` or `grpc`. Instances of the SDK and the sidecar serve HTTP by default.
    Http(&'static str),
    /// No instance declares one.
    Nothing,
}

/// Returns what the instances of a service declare in their metadata.
#[must_use]
pub fn by_instances(registry: &Registry, name: &ServiceName) -> Declared {
    let metadata = || registry.service(name).map(|(_, instance)| &instance.meta);
    let is_declared = |protocol: &str| {
        metadata().any(|meta| meta.get("protocol").is_some_and(|own| **own == *protocol))
    };
    if is_declared("tcp") {
        return Declared::Tcp;
    }

    let mut in_mesh = registry.mesh_service(name);
    if in_mesh.any(|(_, instance)| &*instance.kind == "connect-proxy") {
        return Declared::Proxied;
    }

    let declared = ["grpc", "http2", "http"]
        .into_iter()
        .find(|protocol| is_declared(protocol));
    match declared {
        Some(protocol) => Declared::Http(protocol),
        None if metadata().any(|meta| meta.get(OWNER_META).is_some()) => Declared::Http("http"),
        None => Declared::Nothing,
    }
}

/// Returns the `service-defaults` that `entry` lacks and that follow from instances. It returns none
/// unless they make the entry valid, and none for a service that has such an entry of its user.
#[must_use]
pub fn implied_defaults(registry: &Registry, entry: &ConfigEntry) -> Vec<ConfigEntry> {
    let change = ChainChange {
        registry,
        kind: entry.kind(),
        name: entry.name(),
        entry: Some(entry),
    };
    if chain::check(&change, entry.name()).is_ok() {
        return Vec::new();
    }

    let mut services = entry.destinations();
    services.push(entry.name());
    services.sort_unstable();
    services.dedup();
    let implied = services
        .into_iter()
        .filter_map(|service| defaults_of(&change, service))
        .collect();

    let with_defaults = WithDefaults { change, implied };
    let is_valid = |entry: &ConfigEntry| chain::check(&with_defaults, entry.name()).is_ok();
    if is_valid(entry) && with_defaults.implied.iter().all(is_valid) {
        with_defaults.implied
    } else {
        Vec::new()
    }
}

/// Returns the entry with the protocol of a service that has none yet, if its instances declare one.
fn defaults_of(change: &ChainChange<'_>, service: &str) -> Option<ConfigEntry> {
    let has_entry = change.entry(EntryKind::ServiceDefaults, service).is_some();
    if has_entry || chain::protocol(change, service) != "tcp" {
        return None;
    }
    let name = ServiceName::parse(service).ok()?;
    let Declared::Http(protocol) = by_instances(change.registry, &name) else {
        return None;
    };

    let mut defaults = ServiceDefaults::default();
    service.clone_into(&mut defaults.name);
    protocol.clone_into(&mut defaults.protocol);
    Some(ConfigEntry::Defaults(defaults.into()))
}

/// The entries after a change and its implied defaults.
struct WithDefaults<'a> {
    change: ChainChange<'a>,
    implied: Vec<ConfigEntry>,
}

impl Entries for WithDefaults<'_> {
    fn entry(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        let mut implied = self.implied.iter();
        implied
            .find(|entry| entry.kind() == kind && entry.name().eq_ignore_ascii_case(name))
            .or_else(|| self.change.entry(kind, name))
    }
}
