//! The pickers of one snapshot, one for each locality, and how calls are shared among localities.
//!
//! A locality is a group of endpoints with its own picker: the caller's zone, a zone with its own
//! policy, or all remaining zones together. Usually there is one locality with all endpoints. The
//! pickers are built when the service changes; the shares are also updated by periodic ticks.
//!
//! The shares divide the range of a `u32`. A pick draws a number, and begins with the locality in
//! whose part it lies:
//!
//! ```text
//! 0                        share_ends[0]  share_ends[1]   2^32
//! |      first (local zone)      | others[0]  |  others[1]  |
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::counter::PickCounter;
use super::endpoint_set::EndpointSet;
use super::filter::{EjectionRule, Filter, callable_in};
use super::group_weight::GroupWeight;
use super::hash;
use super::locality::LocalityPicker;
use super::policy::Policy;
use super::request::PickRequest;
use super::settings::BalancerSettings;
use super::zone::{self, ZoneSpillover};
use super::zone_trouble::ZoneComparison;
use crate::snapshot::{Member, Snapshot};

/// The maximum age of a load report that counts for its zone.
const REPORT_AGE_MAX_MS: u32 = 10_000;
/// All calls, in the unit of [`ZoneShares::share_ends`].
const ALL_CALLS: u64 = 1 << 32;
/// Makes the choice of a zone independent of other uses of a key or a turn.
const ZONE_SALT: u64 = 0x05EE_D20E;

/// Holds the pickers of one snapshot.
pub(super) struct Localities {
    first: LocalityPicker,
    others: Box<[LocalityPicker]>,
    zones: Option<ZoneShares>,
    panic_threshold: u32,
}

/// Shares calls among localities.
struct ZoneShares {
    spillover: ZoneSpillover,
    /// The number of the local zone, if the first locality is that zone.
    local_zone: Option<u32>,
    /// The number of each endpoint's zone, by position.
    zone_of: Box<[u32]>,
    zones_len: usize,
    /// Where the share of each locality but the last ends, in 1 / 2^32 of the calls.
    share_ends: Box<[AtomicU32]>,
    /// Scales down the share of the local zone while its servers report more load than the others;
    /// 1 has no effect. Holds the bits of an `f64`.
    load_factor: AtomicU64,
    /// Lowered while the calls to the local zone fail.
    local_weight: Arc<GroupWeight>,
    /// Where the share of each other locality ends among the calls that leave the local zone.
    remote_ends: Box<[AtomicU32]>,
}

/// What an update of the zones' shares takes into account.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShareBasis {
    Health,
    /// Also moves one step towards even load, by the reports of the servers. For ticks only, so
    /// that the number of steps does not depend on how often the service changes.
    HealthAndLoad,
}

impl Localities {
    /// Sets up zone-aware routing for a snapshot: groups `candidates` into localities, builds a
    /// picker for each, and divides the calls among them. Returns `None` if there is no endpoint to
    /// call.
    ///
    /// A locality is the caller's own zone, a zone with its own policy, or all remaining zones
    /// together. `previous` is the value that this one replaces. Two things are carried over from
    /// it, so that an update of the service does not reset them: the running slow starts, and how
    /// far the share of the caller's zone is lowered because it is busier or fails.
    pub(super) fn build(
        settings: &BalancerSettings,
        candidates: EndpointSet,
        seed: u64,
        previous: Option<&Self>,
    ) -> Option<Self> {
        let panic_threshold = settings.panic_threshold.min(100);
        let slow_start = settings.slow_start.as_ref();
        let previous_slow_starts: Vec<_> = previous
            .into_iter()
            .flat_map(Self::all)
            .filter_map(LocalityPicker::slow_start)
            .collect();

        // Without zone settings, all endpoints form one locality.
        if settings.zone.is_none() && settings.zone_policies.is_empty() {
            let policy = &settings.policy;
            return Some(Self {
                first: LocalityPicker::build(
                    policy,
                    candidates,
                    seed,
                    slow_start,
                    &previous_slow_starts,
                )?,
                others: Box::default(),
                zones: None,
                panic_threshold,
            });
        }

        // The caller's zone is the first locality, if that zone is known and has an endpoint.
        // The shares identify that zone by the position of any of its endpoints in the snapshot.
        let localities = split_into_localities(settings, &candidates);
        let any_local_position = match localities.first() {
            Some(locality) if locality.is_local => Some(locality.set.at(0)),
            _ => None,
        };
        let mut pickers = localities.into_iter().filter_map(|locality| {
            LocalityPicker::build(
                locality.policy,
                locality.set,
                seed,
                slow_start,
                &previous_slow_starts,
            )
        });
        let first = pickers.next()?;
        let others: Box<[_]> = pickers.collect();

        // A single locality gets all calls, and needs no shares.
        let zones = (!others.is_empty()).then(|| {
            let previous_shares = previous.and_then(|previous| previous.zones.as_ref());
            ZoneShares::undivided(
                &settings.spill,
                candidates.snapshot(),
                any_local_position,
                others.len(),
                previous_shares,
            )
        });

        let built = Self {
            first,
            others,
            zones,
            panic_threshold,
        };
        built.update_shares(ShareBasis::Health);
        Some(built)
    }

    /// Returns all endpoints that calls may go to.
    pub(super) fn set(&self) -> EndpointSet {
        if self.others.is_empty() {
            self.first.set().clone()
        } else {
            EndpointSet::whole(Arc::clone(self.first.set().snapshot()))
        }
    }

    /// Returns all endpoints that calls may go to, each with its share by zone and weight.
    pub(super) fn shares(&self) -> Vec<(Arc<Member>, f64)> {
        let mut shares = Vec::new();
        let mut begin = 0.0;
        for (nth, set) in self.all().map(LocalityPicker::set).enumerate() {
            let end = self.share_end(nth);
            let locality_share = end - begin;
            begin = end;

            let total: f64 = set.weighted().map(|(_, weight)| f64::from(weight)).sum();
            for (position, weight) in set.weighted() {
                if let Some(member) = set.snapshot().member(position as usize) {
                    let share = locality_share * f64::from(weight) / total;
                    shares.push((Arc::clone(member), share));
                }
            }
        }
        shares
    }

    /// Returns the share of calls, from 0 to 1, of the localities up to and including the `nth`.
    fn share_end(&self, nth: usize) -> f64 {
        match self
            .zones
            .as_ref()
            .and_then(|zones| zones.share_ends.get(nth))
        {
            Some(end) => f64::from(end.load(Relaxed)) / f64::from(u32::MAX),
            None => 1.0,
        }
    }

    fn all(&self) -> impl Iterator<Item = &LocalityPicker> {
        std::iter::once(&self.first).chain(&*self.others)
    }

    fn get(&self, nth: usize) -> &LocalityPicker {
        nth.checked_sub(1)
            .and_then(|other| self.others.get(other))
            .unwrap_or(&self.first)
    }

    /// Returns the bound that the policy has for an endpoint.
    pub(super) fn bound(&self, position: usize) -> Option<u32> {
        self.all().find_map(|locality| locality.bound(position))
    }

    /// Reports whether one of the endpoints may still be called according to a newer snapshot.
    pub(super) fn serves(&self, newer: &Snapshot) -> bool {
        self.all().any(|locality| {
            let set = locality.set();
            let snapshot = set.snapshot();
            let mut members = (0..set.len()).filter_map(|nth| snapshot.member(set.at(nth)));
            members.any(|member| callable_in(newer, member).is_some())
        })
    }

    /// Picks an endpoint. `newest` is the current snapshot, which may be newer than the one the
    /// pickers were built for.
    #[inline]
    pub(super) fn pick<'a>(
        &'a self,
        newest: &'a Arc<Snapshot>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&'a Arc<Member>> {
        let preferred = match &self.zones {
            Some(zones) => self.choose_locality(zones, request, counter),
            None => 0,
        };
        let locality = self.get(preferred);

        let is_newest = Arc::ptr_eq(newest, locality.set().snapshot());
        let allows_every_endpoint = is_newest
            && request.tried().is_empty()
            && !newest.ejections().any_avoided()
            && !locality.is_in_slow_start();
        if allows_every_endpoint {
            return locality.pick(request, counter);
        }

        let newer = (!is_newest).then_some(&**newest);
        self.pick_filtered(preferred, newer, request, counter)
    }

    /// Chooses the locality that a pick begins with.
    fn choose_locality(
        &self,
        zones: &ZoneShares,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> usize {
        // Peek at the next turn without taking it: the round robin within a zone must not lose
        // turns.
        let word = request.hashed().unwrap_or_else(|| counter.peek());
        let random = hash::mix(word ^ ZONE_SALT);
        let by_share = part_at(&zones.share_ends, (random >> 32) as u32);
        if by_share != 0 || zones.local_zone.is_none() {
            return by_share;
        }

        // A key stays with its endpoint through a few slow calls, as it does without zones.
        let comparison = ZoneComparison {
            local: self.first.set(),
            others: &self.others,
            random: hash::mix(random),
        };
        let leaves = request.prefers_other_zone()
            || comparison.leaves_for_failures(&zones.local_weight)
            || (request.hashed().is_none() && comparison.leaves_for_latency());
        if leaves {
            1 + part_at(&zones.remote_ends, random as u32)
        } else {
            0
        }
    }

    /// Picks an endpoint on the slow path, where some must be skipped: ejected ones, those that the
    /// call has tried, and the like.
    ///
    /// If that leaves none, the search is repeated, because calling a suspect endpoint is better
    /// than calling none. It then ignores lowered weights, next also *soft* ejections (for bad
    /// calls), and last also *hard* ones (for refused connections).
    ///
    /// `preferred` is the index of the locality that is searched first. `newer` is the current
    /// snapshot, if the pickers were built for an earlier one.
    #[cold]
    fn pick_filtered<'a>(
        &'a self,
        preferred: usize,
        newer: Option<&'a Snapshot>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&'a Arc<Member>> {
        let snapshot = newer.unwrap_or(self.first.set().snapshot());
        let ejections = snapshot.ejections();

        // In panic mode (too many endpoints are ejected), every reachable endpoint is needed from
        // the first search on. Under overload (calls time out everywhere), every slow one is.
        let eligible = u64::from(snapshot.eligible_len());
        let not_ejected = eligible.saturating_sub(ejections.marked().into());
        let is_panic = not_ejected * 100 < eligible * u64::from(self.panic_threshold);
        let rule = if is_panic {
            EjectionRule::IgnoreSoft
        } else if ejections.is_overloaded() {
            EjectionRule::IgnoreSlow
        } else {
            EjectionRule::Respect
        };

        let filter = Filter::new(rule, ejections.clock().coarse(), newer, request, counter);
        if let Some(member) = self.search(preferred, filter, request, counter) {
            return Some(member);
        }
        // The relaxed rules below help only if an endpoint is ejected or has a lowered weight.
        if !ejections.any_avoided() {
            return None;
        }

        // A failed search advances the round-robin counter by the same amount each time, so the
        // searches below would keep meeting the same few endpoints. Use a private counter with a
        // random start instead.
        let random_turn = AtomicU64::new(hash::mix(counter.peek()));
        let counter = PickCounter::exclusive(&random_turn);
        let relaxed_rules = [
            EjectionRule::IgnoreWeights,
            EjectionRule::IgnoreSoft,
            EjectionRule::IgnoreAll,
        ];
        relaxed_rules.into_iter().find_map(|rule| {
            let filter = Filter::new(rule, ejections.clock().coarse(), newer, request, counter);
            self.search(preferred, filter, request, counter)
        })
    }

    /// Picks an endpoint that the filter allows: in the preferred locality, else in the others.
    fn search<'a>(
        &'a self,
        preferred: usize,
        filter: Filter<'a>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&'a Arc<Member>> {
        let others = (0..=self.others.len()).filter(|nth| *nth != preferred);
        std::iter::once(preferred)
            .chain(others)
            .find_map(|nth| self.get(nth).pick_filtered(filter, request, counter))
    }

    /// Recomputes how calls are divided between the caller's own zone and the other zones, for
    /// zone-aware balancing. Visits every endpoint.
    ///
    /// 1. The caller's zone keeps as many calls as its usable endpoints can take, which
    ///    [`zone::stays`] estimates from the weight of every *zone*. By default, it keeps all calls
    ///    with a weight of 10 beside two zones of 10, and 78 % with a weight of 5.
    /// 2. The load factor scales that part down while the local servers report more load than the
    ///    others. [`ShareBasis::HealthAndLoad`] first moves this factor by one step.
    /// 3. The rest spills over by the weight of every other *locality*. That is a zone with its own
    ///    policy, or all remaining zones together.
    pub(super) fn update_shares(&self, basis: ShareBasis) {
        let Some(zones) = &self.zones else { return };

        let mut zone_weights = vec![0.0; zones.zones_len];
        let mut locality_weights = Vec::new();
        let mut locality_loads = Vec::new();
        for set in self.all().map(LocalityPicker::set) {
            let now_ms = set.snapshot().ejections().clock().coarse();
            let mut locality_weight = 0.0;
            let mut load = ZoneLoad::default();
            for (position, weight) in set.weighted() {
                let Some(stats) = set.stats(position as usize) else {
                    continue;
                };
                // An endpoint that is ejected, or nearly so, adds no capacity.
                if stats.is_avoided(now_ms) {
                    continue;
                }

                locality_weight += f64::from(weight);
                if let Some(zone) = zones.zone_of.get(position as usize) {
                    zone_weights[*zone as usize] += f64::from(weight);
                }
                if let Some(report) = stats.report(now_ms)
                    && report.age <= REPORT_AGE_MAX_MS
                {
                    load.add(report.load.in_flight, weight);
                }
            }
            locality_weights.push(locality_weight);
            locality_loads.push(load);
        }

        if basis == ShareBasis::HealthAndLoad {
            zones.update_load_factor(&locality_loads);
        }
        zones.store_shares(&locality_weights, zone_weights);
    }
}

/// Adds up the load that the servers of a zone report.
#[derive(Default)]
struct ZoneLoad {
    requests: f64,
    weight: f64,
}

impl ZoneLoad {
    fn add(&mut self, in_flight: u32, weight: u32) {
        // Add one per endpoint, so that the ratio of two idle zones is 1.
        self.requests += f64::from(in_flight) + 1.0;
        self.weight += f64::from(weight);
    }

    fn per_weight(loads: &[Self]) -> Option<f64> {
        let requests: f64 = loads.iter().map(|load| load.requests).sum();
        let weight: f64 = loads.iter().map(|load| load.weight).sum();
        (weight > 0.0).then(|| requests / weight)
    }
}

impl ZoneShares {
    /// Prepares the shares of a first locality and `others_len` more. They are placeholders until
    /// [`Localities::update_shares`] divides the calls.
    ///
    /// `any_local_position` is that of an endpoint in the caller's zone, and identifies that zone.
    /// The load factor and the weight of the local zone continue from `previous`.
    fn undivided(
        spillover: &ZoneSpillover,
        snapshot: &Snapshot,
        any_local_position: Option<usize>,
        others_len: usize,
        previous: Option<&Self>,
    ) -> Self {
        let (zone_of, zones_len) = number_zones(snapshot);
        let load_factor = previous.map_or(1.0, Self::load_factor);
        Self {
            spillover: spillover.clone(),
            local_zone: any_local_position.and_then(|at| zone_of.get(at)).copied(),
            zone_of,
            zones_len,
            share_ends: (0..others_len).map(|_| AtomicU32::new(u32::MAX)).collect(),
            load_factor: AtomicU64::new(load_factor.to_bits()),
            local_weight: previous.map_or_else(Arc::default, |old| Arc::clone(&old.local_weight)),
            remote_ends: (1..others_len).map(|_| AtomicU32::new(u32::MAX)).collect(),
        }
    }

    fn load_factor(&self) -> f64 {
        f64::from_bits(self.load_factor.load(Relaxed))
    }

    /// Moves calls away from the local zone, or back to it, by one step. `loads` has the load of
    /// each locality.
    fn update_load_factor(&self, loads: &[ZoneLoad]) {
        if self.local_zone.is_none() {
            return;
        }

        let local = ZoneLoad::per_weight(&loads[..1]);
        let others = ZoneLoad::per_weight(&loads[1..]);
        let load_factor = zone::relief(self.load_factor(), local.zip(others));
        self.load_factor.store(load_factor.to_bits(), Relaxed);
    }

    /// Divides the calls among the localities, given the weight in use in each locality and in
    /// each zone.
    fn store_shares(&self, locality_weights: &[f64], mut zone_weights: Vec<f64>) {
        let shares = match self.local_zone {
            Some(local_zone) => {
                let local_weight = zone_weights.swap_remove(local_zone as usize);
                let stays = zone::stays(&self.spillover, local_weight, &zone_weights);
                zone::split(Some(stays * self.load_factor()), &locality_weights[1..])
            }
            None => zone::split(None, locality_weights),
        };

        store_ends(&self.share_ends, &shares);
        store_ends(
            &self.remote_ends,
            &zone::split(None, &locality_weights[1..]),
        );
    }
}

/// Divides the range of a `u32` by `shares`. The last part needs no end.
fn store_ends(ends: &[AtomicU32], shares: &[f64]) {
    let mut sum = 0.0;
    for (end, share) in ends.iter().zip(shares) {
        sum += share;
        end.store((sum * ALL_CALLS as f64) as u32, Relaxed);
    }
}

/// Returns the number of the part in which `draw` lies.
fn part_at(ends: &[AtomicU32], draw: u32) -> usize {
    ends.iter()
        .position(|end| draw < end.load(Relaxed))
        .unwrap_or(ends.len())
}

/// The endpoints of one zone, or of all zones that the settings do not name, with their policy.
struct Locality<'a> {
    is_local: bool,
    policy: &'a Policy,
    set: EndpointSet,
}

/// Splits a set: the local zone, each zone with a policy of its own, and all others. Empty
/// localities are left out.
fn split_into_localities<'a>(
    settings: &'a BalancerSettings,
    set: &EndpointSet,
) -> Vec<Locality<'a>> {
    let named = named_zones(settings);

    // One list for each named zone, and a last one for all other endpoints.
    let mut lists: Vec<Vec<(u32, u32)>> = vec![Vec::new(); named.len() + 1];
    for (position, weight) in set.weighted() {
        let member = set.snapshot().member(position as usize);
        let zone = member.and_then(|member| member.endpoint().zone());
        let index = named.iter().position(|(name, _)| Some(*name) == zone);
        lists[index.unwrap_or(named.len())].push((position, weight));
    }

    let mut localities = Vec::new();
    for (index, endpoints) in lists.into_iter().enumerate() {
        if endpoints.is_empty() {
            continue;
        }
        let (is_local, policy) = match named.get(index) {
            Some((name, policy)) => (settings.zone.as_deref() == Some(name), *policy),
            None => (false, &settings.policy),
        };
        localities.push(Locality {
            is_local,
            policy,
            set: EndpointSet::part(Arc::clone(set.snapshot()), endpoints),
        });
    }
    localities
}

/// Returns the zones that the settings name, each with its policy. The local zone comes first.
fn named_zones(settings: &BalancerSettings) -> Vec<(&str, &Policy)> {
    let mut zones: Vec<(&str, &Policy)> = settings
        .zone_policies
        .iter()
        .map(|(zone, policy)| (zone.as_str(), policy))
        .collect();

    if let Some(local) = settings.zone.as_deref() {
        let local_with_policy = match zones.iter().position(|(zone, _)| *zone == local) {
            Some(index) => zones.remove(index),
            None => (local, &settings.policy),
        };
        zones.insert(0, local_with_policy);
    }
    zones
}

/// Numbers the zones of a snapshot. Returns the number of each endpoint's zone by position, and how
/// many zones there are. Endpoints without a zone count as one zone.
fn number_zones(snapshot: &Snapshot) -> (Box<[u32]>, usize) {
    let mut numbers: HashMap<&str, u32> = HashMap::new();
    let zone_of = (0..snapshot.weights().len())
        .map(|at| {
            let zone = snapshot
                .member(at)
                .and_then(|member| member.endpoint().zone())
                .unwrap_or("");
            let next = numbers.len() as u32;
            *numbers.entry(zone).or_insert(next)
        })
        .collect();
    (zone_of, numbers.len())
}
