//! reqwest with the middleware, and with the resolver.

use std::sync::Arc;
use std::time::Duration;

use callboard::Directory;
use callboard::balance::{Policy, hash};
use callboard::call::{Reason, RetryBudget};
use callboard::reqwest::Balance;
use callboard::testing::Registry;
use callboard::tower::HashKey;
use callboard::watch::Catalog;
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware, Error};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use crate::adapters::backend::{Frames, catalog, closed_port, echo, failures, in_flight, server};

fn round_robin(catalog: &Catalog) -> Directory {
    Directory::from(catalog).settings(Policy::RoundRobin)
}

fn client(balance: Balance) -> ClientWithMiddleware {
    ClientBuilder::new(reqwest::Client::new())
        .with(balance)
        .build()
}

fn call_error(error: Error) -> callboard::call::CallError {
    let Error::Middleware(error) = error else {
        panic!("{error}")
    };
    match error.downcast::<callboard::Error>().unwrap() {
        callboard::Error::Call(call) => *call,
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn requests_are_balanced_and_refused_connections_retried() {
    let first = echo().await;
    let second = echo().await;
    let catalog = catalog(&[first.0, closed_port(), second.0]);
    let client = client(Balance::new(round_robin(&catalog)));
    let balancer = catalog.balancer("users", Policy::RoundRobin);
    for _ in 0..6 {
        let response = client
            .post("http://users:1/a")
            .body("once")
            .send()
            .await
            .unwrap();
        assert!(
            [first.0, second.0]
                .map(|address| Some(address.port()))
                .contains(&response.url().port())
        );
        assert_eq!(
            response.text().await.unwrap(),
            "POST /a users:1",
            "the host header is the caller's"
        );
        let response = client
            .get("http://users.service.consul/a")
            .send()
            .await
            .unwrap();
        assert_eq!(
            response.text().await.unwrap(),
            "GET /a users.service.consul"
        );
    }
    assert_eq!(first.1.counts().1 + second.1.counts().1, 12);
    assert!(first.1.counts().1.abs_diff(second.1.counts().1) <= 2);
    assert_eq!((failures(&balancer), in_flight(&balancer)), (1, 0));
}

#[tokio::test]
async fn a_call_is_in_flight_until_its_body_is_read_or_dropped() {
    let (whole, _) = echo().await;
    let (half, _) = server(|_| http::Response::new(Frames::endless(b"half"))).await;
    for address in [whole, half] {
        let catalog = catalog(&[address]);
        let balancer = catalog.balancer("users", Policy::default());
        let client = client(Balance::new(&catalog));
        let mut response = client.get("http://users/").send().await.unwrap();
        assert!(response.chunk().await.unwrap().is_some());
        if address == half {
            assert_eq!(in_flight(&balancer), 1);
        } else {
            assert!(response.chunk().await.unwrap().is_none());
            assert_eq!(
                in_flight(&balancer),
                0,
                "although the response still exists"
            );
        }
        drop(response);
        assert_eq!((in_flight(&balancer), failures(&balancer)), (0, 0));
    }
}

#[tokio::test]
async fn only_idempotent_requests_are_retried_after_a_broken_connection() {
    // Reads a request, and closes the connection.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closing = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 1024]).await;
        }
    });
    let (good, received) = echo().await;
    let catalog = catalog(&[closing, good]);
    let client = client(Balance::new(round_robin(&catalog)));
    let mut broken = 0;
    for _ in 0..4 {
        if let Err(error) = client.post("http://users/").body("pay").send().await {
            let error = call_error(error);
            assert_eq!((error.reason, error.attempts.len()), (Reason::Broken, 1));
            broken += 1;
        }
    }
    assert_eq!((broken, received.counts().1), (2, 2));
    for _ in 0..4 {
        client
            .get("http://users/")
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
    }
    assert_eq!(received.counts().1, 6);
}

#[tokio::test]
async fn an_error_lists_all_attempts_and_retries_need_budget() {
    let catalog = catalog(&[closed_port(), closed_port()]);
    let error = call_error(
        client(Balance::new(&catalog))
            .get("http://users/?secret")
            .send()
            .await
            .unwrap_err(),
    );
    assert_eq!(
        (error.reason, error.attempts.len(), error.is_unsent()),
        (Reason::Connect, 4, true),
        "two rounds"
    );
    let text = error.to_string();
    assert!(
        text.contains("calling users: no connection") && !text.contains("secret"),
        "{text}"
    );
    let budget = Arc::new(RetryBudget::new(0.0, 0));
    let error = call_error(
        client(Balance::with(&catalog, 3, budget))
            .get("http://users/")
            .send()
            .await
            .unwrap_err(),
    );
    assert!(error.budget_spent && error.attempts.len() == 1);
    let error = call_error(
        client(Balance::new(&catalog))
            .get("http://unknown/")
            .send()
            .await
            .unwrap_err(),
    );
    assert_eq!((error.reason, error.known), (Reason::NoEndpoint, 0));
}

#[tokio::test]
async fn server_errors_and_timeouts_are_failures_of_the_endpoint() {
    let (failing, _) = server(|_| {
        http::Response::builder()
            .status(503)
            .body(Frames::data("failing"))
            .unwrap()
    })
    .await;
    let failing_catalog = catalog(&[failing]);
    let response = client(Balance::new(&failing_catalog))
        .get("http://users/")
        .send()
        .await
        .unwrap();
    assert_eq!(response.status(), reqwest::StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(
        failures(&failing_catalog.balancer("users", Policy::default())),
        1
    );

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let late = catalog(&[listener.local_addr().unwrap()]);
    let call = client(Balance::new(&late))
        .get("http://users/")
        .timeout(Duration::from_millis(50))
        .send();
    let error = call.await.unwrap_err();
    assert!(error.is_timeout(), "{error:?}");
    let balancer = late.balancer("users", Policy::default());
    assert_eq!((failures(&balancer), in_flight(&balancer)), (1, 0));
    let impatient = reqwest::Client::builder()
        .timeout(Duration::from_millis(50))
        .build()
        .unwrap();
    let impatient = ClientBuilder::new(impatient)
        .with(Balance::new(&late))
        .build();
    assert!(
        impatient
            .post("http://users/")
            .send()
            .await
            .unwrap_err()
            .is_timeout()
    );
    drop(listener);
}

#[tokio::test]
async fn a_hash_key_selects_an_endpoint_and_other_hosts_are_not_balanced() {
    let backends = [echo().await, echo().await, echo().await];
    let catalog = catalog(&[backends[0].0, backends[1].0, backends[2].0]);
    let client = client(Balance::new(
        Directory::from(&catalog).settings_of("users", Policy::RING_HASH),
    ));
    let mut ports = Vec::new();
    for key in ["a", "b", "a", "b"] {
        let key = HashKey(hash::key(key.as_bytes()));
        ports.push(
            client
                .get("http://users/")
                .with_extension(key)
                .send()
                .await
                .unwrap()
                .url()
                .port(),
        );
    }
    assert_eq!(ports[..2], ports[2..]);
    let outside = format!("http://{}/out", backends[0].0);
    assert_eq!(
        client
            .get(outside)
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap(),
        format!("GET /out {}", backends[0].0)
    );
}

#[tokio::test]
async fn a_forgotten_service_is_watched_again_until_the_shutdown() {
    let [old, new] = [echo().await.0.port(), echo().await.0.port()];
    let registry = Registry::start();
    registry.add("users", "old", old);
    let callboard = registry.client().unwrap();
    let client = client(Balance::new(&callboard));
    let call = || client.get("http://users/").send();
    for _ in 0..2 {
        assert_eq!(call().await.unwrap().url().port(), Some(old));
    }

    callboard.forget("users");
    registry.remove("old");
    registry.add("users", "new", new);
    for _ in 0..2 {
        assert_eq!(call().await.unwrap().url().port(), Some(new));
    }

    callboard.shutdown().await;
    assert!(call().await.is_err());
}
