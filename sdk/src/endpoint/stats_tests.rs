//! Statistics by example: ejection and return, reports, tallies.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::endpoint::load::EjectionMark;
use crate::endpoint::{Clock, Ejection};

fn fresh() -> (Clock, Arc<EjectionState>, EndpointStats) {
    let clock = Clock::manual();
    let shared = Arc::new(EjectionState::new(Ejection::default(), clock.clone()));
    let stats = EndpointStats::new(&mut LoadTable::new(&shared));
    (clock, shared, stats)
}

#[test]
fn a_refused_connection_ejects_and_a_success_restores() {
    let (clock, shared, stats) = fresh();
    stats.record(Outcome::ConnectFailed);
    assert!(stats.is_ejected(clock.coarse()) && shared.any());
    assert_eq!(shared.ejections(), 1);
    assert!(!stats.claim(), "not before its time");
    clock.advance(Duration::from_millis(1000));
    assert!(!stats.is_ejected(clock.coarse()));
    assert!(stats.claim(), "one trial");
    assert!(!stats.claim(), "and only one");
    stats.record(Outcome::Success);
    assert!(!stats.is_ejected(clock.coarse()) && !shared.any() && stats.claim());
    assert_eq!((stats.failures(), stats.failures_in_row()), (1, 0));
}

#[test]
fn failures_of_one_moment_are_one_event_and_a_failed_trial_doubles() {
    let (clock, _shared, stats) = fresh();
    for _ in 0..100 {
        stats.record(Outcome::ConnectFailed);
    }
    clock.advance(Duration::from_millis(1000));
    assert!(stats.claim());
    stats.record(Outcome::Failed);
    clock.advance(Duration::from_millis(1499));
    assert!(
        stats.is_ejected(clock.coarse()),
        "2 s less at most a quarter"
    );
    clock.advance(Duration::from_millis(501));
    assert!(!stats.is_ejected(clock.coarse()));
}

#[test]
fn only_failures_in_a_row_eject() {
    let (clock, shared, stats) = fresh();
    for _ in 0..4 {
        stats.record(Outcome::Failed);
    }
    stats.record(Outcome::Success);
    for _ in 0..4 {
        stats.record(Outcome::Failed);
    }
    assert!(!shared.any());
    stats.record(Outcome::Failed);
    assert!(stats.is_ejected(clock.coarse()));
}

#[test]
fn soft_ejections_are_limited_and_hard_ones_are_not() {
    let clock = Clock::manual();
    let rule = Ejection {
        share_max: 25,
        ..Ejection::default()
    };
    let shared = Arc::new(EjectionState::new(rule, clock.clone()));
    shared.set_eligible(8);
    let mut gauges = LoadTable::new(&shared);
    let all: Vec<EndpointStats> = (0..8).map(|_| EndpointStats::new(&mut gauges)).collect();
    for stats in &all[..4] {
        for _ in 0..5 {
            stats.record(Outcome::Failed);
        }
    }
    let aside = || {
        all.iter()
            .map(|stats| stats.is_ejected(clock.coarse()))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        aside(),
        [true, true, false, false, false, false, false, false]
    );
    for stats in &all[2..] {
        stats.record(Outcome::ConnectFailed);
    }
    assert!(aside().iter().all(|aside| *aside));
    assert!(all[0].load().is_soft_ejection() && !all[2].load().is_soft_ejection());
    // A refused connection turns a soft ejection into a hard one, which makes room for another soft
    // one.
    all[0].record(Outcome::ConnectFailed);
    assert!(!all[0].load().is_soft_ejection());
    drop(all);
    assert!(!shared.any());
    let soft = EjectionMark::new(1, EjectionMark::SOFT);
    assert_eq!(
        [(); 3].map(|()| shared.replace_mark(&EndpointLoad::default(), EjectionMark::NONE, soft)),
        [true, true, false]
    );
}

#[test]
fn an_outlier_returns_only_by_a_trial_request() {
    let (clock, shared, stats) = fresh();
    let peer = EndpointStats::new(&mut LoadTable::new(&shared));
    let eject = || {
        while !stats.is_ejected(clock.coarse()) {
            for _ in 0..9 {
                peer.record(Outcome::Success);
            }
            stats.record(Outcome::Failed);
        }
    };
    // 5 s, then 10 s, and 5 s again after calm intervals; each less at most a quarter.
    for (calm, millis) in [(0, 5_000), (0, 10_000), (30, 5_000)] {
        clock.advance(Duration::from_secs(calm));
        eject();
        stats.record(Outcome::Success);
        clock.advance(Duration::from_millis(millis * 3 / 4 - 1));
        assert!(!stats.claim(), "that call began before");
        clock.advance(Duration::from_millis(millis / 4 + 1));
        assert!(stats.claim());
        stats.record(Outcome::Success);
        assert!(!shared.any());
    }
}

#[test]
fn a_failure_is_counted_in_spite_of_later_successes() {
    let (_clock, _shared, stats) = fresh();
    stats.record(Outcome::Failed);
    stats.record(Outcome::Success);
    stats.record(Outcome::Success);
    assert_eq!(stats.failures(), 1);
}

#[test]
fn an_ejected_endpoint_that_leaves_frees_the_fast_path() {
    let (_clock, shared, stats) = fresh();
    stats.record(Outcome::ConnectFailed);
    assert!(shared.any());
    drop(stats);
    assert!(!shared.any());
}
