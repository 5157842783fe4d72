//! Registration, heartbeats and watches.

use std::time::Duration;

use callboard::balance::{PickRequest, Policy};
use callboard::{Client, Drain, Service};
use callboard_proto::CheckStatus;
use callboard_proto::api::agent::ServiceRequest;
use callboard_proto::api::check::CheckRequest;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::check::AggregatedStatus;
use callboard_proto::duration::GoDuration;

use crate::contract::server::Server;
use crate::contract::{TIME_MAX, in_time, unique};

fn service(name: &str) -> Service {
    Service::new(name)
        .id(format!("{name}-1"))
        .address("127.0.0.1")
        .port(8080)
}

async fn rows(client: &Client, name: &str) -> Vec<ServiceEntry> {
    client
        .health()
        .service(name, false, &ReadOptions::default())
        .await
        .expect("reading health succeeds")
        .value
}

/// Waits by blocking queries until the entries of a service satisfy a condition.
async fn until(client: &Client, name: &str, wanted: impl Fn(&[ServiceEntry]) -> bool) {
    let waiting = async {
        let mut options = ReadOptions {
            wait: Some(Duration::from_secs(5)),
            ..ReadOptions::default()
        };
        loop {
            let Ok(read) = client.health().service(name, false, &options).await else {
                // The server may be restarting.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            if wanted(&read.value) {
                return;
            }
            options.index = options
                .index
                .is_none_or(|old| read.meta.index >= old)
                .then_some(read.meta.index);
        }
    };
    in_time(&format!("the entries of {name}"), waiting).await;
}

pub(crate) async fn an_instance_is_registered_found_and_deregistered(server: &mut dyn Server) {
    let client = server.client();
    let name = unique("web");
    let me = client
        .register(service(&name).tags(["v2"]).meta("zone", "a").weight(7))
        .await
        .expect("registering succeeds");
    let shown = rows(&client, &name).await;
    let row = &shown[0].service;
    assert_eq!(
        (shown.len(), row.id.as_str(), row.port, row.weights.passing),
        (1, me.id(), 8080, 7)
    );
    assert_eq!(
        (&*row.tags[0], row.meta.get("zone").map(|zone| &**zone)),
        ("v2", Some("a"))
    );
    assert_eq!(
        shown[0].status(),
        AggregatedStatus::Status(CheckStatus::Passing)
    );
    let listed = client
        .catalog()
        .services(&ReadOptions::default())
        .await
        .expect("listing succeeds")
        .value;
    assert_eq!(
        listed.get(&name).map(Vec::as_slice),
        Some(&["v2".to_owned()][..])
    );
    let drain = Drain {
        settle: Duration::from_millis(100),
        grace: Duration::from_secs(1),
    };
    let drained = me.drain(drain).await;
    assert!(drained.finished && drained.deregistered);
    assert!(rows(&client, &name).await.is_empty());
    client.shutdown().await;
}

pub(crate) async fn a_status_and_a_missed_heartbeat_are_visible(server: &mut dyn Server) {
    let client = server.client();
    let name = unique("web");
    let me = client
        .register(service(&name).ttl(Duration::from_secs(3)))
        .await
        .expect("registering succeeds");
    let is = |status: CheckStatus| {
        move |rows: &[ServiceEntry]| {
            rows.first()
                .is_some_and(|row| row.status() == AggregatedStatus::Status(status))
        }
    };
    me.set_status(CheckStatus::Warning, "full");
    until(&client, &name, is(CheckStatus::Warning)).await;
    me.set_status(CheckStatus::Passing, "");
    until(&client, &name, is(CheckStatus::Passing)).await;
    in_time("beats", me.wait_for(|state| state.beats >= 4)).await;
    assert!(is(CheckStatus::Passing)(&rows(&client, &name).await));
    drop(me);
    until(&client, &name, <[ServiceEntry]>::is_empty).await;

    // Registered without heartbeats.
    let ttl = GoDuration::from(Duration::from_secs(1));
    let check = CheckRequest {
        ttl,
        status: "passing".into(),
        ..CheckRequest::default()
    };
    let silent = ServiceRequest {
        name: name.clone(),
        check: Some(check),
        ..ServiceRequest::default()
    };
    client
        .agent()
        .register_service(&silent)
        .await
        .expect("registering succeeds");
    until(&client, &name, is(CheckStatus::Critical)).await;
    client
        .agent()
        .deregister_service(&name)
        .await
        .expect("deregistering succeeds");
    client.shutdown().await;
}

pub(crate) async fn a_lost_registration_is_repeated(server: &mut dyn Server) {
    let client = server
        .builder()
        .audit_every(Duration::from_secs(1))
        .build()
        .expect("the settings are valid");
    let name = unique("web");
    let me = client
        .register(service(&name).ttl(Duration::from_secs(3)))
        .await
        .expect("registering succeeds");
    server.lose_data();
    until(&client, &name, |rows| rows.len() == 1).await;
    in_time(
        "the second registration",
        me.wait_for(|state| state.registrations >= 2),
    )
    .await;
    client.shutdown().await;
}

pub(crate) async fn a_watch_follows_changes(server: &mut dyn Server) {
    let client = server.client();
    let other = server.client();
    let name = unique("web");
    let mut watch = client.watch(&name).expect("the name is valid");
    let balancer = client
        .balancer(&name, Policy::RoundRobin)
        .expect("the name is valid");
    let first = other
        .register(service(&name))
        .await
        .expect("registering succeeds");
    assert_eq!(
        watch
            .ready(1, TIME_MAX)
            .await
            .expect("the instances are found in time")
            .members()
            .len(),
        1
    );
    assert_eq!(
        balancer
            .pick(&PickRequest::any())
            .expect("an endpoint is available")
            .endpoint()
            .id(),
        first.id()
    );
    let second = other
        .register(service(&name).id("second").port(8081))
        .await
        .expect("registering succeeds");
    watch
        .ready(2, TIME_MAX)
        .await
        .expect("the instances are found in time");
    second.set_status(CheckStatus::Critical, "broken");
    let critical = async {
        while watch.snapshot().eligible_len() != 1 {
            watch.changed().await.expect("the watch is open");
        }
    };
    in_time("an endpoint without critical checks", critical).await;
    drop(second);
    let gone = async {
        while watch.snapshot().members().len() != 1 {
            watch.changed().await.expect("the watch is open");
        }
    };
    in_time("the remaining endpoint", gone).await;
    client.shutdown().await;
    other.shutdown().await;
}

pub(crate) async fn a_watch_survives_a_decreasing_index(server: &mut dyn Server) {
    let client = server
        .builder()
        .wait(Duration::from_secs(2))
        .build()
        .expect("the settings are valid");
    let name = unique("web");
    for id in 0..5 {
        let one = ServiceRequest {
            id: format!("{name}-{id}"),
            name: name.clone(),
            port: 1,
            ..ServiceRequest::default()
        };
        client
            .agent()
            .register_service(&one)
            .await
            .expect("registering succeeds");
    }
    let mut watch = client.watch(&name).expect("the name is valid");
    let before = watch
        .ready(5, TIME_MAX)
        .await
        .expect("the instances are found in time")
        .index();
    server.lose_data();
    let again = ServiceRequest {
        id: "again".into(),
        name: name.clone(),
        port: 2,
        ..ServiceRequest::default()
    };
    client
        .agent()
        .register_service(&again)
        .await
        .expect("registering succeeds");
    let only = async {
        // Callers remove the old instances because their ports refuse connections.
        while watch
            .snapshot()
            .members()
            .iter()
            .map(|member| member.endpoint().id())
            .ne(["again"])
        {
            watch.changed().await.expect("the watch is open");
        }
        watch.snapshot().index()
    };
    let after = in_time("the new instance", only).await;
    assert!(
        after < before,
        "the index decreased from {before} to {after}"
    );
    client.shutdown().await;
}

pub(crate) async fn invalid_requests_are_refused(server: &mut dyn Server) {
    let client = server.client();
    let name = unique("web");
    let refused = client
        .register(service(&name).address("0.0.0.0"))
        .await
        .expect_err("0.0.0.0 is refused");
    assert!(
        refused
            .status()
            .is_some_and(|status| status.is_client_error())
            && !refused.is_retryable(),
        "{refused}"
    );
    let results = [
        client
            .agent()
            .update_check("no-such-check", CheckStatus::Passing, "", None)
            .await,
        client.agent().deregister_service("no-such-instance").await,
    ];
    let statuses = results.map(|result| {
        result
            .err()
            .map_or(200, |error| error.status().expect("a status").as_u16())
    });
    assert_eq!(statuses, server.unknown_id_statuses());
    let index = ReadOptions {
        filter: Some("no sense".into()),
        ..ReadOptions::default()
    };
    let bad = client
        .health()
        .service(&name, false, &index)
        .await
        .expect_err("a malformed filter is refused");
    assert!(
        bad.status().is_some_and(|status| status.as_u16() >= 400),
        "{bad}"
    );
    client.shutdown().await;
}
