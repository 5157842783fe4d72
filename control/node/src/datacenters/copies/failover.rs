//! The failover of a prepared query to other datacenters.

use callboard_cluster::acl::Secret;
use callboard_proto::ServiceName;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::prepared::QueryService;
use callboard_registry::prepared_query::{Fit, failover_order, matching_instances};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;

use super::handle::{Copies, CopyView};

/// Where a query has ended.
pub struct Failover {
    /// How many datacenters were tried.
    pub tried: u64,
    /// The one with matching instances, or else the last one that could be read.
    pub view: Option<CopyView>,
}

impl CopyView {
    /// The instances that match a query, and that the reader may see.
    #[must_use]
    pub fn matching(&self, wanted: &QueryService) -> Vec<Fit<'_>> {
        let mut found = matching_instances(&self.registry, wanted);
        found.retain(|fit| {
            self.access
                .allows(Resource::Node, fit.node.name.as_str(), Level::Read)
                && self.access.allows(
                    Resource::Service,
                    fit.instance.service.as_str(),
                    Level::Read,
                )
        });
        found
    }
}

impl Copies {
    /// Finds the first datacenter in the failover order of a prepared query that has matching
    /// instances. One whose link is down, so that its instances are only the last known ones,
    /// counts only if no other has any.
    pub async fn fail_over(&self, wanted: &QueryService, token: &Secret) -> Failover {
        let mut last = Failover {
            tried: 0,
            view: None,
        };
        let mut stale = None;
        let Ok(service) = ServiceName::parse(&wanted.service) else {
            return last;
        };

        // All datacenters are read at once, and judged in the order of the query.
        let order = failover_order(wanted, &self.datacenters());
        let mut views: FuturesOrdered<_> = order
            .iter()
            .map(|datacenter| self.read(datacenter, &service, token))
            .collect();
        while let Some(view) = views.next().await {
            last.tried += 1;
            match view {
                None => {}
                Some(view) if view.matching(wanted).is_empty() => last.view = Some(view),
                Some(view) if view.is_live => {
                    return Failover {
                        view: Some(view),
                        ..last
                    };
                }
                Some(view) => stale = stale.or(Some(view)),
            }
        }
        Failover {
            view: stale.or(last.view),
            ..last
        }
    }
}
