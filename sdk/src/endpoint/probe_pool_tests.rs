//! The pool of probe results by example.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::endpoint::{Clock, Ejection, EjectionState, LoadTable, Outcome};

struct Fleet {
    clock: Clock,
    stats: Vec<EndpointStats>,
    pool: ProbePool,
}

impl Fleet {
    fn new(size: usize) -> Self {
        let clock = Clock::manual();
        let shared = Arc::new(EjectionState::new(Ejection::default(), clock.clone()));
        let mut gauges = LoadTable::new(&shared);
        let stats = (0..size).map(|_| EndpointStats::new(&mut gauges)).collect();
        Self {
            clock,
            stats,
            pool: ProbePool::default(),
        }
    }

    fn say(&self, position: usize, in_flight: u32, latency: u32) {
        let load = Load { in_flight, latency };
        self.pool
            .note(position, &self.stats[position], load, self.clock.exact());
    }

    fn take(&self) -> Option<usize> {
        self.pool.take(self.clock.coarse(), |_| true)
    }
}

#[test]
fn the_fastest_endpoint_wins_and_among_overloaded_ones_the_least_busy() {
    let fleet = Fleet::new(30);
    for position in 0..12 {
        fleet.say(position, 3, 10_000 + position as u32);
    }
    fleet.say(12, 90, 10);
    fleet.say(13, 80, 20);
    fleet.say(14, 2, 8_000);
    assert_eq!(fleet.take(), Some(14), "hot ones are left, however fast");
    for _ in 0..12 {
        assert!(fleet.take().is_some_and(|position| position < 12));
    }
    assert_eq!(fleet.take(), Some(13), "all are overloaded");
    assert_eq!(fleet.take(), None, "one is no choice");
}

#[test]
fn results_expire() {
    let fleet = Fleet::new(3);
    for position in 0..3 {
        fleet.say(position, 1, 100);
    }
    fleet.clock.advance(Duration::from_millis(1000));
    assert_eq!(fleet.pool.len(fleet.clock.coarse()), 3);
    fleet.clock.advance(Duration::from_millis(8));
    assert_eq!(
        (fleet.take(), fleet.pool.len(fleet.clock.coarse())),
        (None, 0)
    );
    // The time in a word wraps after 4.096 s; an old result must not look new.
    fleet.clock.advance(Duration::from_millis(4096 - 1008));
    assert_eq!(
        (fleet.take(), fleet.pool.len(fleet.clock.coarse())),
        (None, 0)
    );
    fleet.say(0, 1, 100);
    assert_eq!(
        fleet.pool.len(fleet.clock.coarse()),
        1,
        "the first new one sweeps out the old"
    );
}

#[test]
fn a_full_pool_gives_up_its_oldest_and_its_worst_in_turn() {
    let fleet = Fleet::new(40);
    for position in 0..16 {
        fleet.say(position, 1, if position == 7 { 9_000 } else { 1_000 });
        fleet.clock.advance(Duration::from_millis(4));
    }
    fleet.say(20, 1, 1_000);
    fleet.say(21, 1, 1_000);
    let held: Vec<usize> = fleet
        .pool
        .results
        .iter()
        .map(|word| ProbeResult(word.load(Relaxed)).position())
        .collect();
    assert!(!held.contains(&0) && !held.contains(&7), "{held:?}");
    assert!(held.contains(&20) && held.contains(&21));
}

#[test]
fn scarce_results_are_used_several_times() {
    let fleet = Fleet::new(4);
    for _ in 0..40 {
        for position in 0..2 {
            fleet.say(position, 5, 1_000);
        }
        for _ in 0..20 {
            fleet.take();
        }
    }
    assert_eq!(
        fleet.pool.uses.load(Relaxed),
        15,
        "ten picks a usable, and half as much again"
    );
    for position in 0..2 {
        fleet.say(position, 5, 1_000);
    }
    let taken: Vec<usize> = (0..8).filter_map(|_| fleet.take()).collect();
    assert_eq!(
        taken.iter().filter(|position| **position == 0).count(),
        4,
        "{taken:?}"
    );
}

#[test]
fn an_endpoint_that_fails_fast_does_not_look_good() {
    let fleet = Fleet::new(8);
    fleet.stats[3].record(Outcome::Failed);
    let mut chosen = 0;
    for _ in 0..100 {
        for position in 0..8 {
            fleet.say(position, 1, if position == 3 { 50 } else { 10_000 });
        }
        chosen += u32::from(fleet.take() == Some(3));
        while fleet.take().is_some() {}
    }
    assert!(chosen <= 13, "{chosen} of 100 picks");
    fleet.stats[3].record(Outcome::Success);
    for position in 0..8 {
        fleet.say(position, 1, if position == 3 { 50 } else { 10_000 });
    }
    assert_eq!(fleet.take(), Some(3));
}

#[test]
fn when_the_fastest_result_is_used_up_the_next_one_sets_the_standard() {
    let fleet = Fleet::new(4);
    for (position, in_flight, latency) in
        [(0, 1, 100), (1, 2, 10_000), (2, 3, 10_000), (3, 1, 30_000)]
    {
        fleet.say(position, in_flight, latency);
    }
    let taken: Vec<Option<usize>> = (0..2).map(|_| fleet.take()).collect();
    assert_eq!(
        taken,
        [0, 1].map(Some),
        "the least busy of those about as fast as the fastest that is left"
    );
}

#[test]
fn endpoints_that_are_not_allowed_are_skipped() {
    let fleet = Fleet::new(4);
    for position in 0..4 {
        fleet.say(position, 1, 100 * (1 + position as u32));
    }
    let now = fleet.clock.coarse();
    assert_eq!(fleet.pool.take(now, |position| position > 1), Some(2));
    assert_eq!(
        fleet.pool.take(now, |position| position == 3),
        None,
        "one is no choice"
    );
}

#[test]
fn the_first_pick_after_a_sleep_wakes() {
    let fleet = Fleet::new(1);
    assert!(fleet.pool.employ());
    assert!(!fleet.pool.employ(), "a pool has one prober");
    fleet.take();
    assert!(!fleet.pool.sleep(0), "there was a pick");
    assert!(fleet.pool.sleep(1));
    for _ in 0..5 {
        assert!(fleet.take().is_none());
    }
    let is_woken = || {
        pin!(fleet.pool.woken())
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    };
    assert!(is_woken());
    assert!(!is_woken(), "only the first pick wakes");
    fleet.pool.dismiss();
    assert!(fleet.pool.employ());
}

/// A literal implementation of the rule of [`ProbePool`]. Each result has its remaining uses; 0
/// marks an unusable one.
fn best_by_definition(result: &[(ProbeResult, u32)], threshold: u32, now: u64) -> Option<usize> {
    struct One {
        in_flight: u32,
        latency: u32,
        age: u64,
        place: usize,
        position: usize,
    }
    let there = result
        .iter()
        .enumerate()
        .filter(|(_, (result, left))| *left > 0 && result.age_ms(now) <= AGE_MAX_MS);
    let there: Vec<One> = there
        .map(|(place, (result, left))| One {
            in_flight: (result.in_flight() + result.uses() - left).min(FLIGHT_MAX),
            latency: result.latency(),
            age: result.age_ms(now),
            place,
            position: result.position(),
        })
        .collect();
    let is_cold = |one: &One| one.in_flight <= threshold;
    let least = there
        .iter()
        .filter(|one| is_cold(one) && one.latency > 0)
        .map(|one| one.latency)
        .min();
    let score = |one: &&One| {
        let hot = !is_cold(one) || least.is_some_and(|least| one.latency > least + SLACK);
        let come = least.map_or(0, |least| (one.age / 4 * 128) >> (least / 128)) as u32;
        (
            hot,
            (one.in_flight + come).min(FLIGHT_MAX),
            one.latency,
            one.place,
        )
    };
    there
        .iter()
        .min_by_key(score)
        .filter(|_| there.len() >= CHOICE_MIN)
        .map(|one| one.position)
}

proptest! {
    /// The best rank always belongs to the result that the literal rule chooses, until all are used
    /// up.
    #[test]
    fn the_best_is_what_the_definition_says(
        result in proptest::collection::vec(
            (0..=USES_MAX, 0..=USES_MAX, 0u64..1500, 0..=FLIGHT_MAX, any::<u32>()), RESULTS_MAX,
        ),
        narrow in any::<bool>(), threshold in 0..=FLIGHT_MAX + 5, now in 2000u64..1 << 40,
    ) {
        let pool = ProbePool::default();
        let threshold = if narrow { threshold % 8 } else { threshold };
        pool.threshold.store(threshold, Relaxed);
        pool.newest_ms.store(now, Relaxed);
        let result = result.into_iter().enumerate().map(|(position, (uses, picks, ago, in_flight, latency))| {
            // Values that are close together exercise the lowest bits.
            let (in_flight, latency) = if narrow { (in_flight % 8, latency % 5000) } else { (in_flight, latency) };
            (ProbeResult::new(position, Load { in_flight, latency }, now - ago, uses), uses.saturating_sub(picks))
        });
        let mut result: Vec<(ProbeResult, u32)> = result.collect();
        for (place, (result, left)) in result.iter().enumerate() {
            let rank = if *left == 0 { Rank::NONE } else { Rank::new(*result, place, *left, 0, false) };
            pool.results[place].store(result.0, Relaxed);
            pool.ranks[place].store(rank.0, Relaxed);
        }
        // Repeat until the results are used up.
        loop {
            pool.update_ranks(&pool.fresh(now), now);
            let due = best_by_definition(&result, threshold, now);
            prop_assert_eq!(pool.take(now, |_| true), due);
            let Some(position) = due else { break };
            result[position].1 -= 1;
        }
    }
}
