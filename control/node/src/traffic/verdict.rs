//! Decides at which instances several callers fail while they succeed elsewhere. Pure.
//!
//! Each process has one vote on each instance that it called, however many calls it reports. Used
//! by `verdict_checks`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{EjectionCause, EndpointCalls};

use super::table::TrafficTable;

/// The minimum number of processes that begin or end a verdict.
const VOTES_MIN: u32 = 3;
/// The odds against chance that a verdict needs.
const ODDS: f64 = 5_000.0;
/// The lowest share of accusing votes that is assumed of healthy instances.
const RATE_MIN: f64 = 0.02;
/// How long a verdict lasts without a further failure.
const LASTS: Duration = Duration::from_secs(30);

/// The node and the ID of an instance.
pub(super) type Place = (String, String);

/// The instances of a service that may be called, and how many of them may have a verdict.
pub(super) struct Candidates {
    pub(super) places: BTreeSet<Place>,
    pub(super) room: usize,
}

/// By service and instance: when its verdict ends.
#[derive(Default)]
pub(super) struct Verdicts(BTreeMap<String, BTreeMap<Place, Instant>>);

#[derive(Clone, Copy, Default)]
struct Votes {
    accusing: u32,
    defending: u32,
}

/// Returns whether a process accuses an instance; none if it has no opinion.
fn accuses(calls: &EndpointCalls) -> Option<bool> {
    let bad = calls
        .bad
        .unwrap_or(calls.errors.saturating_add(calls.unanswered));
    match calls.ejected {
        // A refused connection loses no call, and a restarted instance should get its calls at
        // once.
        Some(EjectionCause::Connect) => None,
        Some(EjectionCause::Failures | EjectionCause::Outlier) => Some(true),
        _ => (bad > 0 || calls.calls > 0).then(|| bad.saturating_mul(4) >= calls.calls),
    }
}

impl Verdicts {
    pub(super) fn places(&self) -> BTreeSet<Place> {
        self.0.values().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Judges the last summaries.
    pub(super) fn update(
        &mut self,
        table: &TrafficTable,
        candidates: impl Fn(&str) -> Candidates,
        now: Instant,
    ) {
        for calls in table
            .readable_calls()
            .filter(|calls| calls.endpoints.iter().any(|at| accuses(at) == Some(true)))
        {
            self.0
                .entry(calls.service.to_ascii_lowercase())
                .or_default();
        }
        if self.0.is_empty() {
            return;
        }
        let mut votes: BTreeMap<String, BTreeMap<(&str, &str), Votes>> = BTreeMap::new();
        for calls in table.readable_calls() {
            let Some(service) =
                Some(calls.service.to_ascii_lowercase()).filter(|name| self.0.contains_key(name))
            else {
                continue;
            };
            let of_service = votes.entry(service).or_default();
            let opinions: BTreeMap<_, _> = calls
                .endpoints
                .iter()
                .filter_map(|at| Some(((&*at.node, &*at.id), accuses(at)?)))
                .collect();
            for (place, is_accusing) in opinions {
                let sum = of_service.entry(place).or_default();
                *if is_accusing {
                    &mut sum.accusing
                } else {
                    &mut sum.defending
                } += 1;
            }
        }
        self.0.retain(|service, verdicts| {
            let candidates = candidates(service);
            let votes = votes
                .remove(service)
                .into_iter()
                .flatten()
                .map(|((node, id), votes)| ((node.to_owned(), id.to_owned()), votes));
            judge(
                verdicts,
                votes
                    .filter(|(place, _)| candidates.places.contains(place))
                    .collect(),
                &candidates,
                now,
            );
            !verdicts.is_empty()
        });
    }
}

fn judge(
    verdicts: &mut BTreeMap<Place, Instant>,
    mut votes: Vec<(Place, Votes)>,
    candidates: &Candidates,
    now: Instant,
) {
    verdicts.retain(|place, ends| now < *ends && candidates.places.contains(place));
    // Broken instances must not excuse each other.
    let is_peer = |votes: &Votes| votes.accusing < VOTES_MIN || votes.defending > 0;
    let peers = || {
        votes
            .iter()
            .map(|(_, votes)| votes)
            .filter(|votes| is_peer(votes))
    };
    let all: (u32, u32) = (
        peers().map(|votes| votes.accusing).sum(),
        peers().map(|votes| votes.defending).sum(),
    );
    // If the remaining instances fail too, they may need the others back.
    let rest = votes
        .iter()
        .filter(|(place, _)| !verdicts.contains_key(place));
    let (accusing, defending) = rest.fold((0, 0), |sum, (_, votes)| {
        (sum.0 + votes.accusing, sum.1 + votes.defending)
    });
    if accusing >= VOTES_MIN && accusing > defending {
        verdicts.clear();
    }
    votes.sort_by_key(|(_, votes)| Reverse(votes.accusing));
    for (place, own) in votes {
        let (accusing, defending) = if is_peer(&own) {
            (all.0 - own.accusing, all.1 - own.defending)
        } else {
            all
        };
        let rate = (f64::from(accusing) / f64::from(accusing + defending))
            .max(0.2 / f64::from(defending + 1))
            .max(RATE_MIN);
        // The logarithm of the likelihood ratio, if the instance lost half of the votes that its
        // peers win.
        let evidence = f64::from(own.accusing) * (0.5 + 0.5 / rate).ln()
            + f64::from(own.defending) * 0.5f64.ln();
        let holds = if verdicts.contains_key(&place) {
            own.accusing >= own.defending
        } else {
            own.accusing.min(defending) >= VOTES_MIN
                && evidence >= ODDS.ln()
                && verdicts.len() < candidates.room
        };
        if holds {
            verdicts.insert(place, now + LASTS);
        } else if own.defending >= VOTES_MIN && evidence < 0.0 {
            verdicts.remove(&place);
        }
    }
    while verdicts.len() > candidates.room {
        verdicts.pop_last();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// One round of summaries, in which each process calls each of ten instances once.
    fn round(
        verdicts: &mut Verdicts,
        processes: u32,
        may_read: bool,
        now: Instant,
        mut fails: impl FnMut(u32, u32) -> bool,
    ) -> usize {
        let mut table = TrafficTable::default();
        for process in 0..processes {
            let row = |n: u32| {
                json!({
                    "ID": n.to_string(),
                    "Node": "n",
                    "Calls": 1,
                    "Errors": u8::from(fails(process, n)),
                })
            };
            let calls = json!({"Service": "db", "Endpoints": (0..10).map(row).collect::<Vec<_>>()});
            let summary = json!({
                "Caller": "web",
                "Process": process.to_string(),
                "PeriodMs": 1,
                "Services": [calls],
            });
            table.put(serde_json::from_value(summary).unwrap(), |_| may_read, now);
        }
        let places = || (0..10).map(|n| ("n".to_owned(), n.to_string())).collect();
        verdicts.update(
            &table,
            |_| Candidates {
                places: places(),
                room: 5,
            },
            now,
        );
        verdicts.places().len()
    }

    #[test]
    fn a_verdict_needs_several_callers_that_may_read_the_service_and_is_capped() {
        let found = |processes, may_read, fails: fn(u32, u32) -> bool| {
            round(
                &mut Verdicts::default(),
                processes,
                may_read,
                Instant::now(),
                fails,
            )
        };
        assert_eq!(found(3, true, |_, n| n == 0), 1);
        assert_eq!(found(2, true, |_, n| n == 0), 0);
        assert_eq!(found(9, false, |_, n| n == 0), 0);
        assert_eq!(
            found(9, true, |process, _| process < 4),
            0,
            "callers with a broken network"
        );
        assert_eq!(found(9, true, |_, n| n < 7), 5);
        assert_eq!(found(99, true, |_, _| true), 0);
    }

    #[test]
    fn a_verdict_ends_by_time_by_good_calls_and_when_all_fail() {
        for (processes, seconds, fails, left) in [
            (0, 29, false, 1),
            (0, 30, false, 0),
            (3, 1, false, 0),
            (3, 1, true, 0),
        ] {
            let mut verdicts = Verdicts::default();
            let now = Instant::now();
            assert_eq!(round(&mut verdicts, 3, true, now, |_, n| n == 0), 1);
            assert_eq!(
                round(
                    &mut verdicts,
                    processes,
                    true,
                    now + Duration::from_secs(seconds),
                    |_, _| fails
                ),
                left
            );
        }
    }

    #[test]
    fn errors_that_all_instances_give_lead_to_no_verdict() {
        let mut random = fastrand::Rng::with_seed(1);
        for (processes, rate) in [3, 12]
            .into_iter()
            .flat_map(|n| [0.01, 0.1, 0.5, 0.9].map(|rate| (n, rate)))
        {
            let mut found = || {
                round(
                    &mut Verdicts::default(),
                    processes,
                    true,
                    Instant::now(),
                    |_, _| random.f64() < rate,
                )
            };
            assert!(
                (0..30).all(|_| found() == 0),
                "{processes} processes, {rate}"
            );
        }
    }
}
