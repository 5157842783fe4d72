//! The pickers of one snapshot, one for each locality, and how calls are shared among localities.
//!
//! Usually there is one locality with all endpoints. With a zone in the settings, the caller's own
//! zone comes first. Built when the service changes; the shares of zones are updated by ticks as
//! well.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::counter::PickCounter;
use super::endpoint_set::EndpointSet;
use super::filter::{EjectionRule, Filter, callable_in};
use super::hash;
use super::locality::LocalityPicker;
use super::policy::Policy;
use super::request::PickRequest;
use super::settings::BalancerSettings;
use super::zone::{self, ZoneSpillover};
use crate::catalog::{Member, Snapshot};

/// The maximum age of a load report that counts for its zone, in milliseconds.
const REPORT_AGE_MAX: u32 = 10_000;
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
    own: Option<u32>,
    /// The number of each endpoint's zone, by position.
    zone_of: Box<[u32]>,
    zones_len: usize,
    /// Where the share of each locality but the last ends, in 1 / 2^32 of the calls.
    ends: Box<[AtomicU32]>,
    /// The share of calls that stays in the local zone according to load reports, as the bits of
    /// an `f64`.
    relief: AtomicU64,
}

impl Localities {
    /// Builds the pickers for the candidates of a snapshot; `None` when there is no endpoint to
    /// call. `before` passes on slow starts and what was learnt of the zones' load.
    pub(super) fn build(
        settings: &BalancerSettings,
        candidates: EndpointSet,
        seed: u64,
        before: Option<&Self>,
    ) -> Option<Self> {
        let slow_starts: Vec<_> = before
            .into_iter()
            .flat_map(Self::all)
            .filter_map(LocalityPicker::slow_start)
            .collect();
        let locality = |policy: &Policy, set: EndpointSet| {
            LocalityPicker::build(
                policy,
                set,
                seed,
                settings.slow_start.as_ref(),
                &slow_starts,
            )
        };
        let panic_threshold = settings.panic_threshold.min(100);
        if settings.zone.is_none() && settings.zone_policies.is_empty() {
            let first = locality(&settings.policy, candidates)?;
            return Some(Self {
                first,
                others: Box::default(),
                zones: None,
                panic_threshold,
            });
        }
        let snapshot = Arc::clone(candidates.snapshot());
        let parts = split_by_zone(settings, &candidates);
        let own = parts
            .first()
            .filter(|part| part.is_own)
            .map(|part| part.set.at(0));
        let mut built = parts
            .into_iter()
            .filter_map(|part| locality(part.policy, part.set));
        let first = built.next()?;
        let others = built.collect::<Box<[_]>>();
        let (zone_of, zones_len) = number_zones(&snapshot);
        let relief = before
            .and_then(|before| before.zones.as_ref())
            .map_or(1.0, ZoneShares::relief);
        let zones = (!others.is_empty()).then(|| ZoneShares {
            spillover: settings.spill.clone(),
            own: own.and_then(|position| zone_of.get(position)).copied(),
            zone_of,
            zones_len,
            ends: others.iter().map(|_| AtomicU32::new(u32::MAX)).collect(),
            relief: AtomicU64::new(relief.to_bits()),
        });
        let localities = Self {
            first,
            others,
            zones,
            panic_threshold,
        };
        localities.update_shares(false);
        Some(localities)
    }

    /// Returns all endpoints that calls may go to.
    pub(super) fn set(&self) -> EndpointSet {
        match self.others.is_empty() {
            true => self.first.set().clone(),
            false => EndpointSet::whole(Arc::clone(self.first.set().snapshot())),
        }
    }

    /// Returns all endpoints that calls may go to, each with its share by zone and weight.
    pub(super) fn shares(&self) -> Vec<(Arc<Member>, f64)> {
        let mut shares = Vec::new();
        let mut begin = 0.0;
        for (nth, set) in self.all().map(LocalityPicker::set).enumerate() {
            let end = self
                .zones
                .as_ref()
                .and_then(|zones| zones.ends.get(nth))
                .map_or(1.0, |end| {
                    f64::from(end.load(Relaxed)) / f64::from(u32::MAX)
                });
            let total: f64 = set.weighted().map(|(_, weight)| f64::from(weight)).sum();
            let share = |weight: u32| (end - begin) * f64::from(weight) / total;
            shares.extend(set.weighted().filter_map(|(position, weight)| {
                Some((
                    Arc::clone(set.snapshot().member(position as usize)?),
                    share(weight),
                ))
            }));
            begin = end;
        }
        shares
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
            let snapshot = locality.set().snapshot();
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
        let first = self
            .zones
            .as_ref()
            .map_or(0, |zones| zones.choose(request, counter));
        let locality = self.get(first);
        let is_newest = Arc::ptr_eq(newest, locality.set().snapshot());
        if is_newest
            && request.tried().is_empty()
            && !newest.ejections().any_avoided()
            && !locality.is_in_slow_start()
        {
            return locality.pick(request, counter);
        }
        self.pick_filtered(first, (!is_newest).then_some(newest), request, counter)
    }

    #[cold]
    fn pick_filtered<'a>(
        &'a self,
        first: usize,
        newest: Option<&'a Arc<Snapshot>>,
        request: &PickRequest<'_>,
        counter: PickCounter<'_>,
    ) -> Option<&'a Arc<Member>> {
        let snapshot = newest.unwrap_or_else(|| self.first.set().snapshot());
        let ejections = snapshot.ejections();
        let search = |rule, counter: PickCounter<'_>| {
            let now = ejections.clock().coarse();
            let filter = Filter::new(rule, now, newest.map(|newest| &**newest), request, counter);
            let others = (0..=self.others.len()).filter(|nth| *nth != first);
            let mut order = std::iter::once(first)
                .chain(others)
                .map(|nth| self.get(nth));
            order.find_map(|locality| locality.pick_filtered(filter, request, counter))
        };
        let eligible = u64::from(snapshot.eligible_len());
        let healthy = eligible.saturating_sub(ejections.marked().into());
        let is_panic = healthy * 100 < eligible * u64::from(self.panic_threshold);
        let usual = if is_panic || ejections.is_overloaded() {
            EjectionRule::IgnoreSoft
        } else {
            EjectionRule::Respect
        };
        search(usual, counter).or_else(|| {
            if !ejections.any_avoided() {
                return None;
            }
            // The search took the same number of turns as the last one did, so the next turn would
            // meet the same few endpoints again and again: go on from a random place.
            let anywhere = AtomicU64::new(hash::mix(counter.peek()));
            let anywhere = PickCounter::exclusive(&anywhere);
            let rules = [
                EjectionRule::IgnoreWeights,
                EjectionRule::IgnoreSoft,
                EjectionRule::IgnoreAll,
            ];
            rules.into_iter().find_map(|rule| search(rule, anywhere))
        })
    }

    /// Updates the shares of the zones by the endpoints that are healthy now and, if `by_load`, by
    /// the load that servers report. Visits every endpoint.
    pub(super) fn update_shares(&self, by_load: bool) {
        let Some(zones) = &self.zones else { return };
        let mut zone_weights = vec![0.0; zones.zones_len];
        let mut weights = Vec::new();
        let mut loads = Vec::new();
        for set in self.all().map(LocalityPicker::set) {
            let now = set.snapshot().ejections().clock().coarse();
            let mut weight = 0.0;
            let mut load = ZoneLoad::default();
            for (position, own) in set.weighted() {
                let position = position as usize;
                let Some(endpoint) = set.stats(position).filter(|stats| !stats.is_avoided(now))
                else {
                    continue;
                };
                weight += f64::from(own);
                if let Some(zone) = zones.zone_of.get(position) {
                    zone_weights[*zone as usize] += f64::from(own);
                }
                if let Some(report) = endpoint
                    .report(now)
                    .filter(|report| report.age <= REPORT_AGE_MAX)
                {
                    load.add(report.load.in_flight, own);
                }
            }
            weights.push(weight);
            loads.push(load);
        }
        zones.update(&weights, zone_weights, by_load.then_some(&loads));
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
    fn relief(&self) -> f64 {
        f64::from_bits(self.relief.load(Relaxed))
    }

    /// Chooses the locality that a pick begins with.
    fn choose(&self, request: &PickRequest<'_>, counter: PickCounter<'_>) -> usize {
        // Peek at the next turn without taking it: the round robin within a zone must not lose
        // turns.
        let word = request.hashed().unwrap_or_else(|| counter.peek());
        let mut place = (hash::mix(word ^ ZONE_SALT) >> 32) as u32;
        if self.own.is_some() && request.prefers_other_zone() {
            // Scale the draw to the share of the other zones.
            let own = u64::from(self.ends.first().map_or(0, |end| end.load(Relaxed)));
            place = (own + ((u64::from(place) * ((1 << 32) - own)) >> 32)) as u32;
        }
        self.ends
            .iter()
            .position(|end| place < end.load(Relaxed))
            .unwrap_or(self.ends.len())
    }

    fn update(&self, weights: &[f64], mut zone_weights: Vec<f64>, loads: Option<&Vec<ZoneLoad>>) {
        let own = self.own.map(|zone| {
            let own = zone_weights.swap_remove(zone as usize);
            let mut relief = self.relief();
            if let Some(loads) = loads {
                relief = zone::relief(
                    relief,
                    ZoneLoad::per_weight(&loads[..1]).zip(ZoneLoad::per_weight(&loads[1..])),
                );
                self.relief.store(relief.to_bits(), Relaxed);
            }
            zone::stays(&self.spillover, own, &zone_weights) * relief
        });
        let mut end = 0.0;
        for (end_at, share) in self.ends.iter().zip(zone::split(
            own,
            &weights[usize::from(self.own.is_some())..],
        )) {
            end += share;
            end_at.store((end * 4_294_967_296.0) as u32, Relaxed);
        }
    }
}

/// The endpoints of one zone, or of all zones that the settings do not name, with their policy.
struct ZonePart<'a> {
    is_own: bool,
    policy: &'a Policy,
    set: EndpointSet,
}

/// Splits a set: the local zone, each zone with a policy of its own, and all others. Empty parts
/// are left out.
fn split_by_zone<'a>(settings: &'a BalancerSettings, set: &EndpointSet) -> Vec<ZonePart<'a>> {
    let own = settings.zone.as_deref();
    let mut zones: Vec<(Option<&str>, &Policy)> = settings
        .zone_policies
        .iter()
        .map(|(zone, policy)| (Some(zone.as_str()), policy))
        .collect();
    let own_policy = zones
        .iter()
        .position(|(zone, _)| *zone == own)
        .map(|at| zones.remove(at).1);
    if own.is_some() {
        zones.insert(0, (own, own_policy.unwrap_or(&settings.policy)));
    }
    let mut chosen: Vec<Vec<(u32, u32)>> = vec![Vec::new(); zones.len() + 1];
    for (position, weight) in set.weighted() {
        let zone = set
            .snapshot()
            .member(position as usize)
            .and_then(|member| member.endpoint().zone());
        let part = zones
            .iter()
            .position(|(name, _)| zone.is_some() && *name == zone)
            .unwrap_or(zones.len());
        chosen[part].push((position, weight));
    }
    zones
        .into_iter()
        .chain([(None, &settings.policy)])
        .zip(chosen)
        .filter(|(_, chosen)| !chosen.is_empty())
        .map(|((zone, policy), chosen)| {
            let set = EndpointSet::part(Arc::clone(set.snapshot()), chosen);
            ZonePart {
                is_own: zone.is_some() && zone == own,
                policy,
                set,
            }
        })
        .collect()
}

/// Numbers the zones of a snapshot, by position; endpoints without a zone share the number of the
/// empty name.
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
