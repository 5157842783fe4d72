//! Shuts out the instances that a moved service has left behind.
//!
//! A host that is away cannot stop its instance. That would register again when the host returns, and
//! take calls beside its successor. So it loses its token and its registration.

use callboard_proto::site::{HostState, Installed, Site, Stage};
use callboard_proto::{CheckStatus, InstanceId, NodeName};
use callboard_registry::{Command, Missing, Prune, Registry};
use tracing::warn;

use crate::request::call::Call;
use crate::response::reply::Failure;

/// A service on a host on which the description no longer has it.
pub(super) struct LeftBehind {
    host: String,
    service: String,
    /// The accessor ids of its tokens that still exist.
    pub(super) tokens: Vec<String>,
    /// Its instances, if this registry has the catalog of the site.
    instances: Vec<(NodeName, InstanceId)>,
}

/// The report of a host, as the states before and after it.
pub(super) struct Arrival<'a> {
    pub(super) registry: &'a Registry,
    pub(super) site: &'a Site,
    /// Whether the site is that of this datacenter.
    pub(super) is_local: bool,
    pub(super) host: &'a str,
    pub(super) state: &'a HostState,
}

impl Arrival<'_> {
    /// Finds what the services that arrive at the host leave behind on others.
    ///
    /// A service with data must never run twice, so its former instance goes before the new one starts.
    /// Any other goes once the new one has started, and only if it is not serving.
    pub(super) fn left_behind(&self) -> Vec<LeftBehind> {
        let mut found = Vec::new();
        for (service, installed) in &self.state.units {
            let unit = self.site.description.unit(service, self.host);
            let Some(unit) = unit.filter(|_| self.is_new(service, installed)) else {
                continue;
            };

            let may_be_away = self.is_local && unit.is_instance() && has_started(installed);
            for former in self.former_places(service) {
                if unit.may_keep_data() || (may_be_away && !self.is_serving(&former)) {
                    found.push(former);
                }
            }
        }
        found
    }

    /// A service that returns to a host on which it was shut out gets a new token there.
    fn is_new(&self, service: &str, installed: &Installed) -> bool {
        let known = self.site.hosts.get(self.host);
        let before = known.and_then(|state| state.units.get(service));
        before.is_none_or(|before| {
            !has_started(before) || before.token != installed.token || before.former_token.is_some()
        })
    }

    fn former_places<'a>(&'a self, service: &'a str) -> impl Iterator<Item = LeftBehind> + 'a {
        self.site.hosts.iter().filter_map(move |(host, state)| {
            let installed = state.units.get(service)?;
            if self.site.description.unit(service, host).is_some() {
                return None;
            }

            let tokens = installed.former_token.iter().chain([&installed.token]);
            let tokens = tokens.filter(|accessor| self.registry.acl_token(accessor).is_some());
            Some(LeftBehind {
                host: host.clone(),
                service: service.to_owned(),
                tokens: tokens.cloned().collect(),
                instances: self.instances(host, service),
            })
        })
    }

    fn instances(&self, host: &str, service: &str) -> Vec<(NodeName, InstanceId)> {
        // No node has a name that is not valid.
        let Some(node) = NodeName::parse(host).ok().filter(|_| self.is_local) else {
            return Vec::new();
        };
        self.registry
            .instances_on(&node)
            .filter(|instance| instance.service.as_str().eq_ignore_ascii_case(service))
            .map(|instance| (node.clone(), instance.id.clone()))
            .collect()
    }

    fn is_serving(&self, former: &LeftBehind) -> bool {
        former.instances.iter().any(|(node, id)| {
            let of_node = self.registry.checks_of(node, &InstanceId::none());
            let mut checks = of_node.chain(self.registry.checks_of(node, id));
            checks.all(|check| check.status != CheckStatus::Critical)
        })
    }
}

impl LeftBehind {
    /// Removes its instances. Its tokens must be deleted already, or they would register again.
    pub(super) async fn deregister(self, call: &Call<'_>) -> Result<(), Failure> {
        if !self.tokens.is_empty() {
            warn!(
                service = self.service,
                host = self.host,
                "a service has moved before its former host stopped it; revoked its token there"
            );
        }

        for (node, id) in self.instances {
            let removal = Command::DeregisterInstance {
                node,
                id,
                prune: Prune::EmptyNode,
                missing: Missing::Ignore,
            };
            call.propose_recorded(removal).await?;
        }
        Ok(())
    }
}

fn has_started(installed: &Installed) -> bool {
    matches!(installed.unit, Some((_, Stage::Started)))
}
