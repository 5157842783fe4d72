//! The instances of an upstream at one moment: those that its selection and the registry's rules
//! lead to.
//!
//! Status pages and metrics are based on them.

use std::collections::HashSet;
use std::sync::Arc;

use callboard::balance::Health;
use callboard::call::TargetView;
use callboard::internal::{BalancerExt as _, SnapshotExt as _};
use callboard::watch::{Member, Snapshot};
use serde::Serialize;

use crate::telemetry::metrics::InstanceView;

/// The targets of an upstream, each with its snapshot.
pub(crate) struct Targets {
    /// The active ones are first.
    all: Vec<(TargetView, Arc<Snapshot>)>,
    /// Whether the rules and the instances are known, from the registry or from the cache.
    pub(super) is_known: bool,
}

/// One target on the status pages.
#[derive(Serialize)]
pub(crate) struct TargetState {
    pub(crate) service: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subset: Option<String>,
    pub(crate) policy: &'static str,
    /// Whether it gets calls now.
    pub(crate) active: bool,
}

impl Targets {
    pub(super) fn new(has_rules: bool, mut views: Vec<TargetView>) -> Targets {
        views.sort_by_key(|view| !view.is_active);
        let snapshots: Vec<_> = views.iter().map(|view| view.balancer.snapshot()).collect();
        let all: Vec<_> = views.into_iter().zip(snapshots).collect();

        // Generation 0 is the empty snapshot before the first response of the registry.
        let mut active = all.iter().filter(|(view, _)| view.is_active);
        let is_known = has_rules && active.all(|(_, snapshot)| snapshot.generation() > 0);
        Targets { all, is_known }
    }

    /// Returns every selected instance once, with the first target that has it.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&TargetView, &Snapshot, &Arc<Member>)> {
        let mut seen = HashSet::new();
        let listed = self.all.iter().flat_map(|(view, snapshot)| {
            snapshot
                .members()
                .iter()
                .map(move |member| (view, &**snapshot, member))
        });

        listed
            .filter(|(view, _, member)| view.contains(member.endpoint()))
            // Two subsets of one service can have the same instance.
            .filter(move |&(view, _, member)| {
                seen.insert((&view.service, member.endpoint().identity()))
            })
    }

    /// Returns the instances of the targets that get calls now.
    pub(super) fn active(&self) -> impl Iterator<Item = &Arc<Member>> {
        self.members()
            .filter(|(view, ..)| view.is_active)
            .map(|(.., member)| member)
    }

    /// Returns the snapshot of each service once.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = &Snapshot> {
        let mut seen = HashSet::new();
        self.all
            .iter()
            .map(|(_, snapshot)| &**snapshot)
            .filter(move |&snapshot| seen.insert(snapshot.service()))
    }

    /// Says which instances access control hides, if it hides any.
    pub(crate) fn hidden(&self) -> Option<String> {
        let hidden = self.all.iter().find_map(|(view, _)| view.balancer.hidden());
        hidden.map(|error| error.to_string())
    }

    /// Names the port, tag, filter or subset that leaves a target that gets calls without a healthy
    /// instance.
    pub(super) fn exclusion(&self) -> Option<String> {
        let mut active = self.all.iter().filter(|(view, _)| view.is_active);
        active.find_map(|(view, snapshot)| view.balancer.exclusion(snapshot))
    }

    /// Returns the registry's index of the latest change.
    pub(crate) fn index(&self) -> u64 {
        self.snapshots()
            .map(Snapshot::index)
            .max()
            .unwrap_or_default()
    }

    /// Describes every target.
    pub(crate) fn states(&self) -> Vec<TargetState> {
        let states = self.all.iter().map(|(view, _)| TargetState {
            service: view.service.to_string(),
            subset: view.subset.clone(),
            policy: view.balancer.policy().name(),
            active: view.is_active,
        });
        states.collect()
    }

    /// Describes every instance.
    pub(crate) fn instances(&self) -> Vec<InstanceView> {
        let instances = self.members().map(|(view, snapshot, member)| {
            let now = snapshot.ejections().clock().coarse();
            let stats = member.stats();
            let endpoint = member.endpoint();
            InstanceView {
                service: view.service.to_string(),
                id: endpoint.id().to_owned(),
                node: endpoint.node().to_owned(),
                address: endpoint.authority().to_owned(),
                health: match endpoint.health() {
                    Health::Passing => "passing",
                    Health::Warning => "warning",
                    Health::Critical => "critical",
                },
                ejected: stats.is_ejected(now),
                failures_in_row: stats.failures_in_row(),
                in_flight: stats.in_flight(),
                requests: stats.calls(),
                failures: stats.failures(),
                unanswered: stats.unanswered(),
                latency_ms: f64::from(stats.latency().average()) / 1e3,
            }
        });
        instances.collect()
    }
}
