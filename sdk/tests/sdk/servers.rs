//! Several control nodes: which one is queried, when a second one is queried too, and over how many
//! connections.

use std::time::Duration;

use callboard::testing::{Fault, Registry};
use callboard_proto::api::query::ReadOptions;
use tokio::time::Instant;

const LONG: Duration = Duration::from_secs(300);

#[tokio::test(start_paused = true)]
async fn a_slow_read_is_hedged_on_another_server() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    registry.fault("one", "/", Fault::Hang);
    let client = registry.builder().server("two:2").build().unwrap();
    let before = Instant::now();
    client
        .health()
        .service("web", false, &ReadOptions::default())
        .await
        .unwrap();
    assert!(
        before.elapsed() <= Duration::from_millis(150),
        "{:?}",
        before.elapsed()
    );
    assert_eq!((registry.count("one:1"), registry.count("two:2")), (1, 1));
    // The slow server is now avoided.
    client
        .health()
        .service("web", false, &ReadOptions::default())
        .await
        .unwrap();
    assert_eq!(registry.count("one:1"), 1);
    registry.heal();
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn writes_and_blocking_queries_are_not_hedged() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.builder().server("two:2").build().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    registry
        .until_heard(|registry| registry.count("wait=") > 0)
        .await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(
        registry.count("wait="),
        1,
        "a blocking query of fifty seconds is not repeated"
    );
    registry.fault("", "/v1/agent/service/deregister", Fault::Hang);
    let slow = client.raw().request_within(
        http::Method::PUT,
        "/v1/agent/service/deregister/x",
        "",
        Duration::from_secs(5),
    );
    assert!(slow.await.is_err());
    assert_eq!(registry.count("deregister"), 1);
    registry.heal();
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn reads_of_the_own_node_do_not_try_out_other_servers() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.builder().server("two:2").build().unwrap();

    for _ in 0..3 {
        let path = "/v1/agent/service/web-1";
        let read = client.raw().request(http::Method::GET, path, "");
        assert!(read.await.unwrap().status.is_success());
        tokio::time::sleep(LONG).await;
    }
    assert_eq!((registry.count("one:1"), registry.count("two:2")), (3, 0));
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn hedged_reads_have_a_budget() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.builder().server("two:2").build().unwrap();
    registry.fault("", "/", Fault::Hang);
    let reads: Vec<_> = (0..100)
        .map(|_| {
            let client = client.clone();
            tokio::spawn(async move {
                client
                    .health()
                    .service("web", false, &ReadOptions::default())
                    .await
            })
        })
        .collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let asked = registry.count("/v1/health/service/web");
    assert!(
        (101..=110).contains(&asked),
        "{asked} requests for a hundred slow reads"
    );
    registry.heal();
    for read in reads {
        read.await.unwrap().unwrap();
    }
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn blocking_queries_share_one_http2_connection() {
    let registry = Registry::start();
    registry.speak_http2(Some(200));
    let client = registry.client().unwrap();
    let mut watches: Vec<_> = (0..40)
        .map(|n| client.watch(&format!("s{n}")).unwrap())
        .collect();
    for watch in &mut watches {
        watch.changed().await.unwrap();
    }
    // Each watch sends a first read, and then a blocking query.
    registry
        .until_heard(|registry| registry.traffic().over_http2 == 80)
        .await;
    let connections = registry.traffic().connections;
    registry.change(|_| {});
    // All queries return, and are sent again.
    registry
        .until_heard(|registry| registry.traffic().over_http2 == 120)
        .await;
    assert_eq!(
        registry.traffic().connections,
        connections,
        "no further connection was opened"
    );
    assert_eq!(registry.count("wait="), 80);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_limit_of_streams_per_connection_blocks_no_query() {
    let registry = Registry::start();
    registry.speak_http2(Some(2));
    let client = registry.client().unwrap();
    let mut watches: Vec<_> = (0..7)
        .map(|n| client.watch(&format!("s{n}")).unwrap())
        .collect();
    for watch in &mut watches {
        watch.changed().await.unwrap();
    }
    // After the first reads all seven queries arrive, although each blocks for a minute.
    let before = Instant::now();
    registry
        .until_heard(|registry| registry.traffic().over_http2 == 14)
        .await;
    assert!(
        before.elapsed() < Duration::from_secs(1),
        "{:?}",
        before.elapsed()
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_protocol_of_an_http1_server_is_detected_once() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    for n in 2..10 {
        registry.add("web", &format!("web-{n}"), 1);
        watch.ready(n, LONG).await.unwrap();
    }
    let traffic = registry.traffic();
    assert_eq!(
        (traffic.over_http2, traffic.connections),
        (0, 2),
        "one to detect the protocol, and one for requests"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn http2_is_detected_after_an_upgrade_of_the_server() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    registry
        .until_heard(|registry| registry.count("wait=") > 0)
        .await;
    registry.speak_http2(Some(100));
    registry.fault("", "/v1/health", Fault::Close);
    tokio::time::sleep(Duration::from_secs(1)).await;
    registry.heal();
    registry
        .until_heard(|registry| registry.traffic().over_http2 >= 1)
        .await;
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn http1_is_detected_after_a_downgrade_of_the_server() {
    let registry = Registry::start();
    registry.speak_http2(Some(100));
    registry.add("web", "web-1", 1);
    let client = registry.client().unwrap();
    let mut watch = client.watch("web").unwrap();
    watch.ready(1, LONG).await.unwrap();
    registry
        .until_heard(|registry| registry.traffic().over_http2 == 2)
        .await;
    registry.speak_http2(None);
    registry.fault("", "/v1/health", Fault::Close);
    tokio::time::sleep(Duration::from_secs(1)).await;
    registry.heal();
    registry.add("web", "web-2", 2);
    watch.ready(2, LONG).await.unwrap();
    registry
        .until_heard(|registry| registry.count("wait=") >= 2)
        .await;
    assert_eq!(registry.traffic().over_http2, 2);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn traffic_summaries_go_only_where_they_are_wanted() {
    const STORED: (&str, Fault) = (
        "PUT /v1/traffic",
        Fault::Status(200, r#"{"Stored": true, "NextMs": 5000}"#),
    );
    // A minute of calls, then a minute without.
    for (case, on, (path, fault), expected) in [
        ("a control node", true, STORED, 13..=15),
        ("switched off", false, STORED, 0..=0),
        (
            "Consul",
            true,
            ("OPTIONS /v1/openapi.json", Fault::Status(404, "")),
            0..=0,
        ),
        (
            "no permission",
            true,
            (STORED.0, Fault::Status(403, "")),
            24..=27,
        ),
    ] {
        let registry = Registry::start();
        registry.add("web", "web-1", 80);
        registry.fault("", path, fault);
        let client = registry.builder().report_traffic(on).build().unwrap();
        let balancer = client
            .balancer("web", callboard::balance::Policy::default())
            .unwrap();
        assert!(balancer.ready().await);
        for _ in 0..60 {
            balancer
                .pick(&callboard::balance::PickRequest::any())
                .unwrap()
                .finish(callboard::balance::Outcome::Success);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let sent = registry.count("/v1/traffic");
        assert!(expected.contains(&sent), "{case}: {sent} summaries");
    }
}
