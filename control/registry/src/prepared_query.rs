//! Evaluates prepared queries: which instances match, and in which order. Pure.
//!
//! The callers, the HTTP API and DNS, apply access control and the limit on results.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use callboard_proto::api::query::{NEAR_AGENT, NEAR_IP};
use callboard_proto::prepared::QueryService;
use callboard_proto::text::Meta;
use callboard_proto::{CheckStatus, Instance, InstanceId, Node, NodeName, ServiceName};

use crate::Registry;
use crate::row::InstanceRow;

/// An instance that matches a query.
#[derive(Debug, Clone)]
pub struct Fit<'a> {
    /// Its node.
    pub node: &'a Arc<Node>,
    /// The instance.
    pub instance: &'a Arc<InstanceRow>,
    /// Its weight, which depends on its health.
    pub weight: u16,
}

/// The matching instances, ordered by node and id.
#[must_use]
pub fn matching_instances<'a>(registry: &'a Registry, wanted: &QueryService) -> Vec<Fit<'a>> {
    let Ok(name) = ServiceName::parse(&wanted.service) else {
        return Vec::new();
    };
    let rows: Vec<(&Arc<Node>, &Arc<InstanceRow>)> = if wanted.connect {
        registry.mesh_service(&name).collect()
    } else {
        registry.service(&name).collect()
    };
    rows.into_iter()
        .filter(|(node, instance)| {
            has_pairs(&node.meta, &wanted.node_meta)
                && has_pairs(&instance.meta, &wanted.service_meta)
                && has_tags(instance, &wanted.tags)
        })
        .filter_map(|(node, instance)| {
            let weight = weight(registry, node, instance, wanted)?;
            Some(Fit {
                node,
                instance,
                weight,
            })
        })
        .collect()
}

/// The datacenters that a query without local matches tries, in order. `known` lists the others,
/// the nearest first.
#[must_use]
pub fn failover_order(wanted: &QueryService, known: &[String]) -> Vec<String> {
    let failover = &wanted.failover;
    let nearest = known
        .iter()
        .take(usize::try_from(failover.nearest_n).unwrap_or_default());
    let named = failover
        .datacenters
        .iter()
        .chain(failover.targets.iter().map(|target| &target.datacenter));
    let mut order = Vec::new();
    for name in nearest.chain(named).map(|name| name.to_ascii_lowercase()) {
        if known.contains(&name) && !order.contains(&name) {
            order.push(name);
        }
    }
    order
}

/// Whether a query may try other datacenters.
#[must_use]
pub fn has_failover(QueryService { failover, .. }: &QueryService) -> bool {
    failover.nearest_n > 0 || !failover.datacenters.is_empty() || !failover.targets.is_empty()
}

/// The origin of a query.
#[derive(Debug, Clone, Copy)]
pub struct Asker<'a> {
    /// The node of the agent that received the query.
    pub agent: Option<&'a NodeName>,
    /// The client's address.
    pub address: Option<IpAddr>,
}

impl Asker<'_> {
    /// The node that distances are measured from; `None` if the query wants no order by distance or
    /// the node is unknown.
    #[must_use]
    pub fn near(&self, registry: &Registry, wanted: &str) -> Option<NodeName> {
        match wanted {
            "" => None,
            NEAR_AGENT => self.agent.cloned(),
            NEAR_IP => {
                let address = self.address?.to_canonical();
                let node = registry
                    .nodes()
                    .find(|node| node.address.parse() == Ok(address))?;
                Some(node.name.clone())
            }
            name => registry
                .node(&NodeName::parse(name).ok()?)
                .map(|node| node.name.clone()),
        }
    }
}

/// Sorts rows by distance from a node. Rows on the node itself come first even if its coordinates
/// are unknown; rows at equal distance keep their order.
pub fn sort_near<T>(
    registry: &Registry,
    from: &NodeName,
    rows: &mut [T],
    node: impl Fn(&T) -> &NodeName,
) {
    let own = from.folded();
    rows.sort_by_cached_key(|row| node(row).folded() != own);
    registry.sort_near(from, rows, node);
}

fn has_pairs(meta: &Meta, wanted: &BTreeMap<String, String>) -> bool {
    wanted
        .iter()
        .all(|(key, value)| meta.get(key).is_some_and(|found| **found == **value))
}

/// Whether an instance has every wanted tag, and none of those that begin with `!`.
fn has_tags(instance: &Instance, wanted: &[String]) -> bool {
    let has = |wanted: &str| {
        instance
            .tags
            .iter()
            .any(|tag| tag.eq_ignore_ascii_case(wanted))
    };
    wanted.iter().all(|tag| match tag.strip_prefix('!') {
        Some(tag) => !has(tag),
        None => has(tag),
    })
}

fn weight(
    registry: &Registry,
    node: &Node,
    instance: &Instance,
    wanted: &QueryService,
) -> Option<u16> {
    let of_node = registry.checks_of(&node.name, &InstanceId::none());
    let of_instance = registry.checks_of(&node.name, &instance.id);
    let counts = |id: &str| !wanted.ignore_check_ids.iter().any(|ignored| ignored == id);
    let checks = of_node
        .chain(of_instance)
        .filter(|check| counts(check.id.as_str()));
    match checks
        .map(|check| check.status)
        .max()
        .unwrap_or(CheckStatus::Passing)
    {
        CheckStatus::Passing => Some(instance.weights.passing),
        CheckStatus::Warning if wanted.only_passing => None,
        CheckStatus::Warning => Some(instance.weights.warning),
        CheckStatus::Critical => None,
    }
}
