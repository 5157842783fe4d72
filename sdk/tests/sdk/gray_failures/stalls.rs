//! All instances stand still for two seconds, so that the service counts as overloaded. Then some
//! of them fail at once, while the others serve again.

use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{Balancer, Outcome, PickRequest};
use callboard::call::{ConnectSettings, Connector};
use callboard::http::{Dialer, memory};
use callboard::internal::PickGuardExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::fleet::{Caller, Fault, Front, LATENCY};
use super::{PATIENCE, Pace, call_for, run};

/// The time for which a service counts as overloaded.
const SECONDS_AFTER: u32 = 15;
/// The bad calls that a broken instance may cost in that time: to find it out, and as trials.
const BAD_CALLS_MAX: f64 = 12.0;

#[test]
fn an_instance_that_fails_quickly_after_a_stall_is_avoided_at_once() {
    for (front, fault, instances, broken, rate) in [
        (Front::Http, Fault::Fails, 3, 1, 50),
        (Front::Tonic, Fault::Fails, 3, 1, 20),
        (Front::Reqwest, Fault::Cuts, 5, 1, 50),
        (Front::Tower, Fault::Fails, 2, 1, 20),
        (Front::Tower, Fault::Responds(404), 3, 1, 20),
        (Front::Tower, Fault::Fails, 5, 2, 100),
        (Front::Tower, Fault::Fails, 10, 1, 100),
    ] {
        run(|| async move {
            let caller = Caller::start(front, &vec![1; instances], false).await;
            let pace = Pace::Concurrent(rate);
            call_for(&caller, pace, 2).await;
            for instance in 0..instances {
                caller.fleet.set_fault(instance, Some(Fault::Hangs));
            }
            assert_eq!(call_for(&caller, pace, 2).await, 100.0);

            for instance in 0..instances {
                let fault = (instance < broken).then_some(fault);
                caller.fleet.set_fault(instance, fault);
            }
            let percent = call_for(&caller, pace, SECONDS_AFTER).await;
            let bad = percent / 100.0 * f64::from(rate * SECONDS_AFTER);
            assert!(
                bad <= BAD_CALLS_MAX * broken as f64,
                "{front:?}, {fault:?}, {broken} of {instances}, {rate}/s: {bad:.0} bad calls"
            );
        });
    }
}

/// What the instances do with a connection.
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    AllServe,
    AllStand,
    FirstCloses,
}

/// Returns whether the instance at a port responds; none if it stands still.
fn responds(phase: Phase, port: u16) -> Option<bool> {
    match phase {
        Phase::AllServe => Some(true),
        Phase::AllStand => None,
        Phase::FirstCloses => Some(port != 1000),
    }
}

/// Makes 50 connections a second through all phases, and returns the bad ones of the last.
async fn bad_connections<F>(connect: impl Fn(Phase) -> F) -> f64
where
    F: Future<Output = bool> + Send + 'static,
{
    let mut bad = 0;
    for (phase, seconds) in [
        (Phase::AllServe, 2),
        (Phase::AllStand, 2),
        (Phase::FirstCloses, SECONDS_AFTER),
    ] {
        let mut running = JoinSet::new();
        for _ in 0..50 * seconds {
            running.spawn(connect(phase));
            sleep(Duration::from_millis(20)).await;
        }
        let results = running.join_all().await;
        bad = results.iter().filter(|is_good| !**is_good).count();
    }
    bad as f64
}

/// Serves one byte on each connection, as far as the phase allows it.
fn serve_tcp(phase: Arc<Mutex<Phase>>) -> Dialer {
    let (pipes, mut listener) = memory();
    tokio::spawn(async move {
        while let Some((authority, mut stream)) = listener.accept().await {
            let port = authority.rsplit(':').next().unwrap().parse().unwrap();
            let responds = responds(*phase.lock(), port);
            tokio::spawn(async move {
                match responds {
                    None => sleep(PATIENCE * 2).await,
                    Some(true) => {
                        sleep(LATENCY).await;
                        stream.write_u8(1).await.unwrap();
                        sleep(PATIENCE).await;
                    }
                    Some(false) => {}
                }
            });
        }
    });
    Dialer::Memory(pipes)
}

async fn exchange(connector: Connector) -> bool {
    let mut stream = connector.connect(&PickRequest::any()).await.unwrap();
    let is_sent = stream.write_u8(1).await.is_ok();
    is_sent && matches!(timeout(PATIENCE, stream.read_u8()).await, Ok(Ok(1)))
}

#[test]
fn an_instance_that_closes_every_connection_after_a_stall_is_avoided_at_once() {
    for instances in [2, 3, 5] {
        run(|| async move {
            let caller = Caller::start(Front::Tower, &vec![1; instances], false).await;
            let present = Arc::new(Mutex::new(Phase::AllServe));
            let settings = ConnectSettings::default().dialer(serve_tcp(Arc::clone(&present)));
            let connector = Connector::with(caller.balancer.clone(), settings, Arc::default());

            let bad = bad_connections(|phase| {
                *present.lock() = phase;
                exchange(connector.clone())
            })
            .await;
            assert!(bad <= BAD_CALLS_MAX, "{instances} instances: {bad}");
        });
    }
}

/// Records a connection as the sidecar's TCP port does, to which a stall and a close without data
/// look the same.
async fn relay(balancer: Balancer, phase: Phase) -> bool {
    let mut picked = balancer.pick(&PickRequest::any()).unwrap();
    picked.answered();
    let responds = responds(phase, picked.endpoint().port());
    match responds {
        None => sleep(PATIENCE).await,
        Some(true) => sleep(LATENCY).await,
        Some(false) => {}
    }

    let is_good = responds == Some(true);
    if is_good {
        picked.record(Outcome::Success);
    } else {
        picked.record_silence();
    }
    is_good
}

#[test]
fn silence_during_a_stall_does_not_excuse_silence_after_it() {
    for instances in [2, 3, 5] {
        run(|| async move {
            let caller = Caller::start(Front::Tower, &vec![1; instances], false).await;
            let bad = bad_connections(|phase| relay(caller.balancer.clone(), phase)).await;
            assert!(bad <= BAD_CALLS_MAX, "{instances} instances: {bad}");
        });
    }
}
