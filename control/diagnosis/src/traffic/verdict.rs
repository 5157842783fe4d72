//! Decides at which instances several callers fail while they succeed elsewhere. Pure.
//!
//! Each process has one vote on each instance that it called, however many calls it reports: it
//! *accuses* the instance or *defends* it. A *verdict* tells all callers to avoid the instance.
//! The leader publishes them.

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
/// The accusing votes that are assumed of peers that have none, so that a few defending votes do
/// not pass for a perfect record.
const ASSUMED_ACCUSATIONS: f64 = 0.2;
/// How long a verdict lasts without a further failure.
const VERDICT_DURATION: Duration = Duration::from_secs(30);

/// The node and the ID of an instance.
pub type InstanceKey = (String, String);

/// The instances of a service that may be called, and how many of them may have a verdict.
pub struct Candidates {
    /// The instances.
    pub instances: BTreeSet<InstanceKey>,
    /// The maximum number of verdicts.
    pub verdicts_max: usize,
}

/// By service and instance: when its verdict ends.
#[derive(Default)]
pub struct Verdicts(BTreeMap<String, BTreeMap<InstanceKey, Instant>>);

/// Numbers of processes.
#[derive(Clone, Copy, Default)]
struct Votes {
    accusing: u32,
    defending: u32,
}

impl Votes {
    fn plus(self, other: Self) -> Self {
        Self {
            accusing: self.accusing + other.accusing,
            defending: self.defending + other.defending,
        }
    }

    /// Whether other instances are compared with the one that has these votes. One that fails for
    /// all of its callers is left out, or two broken instances would excuse each other.
    fn is_peer(self) -> bool {
        self.accusing < VOTES_MIN || self.defending > 0
    }

    /// How strongly these votes say that their instance is worse than its `peers`: the logarithm
    /// of a likelihood ratio. It compares an instance that loses half of the votes that its peers
    /// win with one that is like them. Zero favours neither.
    fn evidence_against(self, peers: Self) -> f64 {
        let peer_rate = (f64::from(peers.accusing) / f64::from(peers.accusing + peers.defending))
            .max(ASSUMED_ACCUSATIONS / f64::from(peers.defending + 1))
            .max(RATE_MIN);
        f64::from(self.accusing) * (0.5 + 0.5 / peer_rate).ln()
            + f64::from(self.defending) * 0.5f64.ln()
    }
}

/// Whether a process accuses an instance: it has ejected it for its failures, or at least a quarter
/// of its calls were bad. None if the process has no vote.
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
    /// The instances that have a verdict.
    #[must_use]
    pub fn instances(&self) -> BTreeSet<InstanceKey> {
        self.0.values().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Judges the last summaries.
    pub fn update(
        &mut self,
        table: &TrafficTable,
        candidates: impl Fn(&str) -> Candidates,
        now: Instant,
    ) {
        // Votes are counted only for the services with an accusation or a verdict: usually none.
        for calls in table.readable_calls() {
            if calls.endpoints.iter().any(|at| accuses(at) == Some(true)) {
                let service = calls.service.to_ascii_lowercase();
                self.0.entry(service).or_default();
            }
        }
        if self.0.is_empty() {
            return;
        }

        let mut votes = self.count_votes(table);
        self.0.retain(|service, verdicts| {
            let candidates = candidates(service);
            let of_service = votes.remove(service).into_iter().flatten();
            let of_candidates = of_service
                .map(|((node, id), votes)| ((node.to_owned(), id.to_owned()), votes))
                .filter(|(instance, _)| candidates.instances.contains(instance))
                .collect();
            judge(verdicts, of_candidates, &candidates, now);
            !verdicts.is_empty()
        });
    }

    /// The votes on the instances of the services in this map, by service, node and ID.
    fn count_votes<'a>(
        &self,
        table: &'a TrafficTable,
    ) -> BTreeMap<String, BTreeMap<(&'a str, &'a str), Votes>> {
        let mut votes = BTreeMap::<_, BTreeMap<_, Votes>>::new();
        for calls in table.readable_calls() {
            let service = calls.service.to_ascii_lowercase();
            if !self.0.contains_key(&service) {
                continue;
            }

            // A map, so that a row that lists an instance twice has one vote on it.
            let ballot: BTreeMap<_, _> = calls
                .endpoints
                .iter()
                .filter_map(|at| Some(((&*at.node, &*at.id), accuses(at)?)))
                .collect();

            let of_service = votes.entry(service).or_default();
            for (instance, is_accusing) in ballot {
                let sum = of_service.entry(instance).or_default();
                if is_accusing {
                    sum.accusing += 1;
                } else {
                    sum.defending += 1;
                }
            }
        }
        votes
    }
}

/// Begins, extends and ends the verdicts on the instances of one service. `verdicts` has the time
/// at which each ends.
///
/// A *verdict* tells all callers to avoid an instance. Each calling process has one vote on it,
/// which accuses or defends it. Its *peers* are the instances that it is compared with.
fn judge(
    verdicts: &mut BTreeMap<InstanceKey, Instant>,
    mut votes: Vec<(InstanceKey, Votes)>,
    candidates: &Candidates,
    now: Instant,
) {
    verdicts.retain(|instance, ends| now < *ends && candidates.instances.contains(instance));

    // If the instances that are still in use fail too, callers may need the avoided ones back.
    let in_use = votes
        .iter()
        .filter(|(instance, _)| !verdicts.contains_key(instance))
        .fold(Votes::default(), |sum, (_, votes)| sum.plus(*votes));
    if in_use.accusing >= VOTES_MIN && in_use.accusing > in_use.defending {
        verdicts.clear();
    }

    let all_peers = votes
        .iter()
        .filter(|(_, votes)| votes.is_peer())
        .fold(Votes::default(), |sum, (_, votes)| sum.plus(*votes));

    // Only `verdicts_max` instances may be avoided at once, so the most accused is judged first.
    votes.sort_by_key(|(_, votes)| Reverse(votes.accusing));
    for (instance, instance_votes) in votes {
        // An instance is not compared with itself.
        let mut peers = all_peers;
        if instance_votes.is_peer() {
            peers.accusing -= instance_votes.accusing;
            peers.defending -= instance_votes.defending;
        }
        let evidence = instance_votes.evidence_against(peers);

        // A verdict needs strong evidence to begin, but only half of the votes to be extended.
        let holds = if verdicts.contains_key(&instance) {
            instance_votes.accusing >= instance_votes.defending
        } else {
            let has_quorum = instance_votes.accusing.min(peers.defending) >= VOTES_MIN;
            has_quorum && evidence >= ODDS.ln() && verdicts.len() < candidates.verdicts_max
        };
        if holds {
            verdicts.insert(instance, now + VERDICT_DURATION);
        } else if instance_votes.defending >= VOTES_MIN && evidence < 0.0 {
            // It ends early if enough callers show that the instance works again.
            verdicts.remove(&instance);
        }
    }

    // `verdicts_max` falls when instances leave or become critical.
    while verdicts.len() > candidates.verdicts_max {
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
        let instances = || (0..10).map(|n| ("n".to_owned(), n.to_string())).collect();
        verdicts.update(
            &table,
            |_| Candidates {
                instances: instances(),
                verdicts_max: 5,
            },
            now,
        );
        verdicts.instances().len()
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
