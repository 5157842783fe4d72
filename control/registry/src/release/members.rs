//! Sorts the instances of a service into the versions of its release.

use std::sync::Arc;

use callboard_proto::api::catalog::{NodeService, NodeShown};
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, Instance, InstanceId, Node};

use crate::command::Release;
use crate::row::InstanceRow;
use crate::state::Registry;

/// The version that an instance belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The version that had the calls before the release.
    Old,
    /// The version that is released.
    New,
    /// A version that an earlier release has left without calls.
    Retired,
}

/// An instance of a service with a release, or a proxy of that service.
#[derive(Debug, Clone)]
pub struct ReleaseMember {
    /// Its node.
    pub node: Arc<Node>,
    /// Its row.
    pub instance: Arc<InstanceRow>,
    /// Its version. A proxy has that of its own tags and metadata.
    pub side: Side,
    /// Whether it is a proxy.
    pub is_proxy: bool,
    /// Whether it is in the default subset that the service had when the release began.
    pub is_in_scope: bool,
    /// Whether it could be called, if no release held it back.
    pub is_usable: bool,
}

impl Registry {
    /// Lists the instances and proxies of a service that is being released, each with the version
    /// that it belongs to: new, old or retired. The release's filters decide that, and an invalid
    /// filter matches nothing.
    #[must_use]
    pub fn release_members(&self, release: &Release) -> Vec<ReleaseMember> {
        // `scope` is the default subset that the service had when the release began.
        let [new, old, scope] = [&release.plan.selector(), &release.old, &release.scope]
            .map(|text| Filter::<ServiceEntry>::parse(text).unwrap_or_else(|_| Filter::none()));
        let service = release.service.folded();
        let is_proxy = |instance: &Instance| instance.service.folded() != service;
        // The mesh also lists native instances of the service, which must not count twice.
        let proxies = self
            .mesh_service(&service)
            .filter(|(_, instance)| is_proxy(instance));

        let mut members = Vec::new();
        for (node, instance) in self.service(&service).chain(proxies) {
            // Without its checks, because holding an instance back must not change its version.
            let entry = ServiceEntry {
                node: NodeShown::of(node, &Text::default()),
                service: NodeService::of(instance),
                checks: Vec::new(),
            };
            let side = if new.matches(&entry) {
                Side::New
            } else if old.matches(&entry) {
                Side::Old
            } else {
                // An earlier release has left it without calls.
                Side::Retired
            };
            members.push(ReleaseMember {
                node: node.clone(),
                instance: instance.clone(),
                side,
                is_proxy: is_proxy(instance),
                is_in_scope: scope.matches(&entry),
                is_usable: self.is_usable_unless_held(node, instance),
            });
        }
        members
    }

    fn is_usable_unless_held(&self, node: &Node, instance: &Instance) -> bool {
        let worst = self
            .checks_of(&node.name, &InstanceId::none())
            .chain(self.checks_of(&node.name, &instance.id))
            .filter(|check| !check.is_hold())
            .map(|check| check.status)
            .max();
        match worst {
            None | Some(CheckStatus::Passing) => instance.weights.passing > 0,
            Some(CheckStatus::Warning) => instance.weights.warning > 0,
            Some(CheckStatus::Critical) => false,
        }
    }
}
