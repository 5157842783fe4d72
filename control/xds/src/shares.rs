//! The shares of a chain's targets and of their failover targets, and the policy that follows from
//! them.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_proto::api::discovery_chain::{Chain, Node, Target};
use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceResolver};
use callboard_proto::spill::{self, Capacity, Spill};
use callboard_registry::Registry;
use tokio::time::Instant;

/// How often clients get new weights while calls return.
pub(crate) const STEP: Duration = Duration::from_secs(1);

/// How the calls are divided.
#[derive(Default)]
pub(crate) struct Shares {
    /// By target: itself and its failover targets with their shares, those that are cut off last.
    pub(crate) by_target: BTreeMap<String, Vec<(String, f64)>>,
    /// The targets to which calls are returning, and when their share was computed.
    pub(crate) returning: BTreeMap<String, Instant>,
}

impl Shares {
    /// Computes how each resolver of the chain divides its calls between its target and its
    /// failover targets. `self` holds the previous shares, from which a recovered target rises
    /// gradually.
    ///
    /// It also sets each resolver's balancing policy in `chain`. An xDS cluster has only one
    /// policy, so that of the datacenter with the largest share is taken.
    pub(crate) fn next(
        &self,
        registry: &Registry,
        chain: &mut Chain,
        capacities: &BTreeMap<String, Capacity>,
    ) -> Shares {
        let mut next = Shares::default();
        let now = Instant::now();
        for node in chain.nodes.values_mut() {
            // The target of a resolver comes first, and then its failover targets.
            let Some(end) = &node.resolver else { continue };
            let ids = std::iter::once(&end.target)
                .chain(end.failover.iter().flat_map(|failover| &failover.targets));
            let targets: Vec<&Target> = ids.filter_map(|id| chain.targets.get(id)).collect();
            let Some(preferred) = targets.first() else {
                continue;
            };

            let resolver = resolver(registry, &preferred.service);
            let leaves_datacenter = targets
                .iter()
                .any(|target| target.datacenter != preferred.datacenter);
            let spill = resolver
                .map(|resolver| Spill::of(resolver, leaves_datacenter))
                .unwrap_or_default();
            let capacity =
                |target: &Target| capacities.get(&target.id).copied().unwrap_or_default();
            let measured: Vec<Capacity> = targets.iter().copied().map(capacity).collect();

            // A target that has recovered gets its calls back gradually. While that holds it below
            // what it could take, it counts as returning.
            let shares = spill.shares(&measured, self.ceiling(&preferred.id, &spill, now));
            if shares[0] < spill.shares(&measured, 1.0)[0] {
                next.returning.insert(preferred.id.clone(), now);
            }

            // Targets in a datacenter whose link is down go last, because their instances may be
            // gone. Of targets with equal shares, the earlier one decides the policy.
            let mut shares: Vec<(&Target, f64)> = targets.iter().copied().zip(shares).collect();
            shares.sort_by_key(|(target, _)| capacity(target).is_cut_off);
            let largest = shares.iter().rev().max_by(|a, b| a.1.total_cmp(&b.1));
            let policy = resolver
                .zip(largest)
                .map(|(resolver, (target, _))| spill::policy(resolver, &target.datacenter));
            if let Some(policy) = policy.filter(|policy| !policy.is_empty()) {
                policy.clone_into(&mut node.load_balancer.get_or_insert_default().policy);
            }

            next.by_target.insert(
                preferred.id.clone(),
                shares
                    .into_iter()
                    .map(|(target, share)| (target.id.clone(), share))
                    .collect(),
            );
        }
        next
    }

    /// The largest share that a target may have now, given the one that it had before.
    fn ceiling(&self, target: &str, spill: &Spill, now: Instant) -> f64 {
        let shares = self.by_target.get(target);
        let Some((_, before)) =
            shares.and_then(|shares| shares.iter().find(|(id, _)| id == target))
        else {
            return 1.0;
        };
        let elapsed = self
            .returning
            .get(target)
            .map_or(Duration::ZERO, |then| now - *then);
        spill.ceiling(*before, elapsed)
    }

    /// Gives the share of a subset without a usable instance to the other subsets of its service.
    pub(crate) fn move_unserved_splits(
        &self,
        registry: &Registry,
        chain: &mut Chain,
        capacities: &BTreeMap<String, Capacity>,
    ) {
        // The target that each resolver of the chain leads to.
        let end = |(name, node): (&String, &Node)| {
            Some((
                name.clone(),
                chain.targets.get(&node.resolver.as_ref()?.target)?,
            ))
        };
        let ends: BTreeMap<String, &Target> = chain.nodes.iter().filter_map(end).collect();

        // A target is served if it or one of its failover targets has room for calls.
        let is_usable = |id: &String| {
            capacities
                .get(id)
                .is_some_and(|capacity| Spill::default().room(capacity) > 0.0)
        };
        let is_served = |target: &Target| {
            self.by_target
                .get(&target.id)
                .into_iter()
                .flatten()
                .any(|(id, _)| is_usable(id))
        };
        let may_stand_in = |other: &Target, target: &Target| {
            (&other.service, &other.datacenter) == (&target.service, &target.datacenter)
                && !resolver(registry, &target.service).is_some_and(spill::has_strict_subsets)
        };

        // A splitter with a branch that does not end at a resolver stays as it is.
        for node in chain.nodes.values_mut() {
            let parts = node
                .splits
                .iter()
                .map(|split| Some((*ends.get(&split.next_node)?, split.weight)));
            let parts: Vec<_> = parts.collect::<Option<_>>().unwrap_or_default();
            for (split, (_, share)) in
                node.splits
                    .iter_mut()
                    .zip(spill::without_unserved(&parts, is_served, may_stand_in))
            {
                split.weight = share;
            }
        }
    }
}

fn resolver<'a>(registry: &'a Registry, service: &str) -> Option<&'a ServiceResolver> {
    match &*registry.config(EntryKind::ServiceResolver, service)?.entry {
        ConfigEntry::Resolver(resolver) => Some(resolver),
        _ => None,
    }
}
