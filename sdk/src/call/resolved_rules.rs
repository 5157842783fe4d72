//! Rules with a watch and a balancer for each of their targets.
//!
//! Built off the request path whenever rules change, and replaced as a whole. `route` decides what
//! the rules say; this measures the capacity of each target, on which its failover depends. Built
//! by `rules_watch`, used by `plan`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use callboard_proto::spill::{self, Capacity, Spill};
use parking_lot::Mutex;

use super::target_weight::TargetWeight;
use crate::balance::{Balancer, BalancerSettings, EndpointFilter, Policy, hash};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::route::{Action, Algorithm, CallView, Chosen, Rules, Subset, Target};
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
    /// The service; in another datacenter `NAME.service.DATACENTER.consul`.
    pub service: Arc<str>,
    /// The name of the resolver's subset, if there is one.
    pub subset: Option<String>,
    /// Picks among the endpoints of the target.
    pub balancer: Balancer,
    /// Whether calls go there now. False for an unused failover target, and for a target whose
    /// failover gets all calls.
    pub is_active: bool,
}

impl TargetView {
    /// Returns whether an endpoint of the service is in the subset, and passes the application's
    /// filter.
    #[must_use]
    pub fn contains(&self, endpoint: &Endpoint) -> bool {
        is_selected(&self.balancer, endpoint)
    }
}

fn is_selected(balancer: &Balancer, endpoint: &Endpoint) -> bool {
    balancer
        .settings()
        .only
        .as_ref()
        .is_none_or(|filter| filter.meets(endpoint))
}

struct ResolvedTarget {
    balancer: Balancer,
    // Updates the balancer.
    watch: Watch,
    // The application's filter and the subset: the endpoints that count, whatever their health.
    only: Option<EndpointFilter>,
    subset: Option<Subset>,
    // The generation of a snapshot without ejected endpoints, and its capacity.
    measured: Mutex<(u64, Capacity)>,
    // While it does not get all its calls: its last share, and the time of that in milliseconds.
    reduced: Mutex<Option<(f64, u64)>>,
    judged: TargetWeight,
}

impl std::fmt::Debug for ResolvedRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ResolvedRules")
            .field("rules", &self.rules)
            .finish_non_exhaustive()
    }
}

impl ResolvedRules {
    /// Watches the services of all targets. `settings` are the application's for the service.
    ///
    /// # Errors
    /// When `watch` fails.
    pub fn build(
        rules: Rules,
        settings: &BalancerSettings,
        watch: &WatchService,
    ) -> Result<Self, Error> {
        let targets = rules.targets().iter().enumerate().map(|(place, target)| {
            let watch = watch(&target.service)?;
            let balancer =
                watch.balancer(target_settings(target, rules.ring_size(place), settings));
            Ok(ResolvedTarget {
                balancer,
                watch,
                only: settings.only.clone(),
                subset: target.subset.clone(),
                measured: Mutex::default(),
                reduced: Mutex::default(),
                judged: TargetWeight::default(),
            })
        });
        let targets = targets.collect::<Result<_, Error>>()?;
        Ok(Self {
            rules,
            targets,
            turn: AtomicU64::new(fastrand::u64(..)),
        })
    }

    /// Waits until every target has a snapshot, or until the timeout.
    pub(super) async fn ready(&self, timeout: Duration) {
        let all = async {
            for (target, rule) in self.targets.iter().zip(self.rules.targets()) {
                // A datacenter that is away must not delay calls that do not need it.
                if rule.datacenter().is_some()
                    && self
                        .rules
                        .chosen_targets()
                        .all(|chosen| self.is_served(chosen))
                {
                    continue;
                }
                // The first calls must have time left for the failover of a target that the cache
                // does not have.
                let timeout = if rule.failover.is_empty() {
                    timeout
                } else {
                    timeout / 2
                };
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

    /// Continues the slow return of calls that earlier rules have begun.
    pub(super) fn resume(&self, earlier: &Self) {
        for (target, rule) in self.targets.iter().zip(self.rules.targets()) {
            let subset = rule.subset.as_ref().map(Subset::name);
            let is_same = |old: &Target| {
                old.service == rule.service && old.subset.as_ref().map(Subset::name) == subset
            };
            if let Some(old) = earlier.rules.targets().iter().position(is_same) {
                *target.reduced.lock() = *earlier.targets[old].reduced.lock();
                let now = target.balancer.snapshot().ejections().clock().coarse();
                target
                    .judged
                    .weight
                    .lower(earlier.targets[old].judged.weight.at(now), now);
            }
        }
    }

    /// As [`Rules::choose`], but a subset without a usable endpoint leaves its share of a split to
    /// the others.
    #[must_use]
    pub fn choose(&self, call: &CallView<'_>, hash: Option<u64>, turn: u64) -> Chosen<'_> {
        self.rules
            .choose_among(call, hash, turn, |target| self.is_served(target))
    }

    /// Returns the position of each target of a route with the share that [`Self::choose`] gives
    /// it.
    #[must_use]
    pub fn split(&self, action: &Action) -> Vec<(usize, f64)> {
        let written: Vec<(usize, f64)> = action.shares().collect();
        let stands_in = |other, target| self.rules.may_stand_in(other, target);
        spill::without_unserved(&written, |target| self.is_served(target), stands_in)
    }

    /// Returns the position of the target of a call: the chosen one, or one of its failover.
    pub(crate) fn healthy_target(&self, chosen: &Chosen<'_>) -> usize {
        match self.keeps_all(chosen.target) {
            true => chosen.target,
            false => Self::pick(
                &self.shares(chosen.target, &[]),
                chosen.hash.unwrap_or_else(|| fastrand::u64(..)),
            ),
        }
    }

    /// Returns the usable targets that may take a call, in the order of preference.
    pub(super) fn alternatives(&self, chosen: &Chosen<'_>) -> impl Iterator<Item = usize> {
        let subsets = chosen.action.shares().map(|(other, _)| other);
        let subsets = subsets.filter(|other| self.rules.may_stand_in(*other, chosen.target));
        self.with_failover(chosen.target)
            .chain(subsets)
            .filter(|target| self.is_usable(*target))
    }

    /// Returns the share that a target keeps because its calls fail, and the failover target that
    /// gets the rest.
    fn judge(&self, target: usize) -> Option<(f32, usize)> {
        let failover = self
            .with_failover(target)
            .skip(1)
            .filter(|other| self.is_usable(*other));
        self.targets[target].judged.judge(
            self.balancer(target),
            failover.map(|other| (other, self.balancer(other))),
        )
    }

    /// Returns the target among [`Self::shares`] that gets the calls with a hash.
    #[must_use]
    pub fn pick(shares: &[(usize, f64)], hash: u64) -> usize {
        // Mixed, so that the choice is independent of those of the split and the endpoint.
        let mut point = hash::mix(!hash) as f64 / u64::MAX as f64;
        let found = shares.iter().find(|(_, share)| {
            point -= share;
            point < 0.0
        });
        found.or(shares.last()).map_or(0, |(target, _)| *target)
    }

    /// Returns the position of the first target that gets calls of a target: itself, or one of its
    /// failover.
    #[must_use]
    pub fn serving_target(&self, target: usize) -> usize {
        self.shares(target, &[])
            .first()
            .map_or(target, |(serving, _)| *serving)
    }

    /// Returns the positions of the targets that get calls of a target, with their shares.
    /// `cut_off` names services whose link is down, for watches that cannot know it.
    #[must_use]
    pub fn shares(&self, target: usize, cut_off: &[String]) -> Vec<(usize, f64)> {
        let spill = &self.rules.spills[target];
        let own = &self.targets[target];
        let capacities = self.with_failover(target).map(|other| {
            let mut capacity = self.capacity(other, spill);
            capacity.is_cut_off |= cut_off
                .iter()
                .any(|name| **name == *self.rules.targets()[other].service);
            capacity
        });
        let capacities: Vec<Capacity> = capacities.collect();
        let snapshot = own.balancer.snapshot();
        let mut reduced = own.reduced.lock();
        let now = snapshot.ejections().clock().exact();
        let ceiling = reduced.map_or(1.0, |(share, at)| {
            spill.ceiling(share, Duration::from_millis(now.saturating_sub(at)))
        });
        let mut shares = spill.shares(&capacities, ceiling);
        // A target that is not known yet has not failed.
        *reduced = (shares[0] < 1.0 && snapshot.generation() > 0).then_some((shares[0], now));
        drop(reduced);
        if let Some((weight, better)) = self.judge(target) {
            let moved = shares[0] * f64::from(1.0 - weight);
            shares[0] -= moved;
            shares[self
                .with_failover(target)
                .position(|other| other == better)
                .unwrap_or(0)] += moved;
        }
        self.with_failover(target)
            .zip(shares)
            .filter(|(_, share)| *share > 0.0)
            .collect()
    }

    fn with_failover(&self, target: usize) -> impl Iterator<Item = usize> {
        std::iter::once(target).chain(self.rules.targets()[target].failover.iter().copied())
    }

    fn capacity(&self, target: usize, spill: &Spill) -> Capacity {
        let mut capacity = self.targets[target].capacity(spill);
        capacity.is_cut_off = self.rules.targets()[target].datacenter().is_some()
            && self.targets[target].watch.is_cut_off();
        capacity
    }

    fn has_room_for_all(&self, target: usize, spill: &Spill) -> bool {
        let capacity = self.capacity(target, spill);
        !capacity.is_cut_off && spill.room(&capacity) >= 1.0
    }

    /// Returns whether a target or one of its failover has a usable endpoint.
    fn is_served(&self, target: usize) -> bool {
        self.with_failover(target)
            .any(|other| self.is_usable(other))
    }

    fn is_usable(&self, target: usize) -> bool {
        self.has_room_for_all(target, &Spill::default())
    }

    /// Recognizes the usual case without allocating.
    fn keeps_all(&self, target: usize) -> bool {
        self.rules.targets()[target].failover.is_empty()
            || (self.has_room_for_all(target, &self.rules.spills[target])
                && self.targets[target].reduced.lock().is_none()
                && self.judge(target).is_none())
    }

    /// Visits the positions of the targets that get calls.
    pub(super) fn visit_active(&self, mut visit: impl FnMut(usize)) {
        for target in self.rules.chosen_targets() {
            match self.keeps_all(target) {
                true => visit(target),
                false => self
                    .shares(target, &[])
                    .into_iter()
                    .for_each(|(serving, _)| visit(serving)),
            }
        }
    }

    /// Describes all targets.
    pub(super) fn views(&self) -> Vec<TargetView> {
        let mut active = Vec::new();
        self.visit_active(|target| active.push(target));
        let views = self
            .rules
            .targets()
            .iter()
            .enumerate()
            .map(|(position, target)| TargetView {
                service: Arc::clone(&target.service),
                subset: target
                    .subset
                    .as_ref()
                    .map(|subset| subset.name().to_owned()),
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
    fn capacity(&self, spill: &Spill) -> Capacity {
        let snapshot = self.balancer.snapshot();
        let has_ejected = snapshot.ejections().any_avoided();
        let (generation, known) = *self.measured.lock();
        if !has_ejected && generation == snapshot.generation() {
            return known;
        }
        let mut capacity = Capacity::default();
        let now = snapshot.ejections().clock().coarse();
        for member in snapshot
            .members()
            .iter()
            .filter(|member| self.counts(member.endpoint()))
        {
            let endpoint = member.endpoint();
            let is_usable =
                !member.stats().is_avoided(now) && is_selected(&self.balancer, endpoint);
            capacity.add(
                if is_usable {
                    endpoint.weight_effective()
                } else {
                    0
                },
                endpoint.weight(),
            );
            // This runs for each call while endpoints are ejected, and without a threshold one
            // usable endpoint decides.
            if has_ejected && !spill.has_threshold() && spill.room(&capacity) > 0.0 {
                break;
            }
        }
        if !has_ejected {
            *self.measured.lock() = (snapshot.generation(), capacity);
        }
        capacity
    }

    fn counts(&self, endpoint: &Endpoint) -> bool {
        self.only
            .as_ref()
            .is_none_or(|filter| filter.meets(endpoint))
            && self
                .subset
                .as_ref()
                .is_none_or(|subset| subset.matches(endpoint))
    }
}

fn target_settings(
    target: &Target,
    ring_size: (u32, u32),
    settings: &BalancerSettings,
) -> BalancerSettings {
    let mut settings = settings.clone();
    if let Some(algorithm) = target.algorithm {
        settings.policy = match algorithm {
            Algorithm::Random => Policy::WeightedRandom,
            Algorithm::RoundRobin => Policy::SmoothWeighted,
            Algorithm::LeastRequest => Policy::LEAST_REQUEST,
            Algorithm::RingHash => Policy::EnvoyRing {
                points_min: ring_size.0,
                points_max: ring_size.1,
            },
            Algorithm::Maglev => Policy::Maglev,
        };
    }
    if let Some(subset) = &target.subset {
        let part = subset.clone();
        settings = settings.narrowed(EndpointFilter::new(subset.definition(), move |endpoint| {
            part.holds(endpoint)
        }));
    }
    settings
}
