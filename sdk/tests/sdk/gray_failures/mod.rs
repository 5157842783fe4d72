//! Calls avoid an instance that is broken but passes its health check: default settings, every
//! front, paused time.
//!
//! `sidecar/benches/gray_failures.py` measures the same scenarios with real programs.
//! `CALLBOARD_SEED` tries another seed.

mod fleet;
mod incidents;
mod overload;
mod queues;
mod stalls;
mod storms;
mod streams;
mod zones;

use std::time::Duration;

use callboard::internal::SnapshotExt as _;
use fleet::{BAD_PATH, Caller, Fault, Fleet, Front, LATENCY};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Callers give up after this time.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long a fault is measured.
const FAULT_SECONDS: u32 = 12;

/// How calls are made.
#[derive(Clone, Copy, Debug)]
enum Pace {
    /// One at a time, at most 10 a second.
    Sequential,
    /// So many a second, whether or not the earlier ones have ended.
    Concurrent(u32),
}

impl Pace {
    fn rate(self) -> u32 {
        match self {
            Pace::Sequential => 10,
            Pace::Concurrent(rate) => rate,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Case {
    front: Front,
    instances: usize,
    pace: Pace,
}

/// Every front with every number of instances, for one sequential caller and for many.
fn cases() -> impl Iterator<Item = Case> {
    [Front::Http, Front::Tower, Front::Reqwest, Front::Tonic]
        .into_iter()
        .flat_map(|front| {
            let of = move |instances| {
                [Pace::Sequential, Pace::Concurrent(100)].map(|pace| Case {
                    front,
                    instances,
                    pace,
                })
            };
            [2, 3, 5, 50].into_iter().flat_map(of)
        })
}

/// Every third case of a table. The tables are ordered so that this tries each fault, load and
/// front. `cargo verify long incidents` takes all their combinations.
fn sample<T>(cases: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let is_long = std::env::var_os("CALLBOARD_ALL_CASES").is_some();
    cases.step_by(if is_long { 1 } else { 3 })
}

/// Runs a scenario in paused time with a fixed seed.
fn run<F: Future<Output = ()>>(scenario: impl FnOnce() -> F) {
    fastrand::seed(callboard_tests::seed::seed());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(scenario());
}

/// Makes calls, and returns the percentage of those that failed or took ten times too long. Calls
/// to [`BAD_PATH`] do not count.
async fn bad_percent(
    caller: &Caller,
    pace: Pace,
    calls: u32,
    path: impl Fn(u32) -> &'static str,
) -> f64 {
    let mut running = JoinSet::new();
    let mut ended = Vec::new();
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / pace.rate());
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for path in (0..calls).map(path) {
        ticks.tick().await;
        let call = tokio::time::timeout(PATIENCE, caller.call(path));
        let begun = Instant::now();
        let is_bad = async move {
            let is_bad = call.await != Ok(true) || begun.elapsed() > LATENCY * 10;
            (path != BAD_PATH).then_some(is_bad)
        };
        match pace {
            Pace::Sequential => ended.push(is_bad.await),
            Pace::Concurrent(_) => drop(running.spawn(is_bad)),
        }
    }
    let counted: Vec<bool> = ended
        .into_iter()
        .chain(running.join_all().await)
        .flatten()
        .collect();
    100.0 * counted.iter().filter(|is_bad| **is_bad).count() as f64 / counted.len().max(1) as f64
}

async fn call_for(caller: &Caller, pace: Pace, seconds: u32) -> f64 {
    bad_percent(caller, pace, pace.rate() * seconds, |_| "/").await
}

/// Asserts that every instance got the share of its weight, to within 5 points and to within half
/// of that share.
#[track_caller]
fn assert_shares(fleet: &Fleet, weights: &[u16], case: Case) {
    let shares = fleet.take_shares();
    let total = f64::from(weights.iter().sum::<u16>());
    for (share, weight) in shares.iter().zip(weights) {
        let due = 100.0 * f64::from(*weight) / total;
        assert!(
            (share - due).abs() <= (due / 2.0).min(5.0),
            "{case:?}: {shares:.1?} for the weights {weights:?}"
        );
    }
}

/// Breaks one instance after a second, and mends it after [`FAULT_SECONDS`].
async fn leaves_and_returns(case: Case, fault: Fault, is_grpc: bool) {
    let weights = vec![1; case.instances];
    let caller = Caller::start(case.front, &weights, is_grpc).await;
    assert_eq!(call_for(&caller, case.pace, 1).await, 0.0, "{case:?}");
    caller.fleet.set_fault(1, Some(fault));
    let bad = call_for(&caller, case.pace, FAULT_SECONDS).await;
    let limit = if case.pace.rate() < 100 { 5.0 } else { 1.0 };
    assert!(
        bad > 0.0 && bad <= limit,
        "{case:?}, {fault:?}: {bad:.1} % bad calls"
    );
    caller.fleet.set_fault(1, None);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(
        call_for(&caller, Pace::Sequential, 10).await,
        0.0,
        "{case:?}"
    );
    caller.fleet.take_shares();
    bad_percent(&caller, case.pace, 200, |_| "/").await;
    assert_shares(&caller.fleet, &weights, case);
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_leave_an_instance_that_fails_at_once_and_return() {
    sample(cases()).for_each(|case| run(|| leaves_and_returns(case, Fault::Fails, false)));
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_leave_an_instance_that_fails_half_of_them_and_return() {
    sample(cases()).for_each(|case| run(|| leaves_and_returns(case, Fault::FailsHalf, false)));
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_leave_an_instance_that_hangs_and_return() {
    sample(cases()).for_each(|case| run(|| leaves_and_returns(case, Fault::Hangs, false)));
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_leave_a_slow_instance_and_return() {
    sample(cases()).for_each(|case| run(|| leaves_and_returns(case, Fault::Slow, false)));
}

#[test]
fn every_front_reads_the_status_of_grpc_calls() {
    let cases = cases().filter(|case| case.front != Front::Tonic && case.instances == 3);
    cases.for_each(|case| run(|| leaves_and_returns(case, Fault::Fails, true)));
}

#[test]
#[ignore = "slow: cargo verify"]
fn an_instance_that_was_broken_for_long_has_its_share_again_within_a_minute() {
    let case = Case {
        front: Front::Tower,
        instances: 3,
        pace: Pace::Sequential,
    };
    for fault in [Fault::Fails, Fault::FailsHalf, Fault::Hangs, Fault::Slow] {
        run(|| async move {
            let caller = Caller::start(case.front, &[1; 3], false).await;
            caller.fleet.set_fault(1, Some(fault));
            let bad = call_for(&caller, case.pace, 600).await;
            assert!(bad <= 2.0, "{fault:?} from the start: {bad:.1} % bad calls");
            caller.fleet.set_fault(1, None);
            call_for(&caller, case.pace, 45).await;
            caller.fleet.take_shares();
            call_for(&caller, case.pace, 15).await;
            assert_shares(&caller.fleet, &[1; 3], case);
        });
    }
}

#[test]
fn calls_go_to_the_only_instance_that_is_not_broken() {
    for fault in [Fault::Fails, Fault::Hangs, Fault::Slow] {
        run(|| async move {
            let caller = Caller::start(Front::Tower, &[1; 3], false).await;
            let pace = Pace::Concurrent(100);
            call_for(&caller, pace, 1).await;
            (0..2).for_each(|instance| caller.fleet.set_fault(instance, Some(fault)));
            let bad = call_for(&caller, pace, FAULT_SECONDS).await;
            assert!(bad <= 2.5, "{fault:?}: {bad:.1} % bad calls");
        });
    }
}

#[test]
fn instances_get_calls_by_their_weights_at_any_rate() {
    let faster = cases()
        .filter(|case| case.front == Front::Tower)
        .map(|case| match case.pace {
            Pace::Sequential => Case {
                pace: Pace::Concurrent(1),
                ..case
            },
            Pace::Concurrent(_) => Case {
                pace: Pace::Concurrent(1000),
                ..case
            },
        });
    for case in sample(cases().chain(faster)) {
        run(|| async move {
            let weights: Vec<u16> = (0..case.instances)
                .map(|nth| if nth == 0 { 3 } else { 1 })
                .collect();
            let caller = Caller::start(case.front, &weights, false).await;
            assert_eq!(
                bad_percent(&caller, case.pace, 260, |_| "/").await,
                0.0,
                "{case:?}"
            );
            assert_shares(&caller.fleet, &weights, case);
        });
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn an_error_that_all_instances_give_ejects_none() {
    for case in sample(cases()) {
        run(|| async move {
            let weights = vec![1; case.instances];
            let caller = Caller::start(case.front, &weights, false).await;
            let every_second = |call| if call % 2 == 0 { BAD_PATH } else { "/" };
            assert_eq!(
                bad_percent(&caller, case.pace, 400, every_second).await,
                0.0,
                "{case:?}"
            );
            assert_shares(&caller.fleet, &weights, case);
            bad_percent(&caller, case.pace, 300, |_| BAD_PATH).await;
            assert_shares(&caller.fleet, &weights, case);
            assert_eq!(
                caller.balancer.snapshot().ejections().ejections(),
                0,
                "{case:?}"
            );
        });
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_still_flow_when_all_instances_are_broken_alike() {
    for case in cases().filter(|case| case.front == Front::Tower) {
        for fault in [Fault::Fails, Fault::Hangs, Fault::Slow] {
            run(|| async move {
                let caller = Caller::start(case.front, &vec![1; case.instances], false).await;
                call_for(&caller, case.pace, 5).await;
                caller.fleet.take_shares();
                (0..case.instances)
                    .for_each(|instance| caller.fleet.set_fault(instance, Some(fault)));
                bad_percent(&caller, case.pace, 500, |_| "/").await;
                let shares = caller.fleet.take_shares();
                assert!(
                    shares.iter().all(|share| *share > 0.0),
                    "{case:?}, {fault:?}: {shares:.1?}"
                );
                assert_eq!(
                    caller.balancer.snapshot().ejected_len(),
                    0,
                    "{case:?}, {fault:?}"
                );
                (0..case.instances).for_each(|instance| caller.fleet.set_fault(instance, None));
                assert_eq!(
                    call_for(&caller, case.pace, 2).await,
                    0.0,
                    "{case:?}, {fault:?}"
                );
            });
        }
    }
}
