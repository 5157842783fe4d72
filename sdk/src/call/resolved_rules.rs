//! Rules with a watch and a balancer for each of their targets.
//!
//! Built off the request path whenever rules change, and replaced as a whole. `route` decides what
//! the rules say; this measures the capacity of each target, on which its failover depends. Built
//! by `rules_watch`, used by `plan`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use callboard_proto::config_entry::Algorithm;
use callboard_proto::spill::{self, Capacity, Spill};
use parking_lot::Mutex;

use crate::balance::{
    Balancer, BalancerSettings, Diversion, EndpointFilter, GroupWeight, Policy, bad_rate, hash,
};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::route::{Action, CallView, Chosen, Rules, Subset, Target, Visitor};
use crate::watch::Watch;

/// Watches a service by name.
pub type WatchService = dyn Fn(&str) -> Result<Watch, Error> + Send + Sync;

/// The rules of a service with a balancer for each target.
pub struct ResolvedRules {
    pub(crate) rules: Rules,
    /// In the order of the rules' targets. Elsewhere a target is named by its position here.
    targets: Vec<ResolvedTarget>,
    /// Counts calls, to divide them among the shares of a split.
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
    /// Updates the balancer.
    watch: Watch,
    /// The application's filter. With the subset, it decides which endpoints belong to the target,
    /// whatever their health.
    filter: Option<EndpointFilter>,
    subset: Option<Subset>,
    measured: Mutex<MeasuredCapacity>,
    /// Set while the target lacks the capacity for all its calls, and while they slowly return.
    reduced: Mutex<Option<ReducedShare>>,
    /// Lowered while the target's calls fail.
    weight: GroupWeight,
}

/// The capacity of a target in one snapshot, while none of its endpoints is ejected.
#[derive(Clone, Copy, Default)]
struct MeasuredCapacity {
    generation: u64,
    capacity: Capacity,
}

/// The share of its calls that a target got last.
#[derive(Clone, Copy)]
struct ReducedShare {
    share: f64,
    at_ms: u64,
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
        let mut targets = Vec::new();
        for target in rules.targets() {
            let watch = watch(&target.service)?;
            let balancer_settings = target_settings(target, settings);
            targets.push(ResolvedTarget {
                balancer: watch.balancer(balancer_settings),
                watch,
                filter: settings.only.clone(),
                subset: target.subset.clone(),
                measured: Mutex::default(),
                reduced: Mutex::default(),
                weight: GroupWeight::default(),
            });
        }

        Ok(Self {
            rules,
            targets,
            // Otherwise the first calls of all clients would go to the same share of a split.
            turn: AtomicU64::new(fastrand::u64(..)),
        })
    }

    /// Waits until every target has a snapshot, or until the timeout.
    pub(super) async fn ready(&self, timeout: Duration) {
        // After the timeout, the rules apply with the snapshots that have arrived.
        _ = tokio::time::timeout(timeout, self.each_target_ready(timeout)).await;
    }

    async fn each_target_ready(&self, timeout: Duration) {
        for (target, rule) in self.targets.iter().zip(self.rules.targets()) {
            // A datacenter that is away must not delay calls that do not need it.
            let is_remote = rule.datacenter().is_some();
            if is_remote
                && self
                    .rules
                    .chosen_targets()
                    .all(|chosen| self.is_served(chosen))
            {
                continue;
            }

            // If this target does not get its snapshot, its failover needs time for theirs.
            let timeout = if rule.failover.is_empty() {
                timeout
            } else {
                timeout / 2
            };
            // An error means a timeout or a shutdown, and the next target is waited for anyway.
            _ = target.watch.clone().ready(0, timeout).await;
        }
    }

    /// Returns the number of a call, which divides calls among the shares of a split.
    pub(crate) fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Relaxed)
    }

    /// Takes over the reduced shares of the targets that earlier rules had too. Otherwise any
    /// change of the rules would return all calls at once to a target that is still recovering.
    pub(super) fn resume(&self, earlier: &Self) {
        if let (Some(versions), Some(earlier)) = (&self.rules.versions, &earlier.rules.versions) {
            versions.resume(earlier);
        }

        for (target, rule) in self.targets.iter().zip(self.rules.targets()) {
            let mut earlier_rules = earlier.rules.targets().iter();
            let Some(position) = earlier_rules.position(|other| is_same_target(other, rule)) else {
                continue;
            };
            let earlier_target = &earlier.targets[position];

            *target.reduced.lock() = *earlier_target.reduced.lock();
            let now_ms = target.balancer.snapshot().ejections().clock().coarse();
            target.weight.resume(&earlier_target.weight, now_ms);
        }
    }

    /// As [`Rules::choose`], but a subset without a usable endpoint leaves its share of a split to
    /// the others.
    #[must_use]
    pub fn choose(&self, call: &CallView<'_>, hash: Option<u64>, turn: u64) -> Chosen<'_> {
        self.choose_for(call, hash, None, turn)
    }

    /// As [`Self::choose`], for a call that may be that of a visitor of an edge.
    pub(super) fn choose_for(
        &self,
        call: &CallView<'_>,
        hash: Option<u64>,
        visitor: Option<Visitor>,
        turn: u64,
    ) -> Chosen<'_> {
        self.rules
            .choose_among(call, hash, visitor, turn, |target| self.is_served(target))
    }

    /// Returns the position of each target of a route with the share that [`Self::choose`] gives
    /// it.
    #[must_use]
    pub fn split(&self, action: &Action) -> Vec<(usize, f64)> {
        let configured: Vec<(usize, f64)> = action.shares().collect();
        spill::without_unserved(
            &configured,
            |target| self.is_served(target),
            |other, target| self.rules.may_stand_in(other, target),
        )
    }

    /// Returns the position of the target of a call: the chosen one, or one of its failover.
    pub(crate) fn healthy_target(&self, chosen: &Chosen<'_>) -> usize {
        if self.keeps_all(chosen.target) {
            return chosen.target;
        }

        let shares = self.shares(chosen.target, &[]);
        Self::pick(&shares, chosen.hash.unwrap_or_else(|| fastrand::u64(..)))
    }

    /// Returns the usable targets that may take a call, in the order of preference: the chosen one,
    /// its failover targets, and the other subsets of its split.
    pub(super) fn alternatives(&self, chosen: &Chosen<'_>) -> impl Iterator<Item = usize> {
        let subsets = chosen
            .action
            .shares()
            .map(|(other, _share)| other)
            .filter(|other| self.rules.may_stand_in(*other, chosen.target));

        self.with_failover(chosen.target)
            .chain(subsets)
            .filter(|target| self.is_usable(*target))
    }

    /// Returns where calls are diverted because those to a target fail; none if they are not.
    fn diversion(&self, target: usize) -> Option<Diversion> {
        let failover = self
            .with_failover(target)
            .skip(1)
            .filter(|other| self.is_usable(*other))
            .map(|other| {
                let balancer = self.balancer(other);
                (other, bad_rate(balancer.usable(&balancer.snapshot())))
            });

        let ResolvedTarget {
            balancer, weight, ..
        } = &self.targets[target];
        let snapshot = balancer.snapshot();
        weight.judge(snapshot.ejections(), balancer.usable(&snapshot), failover)
    }

    /// Returns the target among [`Self::shares`] that gets the calls with a hash.
    #[must_use]
    pub fn pick(shares: &[(usize, f64)], hash: u64) -> usize {
        // A point between 0 and 1. The hash is mixed again, so that this choice is independent of
        // those of the split and the endpoint.
        let mut point = hash::mix(!hash) as f64 / u64::MAX as f64;

        for (target, share) in shares {
            point -= share;
            if point < 0.0 {
                return *target;
            }
        }

        // Because of rounding, the shares may add up to a little less than 1.
        shares.last().map_or(0, |(target, _)| *target)
    }

    /// Returns the positions of the targets that get calls of a target, with their shares.
    /// `cut_off` names services whose link is down, for watches that cannot know it.
    #[must_use]
    pub fn shares(&self, target: usize, cut_off: &[String]) -> Vec<(usize, f64)> {
        let spill = &self.rules.targets()[target].spill;

        // In both lists, the target itself comes first and its failover targets follow.
        let mut capacities = Vec::new();
        for position in self.with_failover(target) {
            let service = &*self.rules.targets()[position].service;
            let mut capacity = self.capacity(position, spill);
            capacity.is_cut_off |= cut_off.iter().any(|name| name == service);
            capacities.push(capacity);
        }
        let mut shares = self.targets[target].shares_by_capacity(spill, &capacities);

        // A target may have all its endpoints and still fail its calls.
        if let Some(diversion) = self.diversion(target) {
            let diverted = shares[0] * f64::from(1.0 - diversion.kept_share);
            let receiver = self
                .with_failover(target)
                .position(|other| other == diversion.failover);
            shares[0] -= diverted;
            shares[receiver.unwrap_or(0)] += diverted;
        }

        self.with_failover(target)
            .zip(shares)
            .filter(|(_, share)| *share > 0.0)
            .collect()
    }

    /// Returns a target, followed by its failover targets.
    fn with_failover(&self, target: usize) -> impl Iterator<Item = usize> {
        std::iter::once(target).chain(self.rules.targets()[target].failover.iter().copied())
    }

    fn capacity(&self, target: usize, spill: &Spill) -> Capacity {
        let is_remote = self.rules.targets()[target].datacenter().is_some();
        let mut capacity = self.targets[target].capacity(spill);
        capacity.is_cut_off = is_remote && self.targets[target].watch.is_cut_off();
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

    /// Returns whether a target has a usable endpoint.
    fn is_usable(&self, target: usize) -> bool {
        // Without a threshold, one usable endpoint is room for all calls.
        self.has_room_for_all(target, &Spill::default())
    }

    /// Returns whether a target gets all its calls. This is the usual case, and unlike
    /// [`Self::shares`] it needs no allocation.
    fn keeps_all(&self, target: usize) -> bool {
        if self.rules.targets()[target].failover.is_empty() {
            return true;
        }

        self.has_room_for_all(target, &self.rules.targets()[target].spill)
            && self.targets[target].reduced.lock().is_none()
            && self.diversion(target).is_none()
    }

    /// Visits the positions of the targets that get calls.
    pub(super) fn visit_active(&self, mut visit: impl FnMut(usize)) {
        for target in self.rules.chosen_targets() {
            if self.keeps_all(target) {
                visit(target);
                continue;
            }
            for (serving, _share) in self.shares(target, &[]) {
                visit(serving);
            }
        }
    }

    /// Describes all targets.
    pub(super) fn views(&self) -> Vec<TargetView> {
        let mut active = Vec::new();
        self.visit_active(|target| active.push(target));

        let targets = self.rules.targets().iter().enumerate();
        targets
            .map(|(position, target)| TargetView {
                service: Arc::clone(&target.service),
                subset: subset_name(target).map(str::to_owned),
                balancer: self.balancer(position).clone(),
                is_active: active.contains(&position),
            })
            .collect()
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
    /// Divides calls among this target and its failover targets, by their `capacities`. Calls
    /// return to a target that has recovered only as fast as `spill` allows.
    fn shares_by_capacity(&self, spill: &Spill, capacities: &[Capacity]) -> Vec<f64> {
        let snapshot = self.balancer.snapshot();
        let mut reduced = self.reduced.lock();
        let now_ms = snapshot.ejections().clock().exact();

        let ceiling = reduced.map_or(1.0, |last| {
            let elapsed = Duration::from_millis(now_ms.saturating_sub(last.at_ms));
            spill.ceiling(last.share, elapsed)
        });
        let shares = spill.shares(capacities, ceiling);

        // A target without its first snapshot has not failed, so it need not recover slowly.
        let is_reduced = shares[0] < 1.0 && snapshot.generation() > 0;
        *reduced = is_reduced.then_some(ReducedShare {
            share: shares[0],
            at_ms: now_ms,
        });
        shares
    }

    /// Measures how much of this routing target is usable: the number and the weight of its usable
    /// endpoints, and the weight of all its endpoints. The failover rule `spill` decides from these
    /// how many calls go to other targets.
    ///
    /// A rule may have a threshold, such as "divert calls below 70 % of the weight". Without one,
    /// a single usable endpoint keeps all calls, so the count may stop at that endpoint. Use the
    /// result with the same `spill`.
    fn capacity(&self, spill: &Spill) -> Capacity {
        let snapshot = self.balancer.snapshot();

        // The result is cached per snapshot. Ejections begin and end without a new snapshot, so the
        // cache is bypassed while there are any.
        let is_cacheable = !snapshot.ejections().any_avoided();
        let cached = *self.measured.lock();
        if is_cacheable && cached.generation == snapshot.generation() {
            return cached.capacity;
        }

        // Without the cache the loop runs for each call, so it stops early if it can. A cached
        // count must be complete, because it serves rules with a threshold too.
        let stops_at_first_usable = !is_cacheable && !spill.has_threshold();

        let now_ms = snapshot.ejections().clock().coarse();
        let mut capacity = Capacity::default();
        for member in snapshot.members().iter() {
            let endpoint = member.endpoint();
            if !self.contains(endpoint) {
                continue;
            }

            let is_usable =
                !member.stats().is_avoided(now_ms) && is_selected(&self.balancer, endpoint);
            let usable_weight = if is_usable {
                endpoint.weight_effective()
            } else {
                0
            };
            capacity.add(usable_weight, endpoint.weight());

            if stops_at_first_usable && spill.room(&capacity) > 0.0 {
                break;
            }
        }

        if is_cacheable {
            *self.measured.lock() = MeasuredCapacity {
                generation: snapshot.generation(),
                capacity,
            };
        }
        capacity
    }

    /// Returns whether an endpoint belongs to the target, whatever its health.
    fn contains(&self, endpoint: &Endpoint) -> bool {
        let filter = self.filter.as_ref();
        let subset = self.subset.as_ref();
        filter.is_none_or(|filter| filter.meets(endpoint))
            && subset.is_none_or(|subset| subset.matches(endpoint))
    }
}

fn subset_name(target: &Target) -> Option<&str> {
    target.subset.as_ref().map(Subset::name)
}

fn is_same_target(one: &Target, other: &Target) -> bool {
    one.service == other.service && subset_name(one) == subset_name(other)
}

/// Returns the application's balancer settings with the policy and the subset of a target.
fn target_settings(target: &Target, settings: &BalancerSettings) -> BalancerSettings {
    let mut settings = settings.clone();

    if let Some(algorithm) = target.algorithm {
        settings.policy = match algorithm {
            Algorithm::Random => Policy::WeightedRandom,
            Algorithm::RoundRobin => Policy::SmoothWeighted,
            Algorithm::LeastRequest => Policy::LEAST_REQUEST,
            Algorithm::RingHash => Policy::EnvoyRing {
                points_min: target.ring_size.points_min,
                points_max: target.ring_size.points_max,
            },
            Algorithm::Maglev => Policy::Maglev,
        };
    }

    if let Some(subset) = &target.subset {
        let owned = subset.clone();
        let filter =
            EndpointFilter::new(subset.description(), move |endpoint| owned.holds(endpoint));
        settings = settings.narrowed(filter);
    }
    settings
}
