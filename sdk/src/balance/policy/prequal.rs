//! The default policy: weighted turns, corrected by the load that endpoints report (Prequal;
//! Wydrowski et al., NSDI 2024).
//!
//! `adaptive_rotation` proposes an endpoint. If that endpoint responds to probes, the best result
//! in [`crate::endpoint::ProbePool`] takes the call instead where it is clearly less loaded. While
//! the service is busy, it also does so where the proposed endpoint has no result or reports a far
//! higher latency, and always in a service that is larger than the pool, whose results are a sample
//! by weight. When to probe is decided in `load`.

use super::super::endpoint_set::EndpointSet;
use super::super::picker::{PickContext, Picker};
use super::super::request::PickRequest;
use super::adaptive_rotation::{AdaptiveRotation, InFlight, is_busier, may_relieve};
use crate::endpoint::{Offer, ProbePool};

/// Probe results among which the best is picked.
pub(super) const PROBE_RESULTS: u32 = 16;

/// Picks by turns and probe results.
pub(super) struct Prequal(AdaptiveRotation);

impl Prequal {
    /// Builds the picker; `None` for an empty set.
    pub(super) fn new(set: &EndpointSet, seed: u64) -> Option<Self> {
        AdaptiveRotation::new(set, seed).map(Self)
    }
}

/// Reports whether an endpoint of the set responds to probes.
pub(in crate::balance) fn is_probed(set: &EndpointSet) -> bool {
    (0..set.len()).any(|nth| answers_probes(set, set.at(nth)))
}

fn answers_probes(set: &EndpointSet, position: usize) -> bool {
    set.snapshot()
        .probe_ports()
        .get(position)
        .is_some_and(|port| *port != 0)
}

impl Picker for Prequal {
    /// Picks for the default policy, which combines what this client has seen of its own calls with
    /// the load that servers report to background probes. The service's *pool* holds the latest of
    /// those reports, the probe results.
    ///
    /// 1. Adaptive round robin proposes an endpoint. One that takes no probes keeps the call.
    /// 2. The pool offers its best result among the endpoints that may take this call. With fewer
    ///    than two such results, the proposed endpoint keeps the call.
    /// 3. [`choose_result`] decides between the proposed endpoint and the best result.
    #[inline]
    fn pick(
        &self,
        set: &EndpointSet,
        request: &PickRequest<'_>,
        context: &mut PickContext<'_>,
    ) -> Option<usize> {
        let proposed = self.0.pick(set, request, context)?;
        if !answers_probes(set, proposed) {
            return Some(proposed);
        }

        let pool = set.snapshot().probe_pool();
        let proposed_stats = set.stats(proposed)?;
        let now_us = proposed_stats.clock().micros();
        let now_ms = now_us / 1000;

        // The closure returns an endpoint's weight, or 0 to exclude it.
        // An endpoint that hangs or fails reports little load too, so `may_relieve` checks it
        // against this client's own calls.
        let best = pool.best(now_ms, |position| {
            let may_take_call = position == proposed
                || set
                    .stats(position)
                    .is_some_and(|helper| may_relieve(helper, proposed_stats, now_us));
            if may_take_call && context.allows(set, request, position) {
                set.weight_at(position)
            } else {
                0
            }
        });
        let Some(best) = best else {
            return Some(proposed);
        };

        let Some(chosen) = choose_result(set, pool, proposed, best) else {
            return Some(proposed);
        };
        // Add this call to the probed load, so that the next picks do not all choose the same
        // endpoint.
        pool.count(chosen, now_ms);
        Some(chosen.position())
    }
}

/// Chooses between the result of the proposed endpoint and the best result. `None` if the proposed
/// endpoint keeps the call without having a result.
///
/// The best result wins if it has clearly fewer requests in flight per weight. While the service is
/// *busy*, that is, requests overlap at many servers, it also wins if the proposed endpoint is
/// clearly slower or has no result, or if the set is larger than the pool.
#[inline]
fn choose_result(
    set: &EndpointSet,
    pool: &ProbePool,
    proposed: usize,
    best: Offer,
) -> Option<Offer> {
    // In a large service the results are a sample by weight, so they need no rotation beside them.
    let is_busy = pool.is_busy();
    if is_busy && set.len() > PROBE_RESULTS {
        return Some(best);
    }

    let Some(offer) = pool.offer_of(proposed) else {
        return is_busy.then_some(best);
    };
    let is_worse = is_busier(set, in_flight(offer), in_flight(best), 1.0)
        || (is_busy && offer.is_slower_than(best));
    Some(if is_worse { best } else { offer })
}

#[inline]
fn in_flight(offer: Offer) -> InFlight {
    InFlight {
        position: offer.position(),
        calls: offer.in_flight().into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;
    use std::time::Duration;

    use super::*;
    use crate::balance::{Balancer, Policy, hash};
    use crate::endpoint::{Clock, Ejection, Endpoint, Load, Outcome};
    use crate::snapshot::Snapshot;

    /// `probed` endpoints that respond to probes, then `unprobed` ones that do not.
    fn balancer(probed: usize, unprobed: usize) -> (Balancer, Clock) {
        let clock = Clock::manual();
        let rows = (0..probed + unprobed).map(|n| {
            Endpoint::new(&format!("web-{n:02}"), "10.0.0.1", 80).probed_on(if n < probed {
                4000
            } else {
                0
            })
        });
        let empty = Snapshot::empty_with("web", Ejection::default(), clock.clone());
        (
            Balancer::with_seed(Policy::PREQUAL, Arc::new(empty.next(rows, 1)), 7),
            clock,
        )
    }

    fn note(balancer: &Balancer, position: usize, in_flight: u32, latency: u32) {
        let snapshot = balancer.snapshot();
        let now = snapshot.ejections().clock().exact();
        let stats = snapshot.stats(position).unwrap();
        snapshot
            .probe_pool()
            .note(position, stats, Load { in_flight, latency }, now);
    }

    fn counts(balancer: &Balancer, picks: usize) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for _ in 0..picks {
            let id = balancer
                .choose(&PickRequest::any(), |member| {
                    member.endpoint().id().to_owned()
                })
                .unwrap();
            *counts.entry(id).or_default() += 1;
        }
        counts
    }

    #[test]
    fn results_decide_where_they_differ_clearly_and_turns_do_otherwise() {
        let (balancer, clock) = balancer(4, 0);
        let picks = |load: fn(usize) -> (u32, u32)| {
            let pick = |_| {
                for position in 0..4 {
                    note(&balancer, position, load(position).0, load(position).1);
                }
                counts(&balancer, 1).into_keys()
            };
            (0..400).flat_map(pick).filter(|id| id == "web-02").count()
        };
        assert!(
            picks(|position| (0, if position == 2 { 500 } else { 5_000 })).abs_diff(100) <= 1,
            "idle"
        );
        assert!(
            picks(|position| (if position == 2 { 2 } else { 3 }, 5_000)).abs_diff(100) <= 1,
            "one call less"
        );
        assert_eq!(
            picks(|position| (if position == 2 { 1 } else { 3 }, 5_000)),
            400
        );
        assert_eq!(
            picks(|position| (2, if position == 2 { 500 } else { 5_000 })),
            400
        );
        clock.advance(Duration::from_millis(1100));
        assert_eq!(counts(&balancer, 400).len(), 4, "the results are too old");
    }

    #[test]
    fn weights_hold_under_any_load() {
        for in_flight in [0, 1, 4, 30] {
            let clock = Clock::manual();
            let mut random = fastrand::Rng::with_seed(1);
            let weight = |n: usize| if n == 0 { 3 } else { 1 };
            let rows = (0..5).map(|n| {
                Endpoint::new(&format!("{n}"), "10.0.0.1", 80)
                    .probed_on(1)
                    .weighted(weight(n), 1)
            });
            let snapshot = Arc::new(
                Snapshot::empty_with("web", Ejection::default(), clock.clone()).next(rows, 1),
            );
            let balancer = Balancer::with_seed(Policy::PREQUAL, Arc::clone(&snapshot), 1);
            let mut held = Vec::new();
            for _ in 0..3_000 {
                let reported = |n: usize| snapshot.stats(n).unwrap().in_flight() as u32;
                for n in 0..5 {
                    note(&balancer, n, reported(n), 1_000 + n as u32 * 50);
                }
                held.push(balancer.pick(&PickRequest::any()).unwrap());
                clock.advance(Duration::from_millis(1));
                if held.len() > in_flight * 7 {
                    held.swap_remove(random.usize(..held.len()))
                        .finish(Outcome::Success);
                }
            }
            let percent = |n: usize| snapshot.stats(n).unwrap().calls() as f32 / 30.0;
            let shares: Vec<f32> = (0..5).map(percent).collect();
            assert!(
                (0..5).all(|n| (shares[n] - weight(n) as f32 * 100.0 / 7.0).abs() < 5.0),
                "{in_flight}: {shares:?}"
            );
        }
    }

    #[test]
    fn an_endpoint_that_hangs_is_not_picked_for_its_good_reports() {
        let (balancer, clock) = balancer(3, 0);
        let mut hanging = Vec::new();
        for _ in 0..300 {
            for position in 0..3 {
                let in_flight = if position == 0 { 0 } else { 3 };
                note(&balancer, position, in_flight, 1_000);
            }
            let picked = balancer.pick(&PickRequest::any()).unwrap();
            clock.advance(Duration::from_millis(10));
            match picked.endpoint().id() {
                "web-00" => hanging.push(picked),
                _ => picked.finish(Outcome::Success),
            }
        }
        assert!(hanging.len() <= 6, "{}", hanging.len());
    }

    #[test]
    fn unprobed_endpoints_get_their_share() {
        let (balancer, _clock) = balancer(6, 2);
        let mut unprobed = 0;
        for _ in 0..1000 {
            for position in 0..6 {
                note(&balancer, position, 1, 1_000);
            }
            let counts = counts(&balancer, 4);
            unprobed += counts
                .iter()
                .filter(|(id, _)| id.as_str() > "web-05")
                .map(|(_, count)| count)
                .sum::<usize>();
        }
        assert!(
            (900..1100).contains(&unprobed),
            "{unprobed} of 4000 for two of eight"
        );
    }

    #[test]
    fn ejected_and_tried_endpoints_are_not_picked_whatever_they_report() {
        let (balancer, _clock) = balancer(4, 0);
        let snapshot = balancer.snapshot();
        snapshot.stats(0).unwrap().record(Outcome::ConnectFailed);
        let tried = [snapshot.stats(1).unwrap().key()];
        for _ in 0..50 {
            for position in 0..4 {
                note(&balancer, position, 1, 100 * (1 + position as u32));
            }
            let picked = balancer.pick(&PickRequest::any().without(&tried)).unwrap();
            assert!(
                ["web-02", "web-03"].contains(&picked.endpoint().id()),
                "{picked:?}"
            );
        }
    }

    #[test]
    fn a_drained_endpoint_is_not_picked_by_its_last_result() {
        let (balancer, _clock) = balancer(3, 0);
        for position in 0..3 {
            let latency = if position == 1 { 10 } else { 1_000 };
            note(&balancer, position, 1, latency);
        }
        let drained = Endpoint::new("web-01", "10.0.0.1", 80)
            .probed_on(4000)
            .weighted(0, 0);
        let next = balancer.snapshot().changed([drained], &[], 2);
        balancer.publish(Arc::new(next));
        assert!(!counts(&balancer, 100).contains_key("web-01"));
    }

    #[test]
    fn a_report_with_a_response_is_a_probe_result() {
        let (balancer, clock) = balancer(3, 1);
        let picked = balancer.pick(&PickRequest::any()).unwrap();
        balancer.note_load(
            &picked,
            Load {
                in_flight: 7,
                latency: 1_000,
            },
        );
        let report = picked.stats().report(clock.coarse()).unwrap();
        assert_eq!(report.load.in_flight, 7);
        let probed = usize::from(picked.endpoint().probe_port().is_some());
        assert_eq!(balancer.snapshot().probe_pool().len(clock.coarse()), probed);
    }

    #[test]
    fn only_endpoints_that_answer_are_probed() {
        let (balancer, _clock) = balancer(2, 2);
        let targets = balancer.targets().unwrap();
        let drawn: Vec<_> = (0..200u64)
            .filter_map(|n| targets.draw(hash::mix(n)))
            .collect();
        assert!(
            drawn.len() > 60
                && drawn
                    .iter()
                    .all(|(position, port)| *position < 2 && *port == 4000)
        );
        assert!(self::balancer(0, 3).0.targets().is_none());
    }

    #[test]
    fn a_picker_can_be_used_without_a_balancer() {
        let (balancer, _clock) = balancer(3, 0);
        let group = EndpointSet::whole(balancer.snapshot());
        let picker = Policy::PREQUAL.build(&group, 1).unwrap();
        let turns = AtomicU64::new(0);
        let mut worker = PickContext::new(&turns, &group, &PickRequest::any());
        assert!(
            picker
                .pick(&group, &PickRequest::any(), &mut worker)
                .is_some()
        );
    }
}
