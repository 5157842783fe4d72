//! The resources that a client should have, and the names that it requests, by resource type.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_cluster::watch::Subscription;

use crate::build::Resource;
use crate::feed::Feed;
use crate::ignored::IgnoredRulesGuard;
use crate::message::{
    Cluster, ClusterLoadAssignment, Listener, ResourceError, RouteConfiguration, TlsSecret,
    Typed as _, TypedExtension,
};

/// A type of resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Cluster,
    Endpoints,
    Listener,
    Routes,
    /// The certificate and the roots of a proxy.
    Secret,
    /// The filters that enforce intentions.
    Filter,
}

impl Kind {
    pub(crate) const ALL: [Kind; 6] = [
        Kind::Cluster,
        Kind::Endpoints,
        Kind::Listener,
        Kind::Routes,
        Kind::Secret,
        Kind::Filter,
    ];

    pub(crate) fn url(self) -> &'static str {
        match self {
            Kind::Cluster => Cluster::URL,
            Kind::Endpoints => ClusterLoadAssignment::URL,
            Kind::Listener => Listener::URL,
            Kind::Routes => RouteConfiguration::URL,
            Kind::Secret => TlsSecret::URL,
            Kind::Filter => TypedExtension::URL,
        }
    }

    /// Whether a response has all resources, so that a missing one does not exist.
    pub(crate) fn is_complete(self) -> bool {
        matches!(self, Kind::Cluster | Kind::Listener)
    }
}

/// Resources of one type by name.
pub(crate) type ByName = BTreeMap<String, Arc<Resource>>;

/// The resources that a client should have, by type.
#[derive(Default)]
pub(crate) struct Wanted(pub(super) [ByName; Kind::ALL.len()]);

impl Wanted {
    pub(crate) fn add(&mut self, kind: Kind, resource: Arc<Resource>) {
        self.0[kind as usize].insert(resource.name.clone(), resource);
    }

    pub(crate) fn add_all<'a>(
        &mut self,
        kind: Kind,
        resources: impl IntoIterator<Item = &'a Arc<Resource>>,
    ) {
        for resource in resources {
            self.add(kind, resource.clone());
        }
    }
}

/// The resources that a client should have in one state of the registry.
pub(crate) struct View {
    pub(crate) wanted: Wanted,
    /// The errors for names that get no resource.
    pub(crate) errors: Vec<ResourceError>,
    pub(crate) feeds: Vec<Arc<Feed>>,
    /// Wakes when the view may have changed.
    pub(crate) subscription: Subscription,
    /// Counts the settings of a proxy that do not take effect.
    pub(crate) ignored: Option<IgnoredRulesGuard>,
}

/// The names that a client asks for, by type.
pub(crate) trait Names {
    /// The names of one type.
    fn of(&self, kind: Kind) -> Box<dyn Iterator<Item = &str> + '_>;
    /// Whether the client brought endpoints from another registry than the one with this ID.
    fn has_foreign_endpoints(&self, registry: &str) -> bool;
}
