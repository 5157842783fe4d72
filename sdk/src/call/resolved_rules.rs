//! Rules with a watch and a balancer for each of their targets.
//!
//! Built off the request path whenever rules change, and replaced as a whole. `route` decides what the rules say; this
//! decides whether a target has a healthy endpoint, on which its failover depends. Built by `rules_watch`, used by
//! `plan`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::balance::{Balancer, BalancerSettings, EndpointFilter, Policy};
use crate::catalog::Snapshot;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::route::{Algorithm, Chosen, Rules, Target};
use crate::watch::Watch;

/// Watches a service by name.
pub type WatchService = dyn Fn(&str) -> Result<Watch, Error> + Send + Sync;

/// The rules of a service with a balancer for each target.
pub struct ResolvedRules {
    pub(crate) rules: Rules,
    // In the order of the rules' targets.
    targets: Vec<ResolvedTarget>,
    turn: AtomicU64,
}

/// A place that the calls to a service may go to.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TargetView {
    /// The service.
    pub service: Arc<str>,
    /// The name of the resolver's subset, if there is one.
    pub subset: Option<String>,
    /// Picks among the endpoints of the target.
    pub balancer: Balancer,
    /// Whether calls go there now. False for an unused failover target, and for a target whose failover is in use.
    pub is_active: bool,
}

impl TargetView {
    /// Returns whether an endpoint of the service is in the subset, and passes the application's filter.
    #[must_use]
    pub fn contains(&self, endpoint: &Endpoint) -> bool {
        is_selected(&self.balancer, endpoint)
    }
}

fn is_selected(balancer: &Balancer, endpoint: &Endpoint) -> bool {
    balancer.settings().only.as_ref().is_none_or(|filter| filter.meets(endpoint))
}

struct ResolvedTarget {
    balancer: Balancer,
    // Updates the balancer.
    watch: Watch,
    // The generation of a snapshot without ejected endpoints, times two, plus whether it had a healthy endpoint.
    healthy: AtomicU64,
}

impl std::fmt::Debug for ResolvedRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResolvedRules").field("rules", &self.rules).finish_non_exhaustive()
    }
}

impl ResolvedRules {
    /// Watches the services of all targets. `settings` are the application's for the service.
    ///
    /// # Errors
    /// When `watch` fails.
    pub fn build(rules: Rules, settings: &BalancerSettings, watch: &WatchService) -> Result<Self, Error> {
        let targets = rules.targets().iter().enumerate().map(|(place, target)| {
            let watch = watch(&target.service)?;
            let balancer = watch.balancer(target_settings(target, rules.ring_size(place), settings));
            Ok(ResolvedTarget { balancer, watch, healthy: AtomicU64::new(u64::MAX) })
        });
        let targets = targets.collect::<Result<_, Error>>()?;
        Ok(Self { rules, targets, turn: AtomicU64::new(fastrand::u64(..)) })
    }

    /// Waits until every target has a snapshot, or until the timeout.
    pub(super) async fn ready(&self, timeout: Duration) {
        let all = async {
            for (target, rule) in self.targets.iter().zip(self.rules.targets()) {
                // The first calls must have time left for the failover of a target that the cache does not have.
                let timeout = if rule.failover.is_empty() { timeout } else { timeout / 2 };
                // An error means a timeout or a shutdown.
                let _ = target.watch.clone().ready(0, timeout).await;
            }
        };
        let _ = tokio::time::timeout(timeout, all).await;
    }

    /// Returns the number of a call, which divides calls among the shares of a split.
    pub(crate) fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Relaxed)
    }

    /// Returns the target of a call: the chosen one, or the first healthy one of its failover while the chosen one has
    /// no healthy endpoint.
    pub(crate) fn healthy_target(&self, chosen: &Chosen<'_>) -> (&Target, &Balancer) {
        let target = self.serving_target(chosen.target);
        (&self.rules.targets()[target], self.balancer(target))
    }

    /// Returns the position of the target that gets the calls of a target: itself, or one of its failover.
    #[must_use]
    pub fn serving_target(&self, target: usize) -> usize {
        let targets = self.rules.targets();
        let is_healthy = |target: usize| self.targets[target].is_healthy();
        let failover = &targets[target].failover;
        match failover.is_empty() || is_healthy(target) {
            true => target,
            false => failover.iter().copied().find(|target| is_healthy(*target)).unwrap_or(target),
        }
    }

    /// Describes all targets.
    pub(super) fn views(&self) -> Vec<TargetView> {
        let active: Vec<usize> = self.rules.chosen_targets().map(|target| self.serving_target(target)).collect();
        let views = self.rules.targets().iter().enumerate().map(|(position, target)| TargetView {
            service: Arc::clone(&target.service),
            subset: target.subset.as_ref().map(|subset| subset.name().to_owned()),
            balancer: self.balancer(position).clone(),
            is_active: active.contains(&position),
        });
        views.collect()
    }

    /// Returns the rules.
    #[must_use]
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the balancer of a target.
    #[must_use]
    pub fn balancer(&self, target: usize) -> &Balancer {
        &self.targets[target].balancer
    }
}

impl ResolvedTarget {
    fn is_healthy(&self) -> bool {
        let snapshot = self.balancer.snapshot();
        if snapshot.ejections().any() {
            return has_healthy_endpoint(&snapshot, &self.balancer);
        }
        let known = self.healthy.load(Relaxed);
        if known >> 1 == snapshot.generation() {
            return known & 1 == 1;
        }
        let healthy = has_healthy_endpoint(&snapshot, &self.balancer);
        self.healthy.store(snapshot.generation() << 1 | u64::from(healthy), Relaxed);
        healthy
    }
}

/// Returns whether a target has an endpoint that may be called and is not ejected.
fn has_healthy_endpoint(snapshot: &Snapshot, balancer: &Balancer) -> bool {
    let now = snapshot.ejections().clock().coarse();
    snapshot.eligible().any(|(_, member)| !member.stats().is_ejected(now) && is_selected(balancer, member.endpoint()))
}

fn target_settings(target: &Target, ring_size: (u32, u32), settings: &BalancerSettings) -> BalancerSettings {
    let mut settings = settings.clone();
    if let Some(algorithm) = target.algorithm {
        settings.policy = match algorithm {
            Algorithm::Random => Policy::WeightedRandom,
            Algorithm::RoundRobin => Policy::SmoothWeighted,
            Algorithm::LeastRequest => Policy::LEAST_REQUEST,
            Algorithm::RingHash => Policy::EnvoyRing { points_min: ring_size.0, points_max: ring_size.1 },
            Algorithm::Maglev => Policy::Maglev,
        };
    }
    if let Some(subset) = &target.subset {
        let part = subset.clone();
        settings.only = Some(match settings.only {
            None => EndpointFilter::new(subset.definition(), move |endpoint| part.holds(endpoint)),
            Some(own) => {
                let name = format!("{} and {}", own.name(), subset.definition());
                EndpointFilter::new(&name, move |endpoint| own.meets(endpoint) && part.holds(endpoint))
            }
        });
    }
    settings
}
