//! A runtime that the application blocks: heartbeats continue and report it. In real time, because
//! it concerns threads; every wait is for a state.

use std::time::{Duration, Instant};

use callboard::Service;
use callboard::testing::{Registry, State};
use callboard_proto::CheckStatus;

/// Runs the registry on its own thread.
fn registry() -> Registry {
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            sender.send(Registry::start()).unwrap();
            std::future::pending::<()>().await;
        });
    });
    receiver.recv().unwrap()
}

/// Blocks this thread, and so the runtime, which has no other, until the state is as wanted.
fn block_until(registry: &Registry, wanted: impl Fn(&State) -> bool) {
    let limit = Instant::now() + Duration::from_secs(30);
    while !registry.look(&wanted) {
        assert!(Instant::now() < limit, "the state is not reached");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[tokio::test]
async fn a_stuck_runtime_is_critical_but_stays_registered() {
    let registry = registry();
    let client = callboard::Client::builder()
        .server("one:1")
        .dialer(registry.dialer())
        .beat_thread(true)
        .build()
        .unwrap();
    let service = Service::new("web")
        .id("web-1")
        .address("127.0.0.1")
        .port(80)
        .ttl(Duration::from_millis(300));
    let me = client.register(service).await.unwrap();
    let status = |state: &State| state.instance("web-1").unwrap().status();
    // From here on this runtime runs no task.
    block_until(&registry, |state| status(state) == CheckStatus::Critical);
    assert!(registry.look(|state| {
        state
            .instance("web-1")
            .unwrap()
            .output()
            .contains("runtime has been stuck for")
    }));
    let heartbeats = registry.log();
    assert!(
        heartbeats
            .iter()
            .any(|line| line.contains("cause=timed-out")),
        "{heartbeats:?}"
    );
    let beats = registry.look(|state| state.beats().len());
    block_until(&registry, |state| state.beats().len() >= beats + 5);
    assert!(
        registry.has("web-1") && registry.count("deregister") == 0,
        "the instance stays registered"
    );
    // The runtime runs again.
    me.wait_for(|state| state.status == Some(CheckStatus::Passing))
        .await;
    assert!(registry.look(|state| state.instance("web-1").unwrap().output().is_empty()));
    while me.lag().is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    client.shutdown().await;
    assert!(!registry.has("web-1"));
}

#[test]
fn an_instance_whose_runtime_has_ended_is_critical() {
    for is_stuck_first in [false, true] {
        let registry = registry();
        let client = callboard::Client::builder()
            .server("one:1")
            .dialer(registry.dialer())
            .beat_thread(true)
            .build()
            .unwrap();
        let service = Service::new("web")
            .id("web-1")
            .address("127.0.0.1")
            .port(80)
            .ttl(Duration::from_millis(300));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let me = runtime.block_on(client.register(service)).unwrap();
        let says = |state: &State, text| state.instance("web-1").unwrap().output().contains(text);
        if is_stuck_first {
            block_until(&registry, |state| says(state, "has been stuck"));
        }

        drop(runtime);
        block_until(&registry, |state| says(state, "runtime has ended"));
        let status = registry.look(|state| state.instance("web-1").unwrap().status());
        assert_eq!(status, CheckStatus::Critical);

        drop(me);
        block_until(&registry, |state| state.instance("web-1").is_none());
    }
}

#[tokio::test]
async fn heartbeats_continue_while_the_runtime_is_blocked() {
    let registry = registry();
    let client = callboard::Client::builder()
        .server("one:1")
        .dialer(registry.dialer())
        .beat_thread(true)
        .build()
        .unwrap();
    let service = Service::new("web")
        .id("web-1")
        .address("127.0.0.1")
        .port(80)
        .ttl(Duration::from_millis(300));
    let _me = client
        .register(service.stuck_after(Duration::MAX))
        .await
        .unwrap();
    block_until(&registry, |state| state.beats().len() >= 6);
    assert!(registry.look(|state| {
        state
            .beats()
            .iter()
            .all(|update| update.status == "passing")
    }));
    // The registration is lost and restored while the application's runtime is blocked.
    registry.lose_data();
    block_until(&registry, |state| state.instance("web-1").is_some());
    client.shutdown().await;
}
