//! A service with subscriptions and long polls: it is scaled, deployed, and loses a server.

use std::sync::Arc;
use std::time::Duration;

use callboard::CheckStatus;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::fleet::{Caller, Front, SUBSCRIBE, WAIT};
use super::{Pace, bad_percent, run};

const SECOND: Duration = Duration::from_secs(1);
const EXPIRED: &str = "TTL expired";
const TIMED_OUT: &str = "HTTP GET http://a/health: timed out after 2s";

/// The front for tower shows the layer no paths, so it cannot tell a poll from a slow call.
fn cases() -> impl Iterator<Item = (Front, &'static str)> {
    let fronts = [Front::Http, Front::Tonic, Front::Reqwest];
    let with_paths = fronts
        .into_iter()
        .flat_map(|front| [(front, SUBSCRIBE), (front, WAIT)]);
    with_paths.chain([(Front::Tower, SUBSCRIBE)])
}

/// Keeps streams open: each is opened again when it ends.
async fn subscribe(caller: &Arc<Caller>, path: &'static str, count: usize) -> JoinSet<()> {
    let mut streams = JoinSet::new();
    for _ in 0..count {
        let caller = Arc::clone(caller);
        streams.spawn(async move {
            loop {
                caller.call(path).await;
            }
        });
        sleep(SECOND / 100).await;
    }

    sleep(2 * SECOND).await;
    streams
}

/// Returns the share of each instance in ordinary calls, in percent.
async fn ordinary_shares(caller: &Caller, pace: Pace) -> Vec<f64> {
    caller.fleet.take_shares();
    assert_eq!(bad_percent(caller, pace, 60, |_| "/").await, 0.0);
    caller.fleet.take_shares()
}

fn are_even(shares: &[f64]) -> bool {
    let due = 100.0 / shares.len() as f64;
    shares.iter().all(|share| (share - due).abs() <= 9.0)
}

#[test]
fn a_new_instance_gets_its_share_of_ordinary_calls_and_most_new_streams() {
    for (front, path) in cases() {
        for pace in [Pace::Sequential, Pace::Concurrent(1000)] {
            run(|| async move {
                let caller = Arc::new(Caller::start(front, &[1; 3], false).await);
                let _streams = subscribe(&caller, path, 30).await;
                assert!(are_even(&caller.fleet.take_shares()), "{front:?} {path}");

                caller.add_instance().await;
                let shares = ordinary_shares(&caller, pace).await;
                assert!(are_even(&shares), "{front:?} {path} {pace:?}: {shares:.0?}");

                // Without a path, a new stream looks like an ordinary call, and takes its turn.
                if front == Front::Tower {
                    let _more = subscribe(&caller, path, 80).await;
                    let shares = caller.fleet.take_shares();
                    assert!(are_even(&shares), "{front:?} {path}: {shares:.0?}");
                } else {
                    let _more = subscribe(&caller, path, 8).await;
                    let at_new = caller.fleet.take_shares()[3];
                    assert!(at_new >= 75.0, "{front:?} {path}: {at_new:.0} %");
                }
            });
        }
    }
}

#[test]
fn ordinary_calls_stay_even_through_a_deployment() {
    for (front, path) in cases() {
        run(|| async move {
            let caller = Arc::new(Caller::start(front, &[1; 3], false).await);
            let _streams = subscribe(&caller, path, 30).await;
            ordinary_shares(&caller, Pace::Concurrent(100)).await;

            for old in 0..3 {
                caller.stop_instance(old).await;
                sleep(3 * SECOND).await;
                caller.add_instance().await;

                let shares = ordinary_shares(&caller, Pace::Concurrent(100)).await;
                assert!(
                    are_even(&shares[old + 1..]),
                    "{front:?} {path} {old}: {shares:.0?}"
                );
            }
        });
    }
}

/// Returns whether a silent call at the only instance ends within a time after its check has failed.
async fn ends(
    front: Front,
    path: &'static str,
    output: &str,
    has_other: bool,
    seconds: u32,
) -> bool {
    let caller = Caller::start(front, &[1], true).await;
    let call = tokio::spawn(caller.call(path));
    sleep(5 * SECOND).await;
    if has_other {
        caller.add_instance().await;
    }

    let id = Caller::id_of(0);
    assert!(
        caller
            .registry
            .set_status(&id, CheckStatus::Critical, output)
    );
    let ended = timeout(seconds * SECOND, call).await;
    ended.map(|succeeded| assert!(!succeeded.unwrap())).is_ok()
}

#[test]
fn a_quiet_subscription_leaves_an_instance_whose_checks_time_out() {
    for front in [Front::Http, Front::Tonic, Front::Reqwest] {
        run(|| async move {
            let ends_within = |seconds| ends(front, SUBSCRIBE, TIMED_OUT, true, seconds);
            assert!(ends_within(33).await, "{front:?}");
            assert!(!ends_within(29).await, "{front:?}");
        });
    }
}

#[test]
fn a_poll_without_a_response_stays_at_a_silent_or_busy_instance() {
    for output in [EXPIRED, TIMED_OUT] {
        run(|| async move {
            let caller = Caller::start(Front::Reqwest, &[1], false).await;
            let _poll = tokio::spawn(caller.call(WAIT));
            sleep(SECOND).await;
            caller.add_instance().await;

            let id = Caller::id_of(0);
            let registry = &caller.registry;
            assert!(registry.set_status(&id, CheckStatus::Critical, output));
            sleep(35 * SECOND).await;
            assert_eq!(caller.fleet.take_shares(), [100.0, 0.0], "{output}");
        });
    }
}

#[test]
fn a_stream_stays_at_an_instance_that_is_alive_silent_or_the_last() {
    run(|| async {
        assert!(!ends(Front::Tonic, SUBSCRIBE, "no database", true, 120).await);
        assert!(!ends(Front::Tonic, SUBSCRIBE, EXPIRED, true, 120).await);
        assert!(!ends(Front::Tonic, SUBSCRIBE, TIMED_OUT, false, 120).await);
        assert!(!ends(Front::Tonic, "/stream", TIMED_OUT, true, 120).await);
    });
}
