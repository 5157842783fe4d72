//! Registrations at a registry with faults: an instance becomes registered, stays registered, and
//! is removed in order.

use std::time::Duration;

use callboard::registration::{InProcessCheck, Phase};
use callboard::testing::{Fault, Registry, State};
use callboard::{Drain, Error, Service};
use callboard_proto::CheckStatus;
use callboard_proto::definition::Figures;
use callboard_proto::text::{Meta, Tags};
use tokio::time::Instant;

fn status(state: &State, id: &str) -> CheckStatus {
    state.instance(id).expect("it is registered").status()
}

fn output<'a>(state: &'a State, id: &str) -> &'a str {
    state.instance(id).expect("it is registered").output()
}

fn web() -> Service {
    Service::new("web")
        .id("web-1")
        .address("127.0.0.1")
        .port(80)
        .tags(["a"])
        .meta("k", "v")
        .weight(3)
}

#[tokio::test(start_paused = true)]
async fn heartbeats_are_sent_at_a_third_of_the_ttl() {
    let registry = Registry::start();
    let client = registry.builder().node("n 1", "10.0.0.1").build().unwrap();
    let me = client.register(web()).await.unwrap();
    assert!(registry.has("web-1"));
    me.report(Figures {
        throughput: Some(7.0),
        ..Figures::default()
    });
    tokio::time::sleep(Duration::from_secs(60)).await;
    let beats =
        registry.count("/v1/agent/check/update/service%3Aweb-1?node=n%201&node-address=10.0.0.1");
    assert!(
        (16..=21).contains(&beats),
        "{beats} heartbeats in a minute with a TTL of 10 s"
    );
    assert_eq!(
        registry
            .look(|state| state.beats().last().unwrap().figures)
            .unwrap()
            .throughput,
        Some(7.0)
    );
    assert_eq!(
        registry.count("PUT /v1/agent/service/register"),
        1,
        "one registration is enough"
    );
    assert!(
        registry.count("GET /v1/agent/service/web-1") >= 1,
        "the registered row was compared"
    );
    assert_eq!(me.state().registrations, 1);
    client.shutdown().await;
    assert!(
        !registry.has("web-1"),
        "the shutdown of the client deregisters it"
    );
}

#[tokio::test(start_paused = true)]
async fn a_lost_registration_is_restored_within_a_heartbeat() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    registry.lose_data();
    let before = Instant::now();
    registry
        .until(|state| state.instance("web-1").is_some())
        .await;
    assert!(
        before.elapsed() < Duration::from_secs(4),
        "{:?}",
        before.elapsed()
    );
    me.wait_for(|state| state.registrations == 2).await;
    drop(me);
    registry
        .until(|state| state.instances().next().is_none())
        .await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_changed_row_is_corrected_even_without_heartbeats() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web().without_ttl()).await.unwrap();
    registry.change(|state| state.alter("web-1", |row| row.instance.port = 1));
    registry
        .until(|state| state.instance("web-1").unwrap().instance.port == 80)
        .await;
    registry.lose_data();
    registry
        .until(|state| state.instance("web-1").is_some())
        .await;
    assert_eq!(registry.look(|state| state.beats().len()), 0);
    assert!(me.drain(Drain::default()).await.deregistered);
    assert_eq!(
        registry.count("/v1/agent/service/maintenance/web-1?enable=true"),
        1,
        "callers see the maintenance mode"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn registration_is_retried_for_as_long_as_the_fault_lasts() {
    let faults = [
        Fault::Status(500, "CheckID does not have associated TTL"),
        Fault::Status(503, ""),
        Fault::Status(403, "Permission denied"),
        Fault::Close,
        Fault::Hang,
    ];
    for fault in faults {
        let registry = Registry::start();
        let client = registry.client().unwrap();
        let me = client.register(web()).await.unwrap();
        registry.lose_data();
        registry.fault("", "/", fault);
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert!(me.state().error.is_some(), "{fault:?}");
        registry.heal();
        let before = Instant::now();
        registry
            .until(|state| state.instance("web-1").is_some())
            .await;
        assert!(
            before.elapsed() <= Duration::from_secs(4),
            "{fault:?} {:?}",
            before.elapsed()
        );
        me.wait_for(|state| state.phase == Phase::Registered && state.error.is_none())
            .await;
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_registration_is_an_error_and_is_not_retried() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let error = client.register(web().address("0.0.0.0")).await.unwrap_err();
    assert!(
        error.to_string().contains("Invalid service address") && !error.is_retryable(),
        "{error}"
    );
    client.shutdown().await;
    assert_eq!(
        registry.count("PUT "),
        1,
        "neither retried nor deregistered"
    );
}

#[tokio::test(start_paused = true)]
async fn register_waits_as_long_as_the_caller_chooses() {
    let registry = Registry::start();
    registry.fault("", "/", Fault::Close);
    let client = registry.client().unwrap();
    let before = Instant::now();
    let error = client
        .register(web().patience(Duration::from_secs(5)))
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            Error::NotRegistered {
                source: Some(_),
                ..
            }
        ) && error.is_retryable()
    );
    assert!(before.elapsed() < Duration::from_secs(6));
    let me = client.register(web().in_background()).await.unwrap();
    assert_ne!(me.state().phase, Phase::Registered);
    registry.heal();
    me.wait_for(|state| state.phase == Phase::Registered).await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_status_is_sent_immediately() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client
        .register(web().initial_status(CheckStatus::Critical, "warming up"))
        .await
        .unwrap();
    registry
        .until(|state| output(state, "web-1") == "starting: warming up")
        .await;
    let before = Instant::now();
    me.set_status(CheckStatus::Passing, "");
    registry
        .until(|state| status(state, "web-1") == CheckStatus::Passing)
        .await;
    assert!(
        before.elapsed() < Duration::from_millis(100),
        "{:?}",
        before.elapsed()
    );
    registry.lose_data();
    me.set_status(CheckStatus::Warning, "full");
    registry
        .until(|state| {
            state
                .instance("web-1")
                .is_some_and(|row| row.output() == "full")
        })
        .await;
    assert_eq!(
        registry.look(|state| status(state, "web-1")),
        CheckStatus::Warning,
        "registering again keeps the status"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn in_process_checks_set_the_status_of_the_heartbeat() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (sender, health) = tokio::sync::watch::channel(Err("no database"));
    let probe = InProcessCheck::new("db", Duration::from_secs(1), move || {
        let now = *health.borrow();
        async move { now }
    });
    let _me = client.register(web().probe(probe)).await.unwrap();
    registry
        .until(|state| output(state, "web-1") == "starting: db: no database")
        .await;
    sender.send(Ok(())).unwrap();
    registry
        .until(|state| status(state, "web-1") == CheckStatus::Passing)
        .await;
    let panics = InProcessCheck::new("p", Duration::from_secs(1), || async {
        if true {
            panic!("for the test")
        } else {
            Ok::<(), &str>(())
        }
    });
    let _other = client
        .register(web().id("web-2").probe(panics))
        .await
        .unwrap();
    registry
        .until(|state| output(state, "web-2") == "starting: p: the check panicked")
        .await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_drained_instance_is_deregistered_and_stays_so() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    let serving = me.in_flight().enter();
    let drain = Drain {
        settle: Duration::from_secs(2),
        grace: Duration::from_secs(30),
    };
    let draining = tokio::spawn(me.drain(drain));
    registry
        .until(|state| status(state, "web-1") == CheckStatus::Critical)
        .await;
    let critical = Instant::now();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(
        registry.has("web-1") && !draining.is_finished(),
        "a request is still in flight"
    );
    drop(serving);
    let drained = draining.await.unwrap();
    assert!(drained.finished && drained.deregistered);
    assert!(!registry.has("web-1"));
    assert!(critical.elapsed() >= Duration::from_secs(10));
    let log = registry.log();
    assert!(
        log.last().unwrap().contains("deregister"),
        "nothing follows the deregistration: {log:#?}"
    );

    drop(client.register(web()).await.unwrap());
    registry
        .until(|state| state.instances().next().is_none())
        .await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!registry.has("web-1"), "nothing registers it again");
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_take_an_earlier_critical_status_for_its_own() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    me.set_status(CheckStatus::Critical, "warming up");
    me.wait_for(|state| state.status == Some(CheckStatus::Critical))
        .await;

    // The drain begins while a passing heartbeat is on its way.
    registry.fault(
        "",
        "/v1/agent/check/update",
        Fault::Slow(Duration::from_secs(1)),
    );
    me.set_status(CheckStatus::Passing, "");
    tokio::time::sleep(Duration::from_millis(500)).await;

    let drain = Drain {
        settle: Duration::from_secs(1),
        ..Drain::default()
    };
    let close_listener = async {
        assert_eq!(
            registry.look(|state| status(state, "web-1")),
            CheckStatus::Critical
        );
    };
    assert!(me.drain_with(drain, close_listener).await.finished);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn another_process_continues_a_registration_without_a_gap() {
    let registry = Registry::start();
    let old = registry.client().unwrap();
    let new = registry.client().unwrap();
    let first = old.register(web()).await.unwrap();
    first.hand_over().await;
    old.shutdown().await;
    assert_eq!(
        registry.look(|state| status(state, "web-1")),
        CheckStatus::Passing
    );
    // Its first run takes longer than the test looks.
    let check = InProcessCheck::new(
        "slow",
        Duration::from_secs(1),
        std::future::pending::<Result<(), &str>>,
    );
    let _second = new
        .register(web().probe(check.initially(CheckStatus::Passing)))
        .await
        .unwrap();
    assert_eq!(
        registry.look(|state| status(state, "web-1")),
        CheckStatus::Passing
    );
    assert!(
        registry
            .log()
            .iter()
            .all(|line| !line.contains("deregister")),
        "{:#?}",
        registry.log()
    );
    new.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_registry_does_not_block_a_drain() {
    for fault in [Fault::Close, Fault::Hang] {
        let registry = Registry::start();
        let client = registry.client().unwrap();
        let me = client.register(web()).await.unwrap();
        registry.fault("", "/", fault);
        let before = Instant::now();
        let drained = me.drain(Drain::default()).await;
        assert!(drained.finished && !drained.deregistered);
        assert!(
            before.elapsed() < Duration::from_secs(25),
            "{:?}",
            before.elapsed()
        );
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_the_own_service_replaces_the_periodic_comparison() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, Duration::from_secs(5)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let compared = registry.count("GET /v1/agent/service/web-1");
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(
        registry.count("GET /v1/agent/service/web-1"),
        compared,
        "the watch shows the right row"
    );
    let before = Instant::now();
    registry.change(|state| state.alter("web-1", |row| row.instance.tags = Tags::default()));
    registry
        .until(|state| {
            state
                .instance("web-1")
                .unwrap()
                .instance
                .tags
                .iter()
                .any(|tag| &**tag == "a")
        })
        .await;
    assert!(
        before.elapsed() < Duration::from_millis(500),
        "{:?}",
        before.elapsed()
    );
    assert_eq!(
        registry.count("GET /v1/agent/service/web-1"),
        compared + 1,
        "the row is compared before it is written"
    );
    me.wait_for(|state| state.registrations == 2).await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn registration_at_an_unavailable_registry_backs_off_to_a_limit() {
    for fault in [
        Fault::Close,
        Fault::Status(500, "No cluster leader"),
        Fault::Status(404, "not yet"),
    ] {
        let registry = Registry::start();
        registry.fault("", "/", fault);
        let client = registry.client().unwrap();
        let me = client.register(web().in_background()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(600)).await;
        // Each attempt begins with a look at the row that it would replace.
        let tried = registry.count("GET /v1/agent/service/web-1");
        assert!(
            (360..=840).contains(&tried),
            "{fault:?}: {tried} attempts in ten minutes; the limit is four per heartbeat interval"
        );
        assert!(me.state().error.is_some());
        registry.heal();
        let before = Instant::now();
        me.wait_for(|state| state.phase == Phase::Registered).await;
        assert!(
            before.elapsed() <= Duration::from_secs(4),
            "{fault:?}: {:?}",
            before.elapsed()
        );
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_instances_register_at_an_empty_replacement_within_a_heartbeat() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let mut all = Vec::new();
    for n in 0..5 {
        all.push(client.register(web().id(format!("web-{n}"))).await.unwrap());
    }
    let mut watch = client.watch("web").unwrap();
    watch.ready(5, Duration::from_secs(5)).await.unwrap();
    registry.until(|state| state.beats().len() >= 10).await;
    // The registry is unavailable for a while, and an empty one replaces it.
    registry.fault("", "/", Fault::Close);
    tokio::time::sleep(Duration::from_secs(5)).await;
    registry.lose_data();
    registry.heal();
    let before = Instant::now();
    registry.until(|state| state.instances().count() == 5).await;
    assert!(
        before.elapsed() < Duration::from_secs(4),
        "{:?}",
        before.elapsed()
    );
    for me in &all {
        me.wait_for(|state| state.phase == Phase::Registered && state.registrations == 2)
            .await;
    }
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_row_from_an_old_backup_is_corrected_within_a_heartbeat() {
    for watched in [false, true] {
        let registry = Registry::start();
        let client = registry.client().unwrap();
        // The process had another port before it was restarted with the same ID.
        drop(client.register(web().port(81)).await.unwrap());
        let old = registry.look(State::clone);
        registry
            .until(|state| state.instances().next().is_none())
            .await;
        let me = client.register(web()).await.unwrap();
        let _watch = watched.then(|| client.watch("web").unwrap());
        tokio::time::sleep(Duration::from_secs(40)).await;
        assert_eq!(registry.count("PUT /v1/agent/service/register"), 2);
        let before = Instant::now();
        registry.set_back(old);
        assert_eq!(
            registry.look(|state| state.instance("web-1").unwrap().instance.port),
            81
        );
        registry
            .until(|state| state.instance("web-1").unwrap().instance.port == 80)
            .await;
        assert!(
            before.elapsed() < Duration::from_secs(4),
            "{:?}",
            before.elapsed()
        );
        me.wait_for(|state| state.registrations == 2).await;
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_are_measured_and_sent_with_the_heartbeat() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    registry.until(|state| !state.beats().is_empty()).await;
    let first = registry.look(|state| state.beats()[0].figures);
    assert!(
        first.is_none_or(|figures| figures.throughput.is_none()),
        "no request was handled yet: {first:?}"
    );
    for turn in 0..100 {
        let mut request = me.in_flight().enter();
        tokio::time::sleep(Duration::from_millis(100)).await;
        if turn % 4 == 0 {
            request.fail();
        }
    }
    let beats = registry.look(|state| state.beats().len());
    registry.until(|state| state.beats().len() > beats).await;
    let figures = registry.look(|state| state.beats().last().unwrap().figures.unwrap());
    let latency = figures.latency.unwrap();
    assert!((0.1..=0.13).contains(&latency), "{latency}");
    assert_eq!(figures.error_rate, Some(0.25));
    assert!(
        figures
            .throughput
            .is_some_and(|rate| (6.0..=10.5).contains(&rate)),
        "{figures:?}"
    );
    #[cfg(target_os = "linux")]
    assert!(figures.memory.is_some_and(|bytes| bytes > 1e5));
    // What the application says itself counts, the rest stays measured.
    me.report(Figures {
        latency: Some(9.0),
        ..Figures::default()
    });
    let beats = registry.look(|state| state.beats().len());
    registry.until(|state| state.beats().len() > beats).await;
    let figures = registry.look(|state| state.beats().last().unwrap().figures.unwrap());
    assert_eq!(
        (figures.latency, figures.error_rate),
        (Some(9.0), Some(0.25))
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_row_contains_the_start_time_of_the_process() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    let started = || {
        registry.look(|state| {
            state
                .instance("web-1")
                .unwrap()
                .instance
                .meta
                .get("callboard-started")
                .unwrap()
                .clone()
        })
    };
    let first = started();
    assert!(first.parse::<u64>().unwrap() > 1_600_000_000);
    // The start time is part of the row: when it is removed, the same time is written again.
    tokio::time::sleep(Duration::from_secs(5)).await;
    registry.change(|state| state.alter("web-1", |row| row.instance.meta = Meta::default()));
    me.wait_for(|state| state.registrations == 2).await;
    assert_eq!(started(), first);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn run_until_drained_waits_for_the_stop_signal_and_deregisters() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let me = client.register(web()).await.unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let running =
        tokio::spawn(me.run_until_drained(async { drop(stopped.await) }, Drain::default()));
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert!(registry.has("web-1") && !running.is_finished());
    stop.send(()).unwrap();
    let drained = running.await.unwrap();
    assert!(drained.finished && drained.deregistered && !registry.has("web-1"));
    client.shutdown().await;
}
