//! Watches of a registry with faults: what is published, what never is, and how often the registry
//! is queried.

use std::time::Duration;

use callboard::Error;
use callboard::balance::{PickRequest, Policy};
use callboard::testing::{Fault, Registry, State};
use callboard::watch::Origin;
use callboard_proto::CheckStatus;
use tokio::time::Instant;

const LONG: Duration = Duration::from_secs(300);

#[tokio::test(start_paused = true)]
async fn a_watch_publishes_changes_to_balancers() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    let balancer = client.balancer("WEB", Policy::RoundRobin).unwrap();
    assert_eq!(watch.ready(1, LONG).await.unwrap().members().len(), 1);
    assert_eq!(watch.origin(), Origin::Registry);
    let before = Instant::now();
    registry.add("web", "web-2", 2);
    assert_eq!(watch.changed().await.unwrap().members().len(), 2);
    assert!(
        before.elapsed() < Duration::from_millis(200),
        "a blocking query returns the change, not the next poll"
    );
    assert_eq!(balancer.snapshot().members().len(), 2);
    assert!(balancer.pick(&PickRequest::any()).is_ok());
    registry.change(State::remove_all);
    assert_eq!(
        watch.changed().await.unwrap().members().len(),
        0,
        "the leader confirmed the removal"
    );
    let other = client.watch("web").unwrap();
    assert_eq!(
        other.snapshot().index(),
        watch.snapshot().index(),
        "handles share one watch"
    );
    assert_eq!(
        registry.count("/v1/health/service/web"),
        5,
        "and its queries; one of them asked the leader about the removal"
    );
    client.shutdown().await;
    assert!(matches!(watch.changed().await, Err(Error::Closed)));
    assert!(matches!(client.watch("web"), Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn an_outage_keeps_the_last_snapshot() {
    for fault in [
        Fault::Close,
        Fault::Status(500, "No cluster leader"),
        Fault::Status(429, "slow down"),
        Fault::NoIndex,
        Fault::Hang,
    ] {
        let registry = Registry::start();
        registry.add("web", "web-1", 1);
        let client = registry.client().unwrap();
        let mut watch = client.watch("web").unwrap();
        let balancer = client.balancer("web", Policy::RoundRobin).unwrap();
        watch.ready(1, LONG).await.unwrap();
        registry.fault("", "/v1/health", fault);
        tokio::time::sleep(LONG).await;
        assert_eq!(watch.snapshot().members().len(), 1, "{fault:?}");
        assert!(balancer.pick(&PickRequest::any()).is_ok(), "{fault:?}");
        assert!(watch.error().is_some(), "{fault:?} is visible");
        assert!(
            watch.age().unwrap() >= LONG - Duration::from_secs(60),
            "the age is visible"
        );
        registry.add("web", "web-2", 2);
        registry.heal();
        watch.ready(2, Duration::from_secs(90)).await.unwrap();
        assert!(watch.error().is_none(), "the error of {fault:?} is cleared");
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn queries_are_rare_during_an_outage() {
    let registry = Registry::start();
    registry.fault("", "/v1/health", Fault::Status(500, "rpc error"));
    let client = registry.client().unwrap();
    let _watch = client.watch("web").unwrap();
    tokio::time::sleep(LONG).await;
    let asked = registry.count("/v1/health");
    assert!(
        (20..=60).contains(&asked),
        "{asked} queries in five minutes"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn queries_that_return_immediately_are_rate_limited() {
    let registry = Registry::start();
    registry.fault("", "/", Fault::Hasty);
    let client = registry.client().unwrap();
    let _watch = client.watch("web").unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let asked = registry.count("/v1/health");
    assert!(
        (50..=111).contains(&asked),
        "{asked} queries in ten seconds"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_query_is_visible_and_rarely_repeated() {
    let registry = Registry::start();
    registry.fault("", "/v1/health", Fault::Status(403, "Permission denied"));
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    assert!(matches!(
        watch.ready(1, Duration::from_secs(100)).await,
        Err(Error::NotReady {
            known: 0,
            wanted: 1,
            ..
        })
    ));
    assert_eq!(watch.error().unwrap().status().unwrap().as_u16(), 403);
    assert!(registry.count("/v1/health") <= 6);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_never_replaced_by_an_older_one() {
    let registry = Registry::start();
    registry.add("web", "a", 1);
    // The second server lags from here on. It is used because the first one fails later.
    registry.fault("two", "/v1/health", Fault::Lag);
    for id in ["b", "c"] {
        registry.add("web", id, 1);
    }
    let client = registry.builder().server("two:2").build().unwrap();
    let mut watch = client.watch("web").unwrap();
    let index = watch.ready(3, LONG).await.unwrap().index();
    registry.fault("one", "/v1/health", Fault::Close);
    for _ in 0..1300 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let snapshot = watch.snapshot();
        assert_eq!((snapshot.index(), snapshot.members().len()), (index, 3));
    }
    assert!(
        registry.count("two:2") > 1,
        "the lagging server was queried"
    );
    registry.heal();
    registry.add("web", "d", 1);
    let newest = watch.ready(4, LONG).await.unwrap();
    assert!(newest.index() > index);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_registry_is_accepted_after_the_leader_confirms() {
    let registry = Registry::start();
    for id in ["a", "b", "c"] {
        registry.add("web", id, 1);
    }
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(3, LONG).await.unwrap();
    registry.fault("", "/v1/health", Fault::Close);
    tokio::time::sleep(Duration::from_secs(1)).await;
    registry.lose_data();
    registry.heal();
    while !watch.changed().await.unwrap().members().is_empty() {}
    let log = registry.log();
    assert!(log.iter().any(|line| !line.contains("stale")), "{log:#?}");
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_leader_removes_no_endpoints() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    registry.fault("", "/", Fault::Leaderless);
    registry.change(State::remove_all);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(watch.snapshot().members().len(), 1);
    registry.heal();
    assert_eq!(watch.changed().await.unwrap().members().len(), 0);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_fails_over_to_another_server() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    registry.fault("one", "/", Fault::Close);
    let client = registry.builder().server("two:2").build().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, Duration::from_secs(1)).await.unwrap();
    registry.add("web", "web-2", 1);
    watch.ready(2, Duration::from_secs(1)).await.unwrap();
    assert_eq!(
        registry.count("one:1"),
        1,
        "the server that responds is preferred from then on"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_start_without_servers_uses_the_cache_file() {
    let folder = tempfile::tempdir().unwrap();
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.builder().cache_dir(folder.path()).build().unwrap();
    client.watch("web").unwrap().ready(1, LONG).await.unwrap();
    client.shutdown().await;

    for fault in [Fault::Close, Fault::Hang] {
        let dead = Registry::start();
        dead.fault("", "/", fault);
        let before = Instant::now();
        let client = dead.builder().cache_dir(folder.path()).build().unwrap();
        let mut watch = client.watch("web").unwrap();
        let snapshot = watch.ready(1, LONG).await.unwrap();
        assert!(
            before.elapsed() <= Duration::from_millis(50),
            "{:?}",
            before.elapsed()
        );
        assert_eq!(
            (
                snapshot.members().first().unwrap().endpoint().id(),
                watch.origin()
            ),
            ("web-1", Origin::File)
        );
        dead.add("web", "web-2", 2);
        dead.heal();
        while watch
            .changed()
            .await
            .unwrap()
            .members()
            .first()
            .unwrap()
            .endpoint()
            .id()
            != "web-2"
        {}
        assert_eq!(watch.origin(), Origin::Registry);
        client.shutdown().await;
        // The cache file now contains the snapshot of the second registry.
        registry.client().unwrap().shutdown().await;
        let client = registry.builder().cache_dir(folder.path()).build().unwrap();
        let mut watch = client.watch("web").unwrap();
        while watch
            .snapshot()
            .members()
            .first()
            .is_none_or(|member| member.endpoint().id() != "web-1")
        {
            watch.changed().await.unwrap();
        }
        client.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_number_of_watches_is_limited_and_a_watch_ends_with_its_last_handle() {
    let registry = Registry::start();
    let client = registry.builder().watches_max(2).build().unwrap();
    let one = client.watch("a").unwrap();
    let _two = client.watch("b").unwrap();
    assert!(matches!(
        client.watch("c"),
        Err(Error::Bound { max: 2, .. })
    ));
    drop(one);
    client.watch("c").unwrap();
    assert!(matches!(client.watch(""), Err(Error::Name { .. })));
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_mass_removal_is_withheld_while_the_endpoints_accept_connections() {
    let registry = Registry::start();
    for id in ["a", "b", "c"] {
        registry.add("web", id, 1);
    }
    let (memory, _listener) = callboard::http::memory();
    let client = registry
        .builder()
        .mass_removal_dialer(callboard::http::Dialer::Memory(memory))
        .build()
        .unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(3, LONG).await.unwrap();
    registry.lose_data();
    while watch.held().is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(
        (
            watch.held().unwrap().missing,
            watch.snapshot().members().len()
        ),
        (3, 3)
    );
    let text = watch.error().unwrap().to_string();
    assert!(
        text.contains(
            "no longer lists 3 endpoints (now 0), but 3 of 3 dialed still accept connections"
        ),
        "{text}"
    );
    assert!(registry.count("consistent") >= 1, "the leader was queried");
    // The instances return one after the other; no endpoint is removed in between.
    for id in ["a", "b", "c"] {
        registry.add("web", id, 1);
        for _ in 0..3000 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!(watch.snapshot().members().len(), 3);
        }
    }
    while watch.held().is_some() {
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(watch.snapshot().members().len(), 3);
    }
    assert!(watch.error().is_none());
    // An intended removal is applied too, but later.
    let before = Instant::now();
    registry.change(State::remove_all);
    assert_eq!(watch.changed().await.unwrap().members().len(), 0);
    assert!(
        (29..=33).contains(&before.elapsed().as_secs()),
        "{:?}",
        before.elapsed()
    );
    assert!(watch.held().is_none());
    let views = client.stats().watches();
    assert_eq!(
        (views.len(), &*views[0].service, views[0].known),
        (1, "web", 0)
    );
    assert!(
        views[0].origin == Origin::Registry && views[0].error.is_none() && views[0].age.is_some()
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_only_instance_leaves_at_once_also_where_no_lineage_is_stated() {
    let registry = Registry::start();
    registry.add("web", "a", 1);
    let (memory, _listener) = callboard::http::memory();
    let client = registry
        .builder()
        .mass_removal_dialer(callboard::http::Dialer::Memory(memory))
        .build()
        .unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    registry.remove("a");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(watch.snapshot().members().is_empty());
}

#[tokio::test(start_paused = true)]
async fn heartbeats_that_an_outage_of_the_registry_lost_stop_no_call() {
    for (output, is_called) in [("TTL expired", true), ("disk full", false)] {
        let registry = Registry::start();
        registry.add("web", "a", 1);
        let client = registry.client().unwrap();
        let balancer = client.balancer("web", Policy::default()).unwrap();
        client.watch("web").unwrap().ready(1, LONG).await.unwrap();

        registry.fault("", "/", Fault::Close);
        registry.hang_up();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(registry.set_status("a", CheckStatus::Critical, output));
        registry.heal();

        tokio::time::sleep(Duration::from_secs(50)).await;
        assert_eq!(balancer.snapshot().eligible_len(), 0);
        let picked = balancer.pick(&PickRequest::any());
        assert_eq!(picked.is_ok(), is_called, "{output}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mass_removal_of_unreachable_endpoints_is_applied_immediately() {
    let registry = Registry::start();
    for id in ["a", "b", "c", "d"] {
        registry.add("web", id, 1);
    }
    let (memory, listener) = callboard::http::memory();
    drop(listener);
    let client = registry
        .builder()
        .mass_removal_dialer(callboard::http::Dialer::Memory(memory))
        .build()
        .unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(4, LONG).await.unwrap();
    let before = Instant::now();
    registry.change(|state| {
        for id in ["b", "c", "d"] {
            state.remove(id);
        }
    });
    assert_eq!(watch.changed().await.unwrap().members().len(), 1);
    assert!(
        before.elapsed() < Duration::from_millis(500),
        "{:?}",
        before.elapsed()
    );
    assert!(registry.count("consistent") == 1 && watch.held().is_none());
    // The removal of an endpoint that was already critical needs no confirmation.
    registry.set_status("a", CheckStatus::Critical, "");
    watch.changed().await.unwrap();
    registry.change(State::remove_all);
    assert_eq!(watch.changed().await.unwrap().members().len(), 0);
    assert_eq!(registry.count("consistent"), 1);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_cache_file_is_ignored_and_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let start = || registry.builder().cache_dir(folder.path()).build().unwrap();
    let client = start();
    client.watch("web").unwrap().ready(1, LONG).await.unwrap();
    client.shutdown().await;
    let file = std::fs::read_dir(folder.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let whole = std::fs::read(&file).unwrap();
    std::fs::write(&file, &whole[..whole.len() / 2]).unwrap();

    registry.fault("", "/", Fault::Close);
    let client = start();
    let mut watch = client.watch("web").unwrap();
    assert!(matches!(
        watch.ready(1, Duration::from_secs(5)).await,
        Err(Error::NotReady { known: 0, .. })
    ));
    assert_eq!((watch.origin(), watch.age()), (Origin::Nowhere, None));
    registry.heal();
    watch.ready(1, LONG).await.unwrap();
    client.shutdown().await;

    registry.fault("", "/", Fault::Close);
    let client = start();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    assert_eq!(watch.origin(), Origin::File);
    client.shutdown().await;
}
