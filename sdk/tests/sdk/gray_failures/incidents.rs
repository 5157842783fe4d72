//! Faults other than a 5xx or a hang, and loads without a fault that must move no calls. Calls
//! arrive at random.

use std::cell::Cell;
use std::time::Duration;

use callboard::balance::{Outcome, PickRequest, Policy};
use callboard::internal::SnapshotExt as _;
use callboard_proto::CheckId;
use callboard_proto::check::CALLERS_VERDICT;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::fleet::{BAD_PATH, Caller, Fault, Front};
use super::{PATIENCE, run, sample};

/// Calls for some seconds, and returns the percentage of the calls that failed or were given up.
async fn arrive(
    caller: &Caller,
    rate: u32,
    seconds: u32,
    patience: Duration,
    path: impl Fn() -> &'static str,
) -> f64 {
    let mut running = JoinSet::new();
    let mut at = tokio::time::Instant::now();
    for _ in 0..rate * seconds {
        at += Duration::from_secs_f64(-(1.0 - fastrand::f64()).ln() / f64::from(rate));
        tokio::time::sleep_until(at).await;
        running.spawn(timeout(patience, caller.call(path())));
    }
    100.0
        * running
            .join_all()
            .await
            .iter()
            .filter(|result| **result != Ok(true))
            .count() as f64
        / f64::from(rate * seconds)
}

/// Returns a function that gives the first path with a probability, and otherwise `/`.
fn partly(path: &'static str, share: f64) -> impl Fn() -> &'static str {
    move || if fastrand::f64() < share { path } else { "/" }
}

#[test]
fn calls_leave_an_instance_with_a_status_or_a_body_that_its_peers_do_not_have() {
    let statuses = [404, 429, 401, 400].map(Fault::Responds);
    let bodies = [Fault::Stalls, Fault::StallsWithoutLength, Fault::Cuts];
    let fronts = [Front::Http, Front::Tower, Front::Reqwest, Front::Tonic];
    let faults = statuses.into_iter().chain(bodies);
    let cases = faults.flat_map(|fault| fronts.map(|front| (front, fault)));

    for (front, fault) in sample(cases) {
        run(|| async move {
            let caller = Caller::start(front, &[1; 3], false).await;
            caller.fleet.set_fault(1, Some(fault));
            let bad = arrive(&caller, 20, 30, PATIENCE, || "/long").await;
            assert!(
                bad > 0.0 && bad <= 5.0,
                "{front:?}, {fault:?}: {bad:.1} % bad calls"
            );
        });
    }
}

#[test]
fn calls_find_the_three_healthy_instances_of_ten() {
    for fault in [
        Fault::Fails,
        Fault::Responds(404),
        Fault::Hangs,
        Fault::Stalls,
    ] {
        run(|| async move {
            let caller = Caller::start(Front::Tower, &[1; 10], false).await;
            arrive(&caller, 40, 2, PATIENCE, || "/").await;
            (0..7).for_each(|instance| caller.fleet.set_fault(instance, Some(fault)));
            let bad = arrive(&caller, 40, 30, PATIENCE, || "/").await;
            assert!(bad <= 10.0, "{fault:?}: {bad:.1} % bad calls");
        });
    }
}

/// Returns the share of the first of five instances while it has a fault, in percent.
async fn share_with(fault: Fault, path: impl Fn() -> &'static str) -> f64 {
    let caller = Caller::start(Front::Tower, &[1; 5], false).await;
    caller.fleet.set_fault(0, Some(fault));
    arrive(&caller, 100, 60, PATIENCE, path).await;
    caller.fleet.take_shares()[0]
}

#[test]
#[ignore = "slow: cargo verify"]
fn an_instance_gets_calls_by_its_good_ones_and_not_by_its_speed() {
    run(|| async {
        let quick = share_with(Fault::Responds(200), || "/long").await;
        assert!((18.0..23.0).contains(&quick), "{quick}");
        let failing = share_with(Fault::FailsSixth, || "/").await;
        assert!(failing < 10.0, "{failing}");
        for fault in [Fault::Responds(429), Fault::Fails] {
            let among_404 = share_with(fault, partly("/missing", 0.9)).await;
            assert!(among_404 < 1.0, "{fault:?}: {among_404}");
        }
    });
}

#[test]
#[ignore = "slow: cargo verify"]
fn no_load_without_a_fault_ejects_an_instance_or_moves_its_calls() {
    let loads = [
        ("/long", 0.1),
        ("/long", 0.5),
        ("/tail", 1.0),
        ("/poll", 0.2),
        ("/poll", 1.0),
        ("/stream", 0.3),
        ("/missing", 0.9),
        ("/missing", 0.05),
    ];
    let fleets = [(2, false), (5, true), (10, false)].into_iter();
    let cases = fleets.flat_map(|fleet| loads.map(|load| (fleet, load)));

    let chance_ejections = &Cell::new(0);
    for ((instances, is_grpc), (path, share)) in sample(cases) {
        run(|| async move {
            let caller = Caller::start(Front::Tower, &vec![1; instances], is_grpc).await;
            arrive(
                &caller,
                30,
                120,
                Duration::from_secs(15),
                partly(path, share),
            )
            .await;
            let shares = caller.fleet.take_shares();
            let snapshot = caller.balancer.snapshot();
            let case = format!("{share} of {path}: {shares:.1?}");
            assert!(
                shares
                    .iter()
                    .all(|share| (60.0..140.0).contains(&(share * instances as f64))),
                "{case}"
            );

            let ejections = snapshot.ejections().ejections();
            if path == "/missing" && ejections > 0 {
                chance_ejections.update(|count| count + ejections);
                return;
            }
            assert_eq!(ejections, 0, "{case}");
            assert!(
                snapshot
                    .members()
                    .iter()
                    .all(|member| member.stats().failures() == 0),
                "{case}"
            );
        });
    }

    // Several 404s meet at one instance by chance in about one run of 60. Such events are
    // independent, so two occur in one run of 7,000.
    assert!(chance_ejections.get() <= 1, "{chance_ejections:?}");
}

#[test]
#[ignore = "slow: cargo verify"]
fn overload_ends_when_the_load_does() {
    // With `/shed-late`, timeouts and quick failures come together.
    let cases = [2, 3, 5, 10]
        .into_iter()
        .flat_map(|n| [(n, "/queue"), (n, "/shed")])
        .chain([(2, "/shed-late"), (5, "/shed-late")]);

    for (instances, path) in sample(cases) {
        run(|| async move {
            let caller = Caller::start(Front::Tower, &vec![1; instances as usize], false).await;
            // An instance serves 50 calls a second, also those that were given up.
            let at = async |percent: u32, seconds| {
                arrive(&caller, instances * percent / 2, seconds, PATIENCE, || path).await
            };
            assert!(at(70, 5).await < 1.0);
            assert!(at(140, 10).await > 20.0);
            // With plain turns, the queues take 13 s to empty.
            at(70, 16).await;
            let bad = at(70, 20).await;
            assert!(
                bad < 1.0,
                "{instances} instances, {path}: {bad:.1} % bad calls"
            );
        });
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn every_way_to_call_goes_on_through_a_surge() {
    for front in [Front::Http, Front::Tower, Front::Reqwest, Front::Tonic] {
        run(|| async move {
            // Together they serve 100 calls a second.
            let caller = Caller::start(front, &[1; 2], false).await;
            arrive(&caller, 70, 5, PATIENCE, || "/queue").await;

            // A third of the calls is too many. Without a limit, nearly all would be lost.
            let bad = arrive(&caller, 150, 15, PATIENCE, || "/queue").await;
            assert!(bad < 55.0, "{front:?}: {bad:.1} % bad calls");
        });
    }
}

#[test]
fn a_key_that_fails_everywhere_moves_no_other_key() {
    run(|| async {
        let caller = Caller::start(Front::Tower, &[1; 3], false).await;
        let balancer = caller.client.balancer("web", Policy::RING_HASH).unwrap();
        let pick = |key: u8| balancer.pick(&PickRequest::key(&[key])).unwrap();
        let homes: Vec<_> = (0..100).map(|key| pick(key).key()).collect();
        let mut failed = 0;
        for call in 0..4_000 {
            sleep(Duration::from_millis(10)).await;
            let key = if call > 20 && fastrand::bool() {
                0
            } else {
                fastrand::u8(1..100)
            };
            let picked = pick(key);
            assert!(
                picked.key() == homes[usize::from(key)] || call > 3_000,
                "key {key} moved at call {call}"
            );
            // In the end its instance really breaks.
            let is_broken = call > 3_000 && picked.key() == homes[0];
            failed += u32::from(is_broken && key != 0);
            picked.finish(if key == 0 || is_broken {
                Outcome::Failed
            } else {
                Outcome::Success
            });
        }
        assert!((1..10).contains(&failed), "{failed}");
    });
}

#[test]
fn the_verdict_of_the_registry_counts_until_an_own_call_is_good() {
    run(|| async {
        let caller = Caller::start(Front::Tower, &[1; 3], false).await;
        caller.fleet.set_fault(0, Some(Fault::Fails));
        caller.registry.change(|state| {
            state.alter("web-1000", |row| {
                row.checks[0].id = CheckId::parse(CALLERS_VERDICT).unwrap();
            })
        });
        sleep(Duration::from_secs(5)).await;
        let chosen = |_: &u32| {
            caller
                .balancer
                .choose(&PickRequest::any(), |member| {
                    member.endpoint().port() == 1000
                })
                .unwrap()
        };
        assert!((1..30).contains(&(0..900).filter(chosen).count()));
        caller.fleet.set_fault(0, None);
        arrive(&caller, 100, 30, PATIENCE, || "/").await;
        assert!(caller.fleet.take_shares()[0] > 28.0);
    });
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_move_to_a_failover_target_that_does_better_and_return_slowly() {
    for (front, fault) in [Front::Http, Front::Tonic].into_iter().flat_map(|front| {
        [Fault::Fails, Fault::Hangs, Fault::FailsHalf, Fault::Stalls].map(|fault| (front, fault))
    }) {
        run(|| async move {
            let caller = Caller::with_failover(front, 2).await;
            let standby_share = async |seconds| {
                caller.fleet.take_shares();
                assert_eq!(arrive(&caller, 20, seconds, PATIENCE, || "/").await, 0.0);
                caller.fleet.take_shares()[2]
            };
            assert_eq!(standby_share(2).await, 0.0);
            (0..2).for_each(|instance| caller.fleet.set_fault(instance, Some(fault)));
            let bad = arrive(&caller, 20, 30, PATIENCE, || "/").await;
            assert!(bad <= 5.0, "{front:?}, {fault:?}: {bad:.1} % bad calls");
            (0..2).for_each(|instance| caller.fleet.set_fault(instance, None));
            let recovered = tokio::time::Instant::now() + Duration::from_secs(30);
            assert!(standby_share(2).await > 50.0, "{front:?}, {fault:?}");
            standby_share(30).await;
            // The calls arrive at random, so they may have taken less time.
            tokio::time::sleep_until(recovered).await;
            assert_eq!(standby_share(2).await, 0.0, "{front:?}, {fault:?}");
        });
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn calls_stay_at_a_target_unless_its_failover_does_better() {
    let loads = [
        (BAD_PATH, 0.05),
        (BAD_PATH, 0.2),
        (BAD_PATH, 0.5),
        (BAD_PATH, 1.0),
        ("/missing", 0.9),
    ];
    let chance_moves = &Cell::new(0);
    for (path, share, fault) in loads
        .map(|(path, share)| (path, share, None))
        .into_iter()
        .chain([("/", 1.0, Some(Fault::Fails))])
    {
        run(|| async move {
            let caller = Caller::with_failover(Front::Tower, 2).await;
            caller.fleet.set_fault(0, fault);
            arrive(&caller, 50, 120, PATIENCE, partly(path, share)).await;
            let moved = caller.fleet.take_shares()[2];

            // Failures in a row look like an outage, which moves calls for up to 30 s.
            let may_be_chance = path == BAD_PATH && share < 1.0;
            let moved_max = if may_be_chance { 25.0 } else { 3.0 };
            assert!(moved < moved_max, "{share} of {path}: {moved:.1} % moved");
            chance_moves.update(|count| count + u32::from(moved >= 3.0));
        });
    }

    // That happens in about one run of 60, and so twice in one of 7,000.
    assert!(chance_moves.get() <= 1, "{chance_moves:?}");
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_failover_target_whose_first_calls_were_lucky_does_not_keep_the_calls() {
    // About one seed in twenty has such luck.
    for seed in [104_729, 5_864_824, 10_996_545, 11_834_377] {
        run(|| async move {
            fastrand::seed(seed);
            let caller = Caller::with_failover(Front::Tower, 2).await;
            arrive(&caller, 50, 120, PATIENCE, partly(BAD_PATH, 0.2)).await;
            let moved = caller.fleet.take_shares()[2];
            assert!(moved < 3.0, "seed {seed}: {moved:.1} % moved");
        });
    }
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_failover_target_whose_first_calls_were_unlucky_still_gets_the_calls() {
    for seed in 0..100 {
        run(|| async move {
            fastrand::seed(seed);
            let caller = Caller::with_failover(Front::Tower, 2).await;
            (0..2).for_each(|instance| caller.fleet.set_fault(instance, Some(Fault::Fails)));
            caller.fleet.set_fault(2, Some(Fault::FailsSixth));

            arrive(&caller, 20, 30, PATIENCE, || "/").await;
            let moved = caller.fleet.take_shares()[2];
            assert!(moved > 75.0, "seed {seed}: {moved:.1} % moved");
        });
    }
}

#[test]
fn a_failover_target_is_used_although_it_failed_in_an_earlier_incident() {
    for local in [1, 2, 6] {
        run(|| async move {
            let caller = Caller::with_failover(Front::Tower, local).await;
            arrive(&caller, 20, 120, PATIENCE, || BAD_PATH).await;
            arrive(&caller, 20, 60, PATIENCE, || "/").await;
            (0..local)
                .for_each(|instance| caller.fleet.set_fault(instance.into(), Some(Fault::Fails)));
            let bad = arrive(&caller, 20, 30, PATIENCE, || "/").await;
            assert!(bad <= 5.0, "{local} instances: {bad:.1} % bad calls");
        });
    }
}
