//! The request builder: what a server receives, and how responses and mistakes are reported.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::{get, post};
use callboard::axum::{Serving, serve};
use callboard::balance::Policy;
use callboard::call::Reason;
use callboard::testing::Registry;
use callboard::tower::HashKey;
use callboard::{Client, Error, Service, ServiceClient};
use http::StatusCode;
use tokio::net::TcpListener;

use crate::world::{Action, World, status};

fn scripted(action: Action) -> (Registry, World, ServiceClient) {
    let registry = Registry::start();
    let world = World::new(move |_, _| action.clone());
    for port in 1..=4 {
        registry.add("users", &format!("users-{port}"), port);
    }
    let users = registry
        .client()
        .unwrap()
        .service_with("users", Policy::default(), world.settings())
        .unwrap();
    (registry, world, users)
}

/// Serves `users`, which echoes bodies and tells the caller's address.
pub(crate) async fn serve_users(client: &Client) -> Serving {
    let router = Router::new()
        .route("/echo", post(|body: String| async { body }))
        .route(
            "/caller",
            get(|ConnectInfo(caller): ConnectInfo<SocketAddr>| async move { caller.to_string() }),
        );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    serve(listener, router)
        .register(client, Service::new("users"))
        .start()
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_part_reaches_the_server() {
    let (_registry, world, users) = scripted(status(200));
    let request = users
        .post("/orders?a=1")
        .query(&[("b", "x &y")])
        .query(&[("c", None::<u8>)])
        .header("x-count", 3);
    tokio::spawn(request.bearer_auth("secret").json(&[1, 2]).send())
        .await
        .unwrap()
        .unwrap();
    let request = users
        .put("/form")
        .query(&[("a", 1)])
        .basic_auth("u", Some("p"))
        .form(&[("k", "ü")]);
    assert!(!format!("{request:?}").contains("dTpw"));
    request.send().await.unwrap();
    let [json, form] = &world.sent()[..] else {
        panic!("{:?}", world.sent())
    };
    assert_eq!(
        (&*json.target, &*json.body),
        ("/orders?a=1&b=x+%26y", &b"[1,2]"[..])
    );
    let headers = ["content-type", "content-length", "authorization", "x-count"]
        .map(|name| json.header(name).unwrap());
    assert_eq!(headers, ["application/json", "5", "Bearer secret", "3"]);
    assert_eq!(
        (&*form.target, &*form.body),
        ("/form?a=1", &b"k=%C3%BC"[..])
    );
    assert_eq!(form.header("authorization"), Some("Basic dTpw"));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_part_is_named_and_nothing_is_sent() {
    let (_registry, world, users) = scripted(status(200));
    for (request, name) in [
        (users.get("orders"), "path"),
        (users.get("/a b"), "path"),
        (users.get("/").query(&7), "query"),
        (users.get("/").header("a", "b\n"), "header"),
        (users.post("/").form(&7), "body"),
    ] {
        let error = request.send().await.unwrap_err();
        assert!(
            matches!(error, Error::InvalidRequest { part, .. } if part == name),
            "{error}"
        );
    }
    assert!(world.sent().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_timeout_starts_when_the_request_is_sent() {
    let (_registry, world, users) = scripted(Action::Hang);
    let request = users.get("/").timeout(Duration::from_secs(5));
    tokio::time::sleep(Duration::from_secs(60)).await;
    let error = request.send().await.unwrap_err();
    assert!(error.is_timeout());
    assert!(
        matches!(&error, Error::Call(call) if call.reason == Reason::Deadline),
        "{error}"
    );
    assert_eq!(world.sent()[0].header("callboard-timeout-ms"), Some("5000"));
}

#[tokio::test(start_paused = true)]
async fn a_hash_key_works_with_the_default_policy() {
    let (_registry, _world, users) = scripted(status(200));
    let endpoint = async |key: u8| {
        users
            .get("/")
            .hash_key([key])
            .send()
            .await
            .unwrap()
            .endpoint()
            .port()
    };
    let mut used = BTreeSet::new();
    for key in 0..30 {
        used.insert(endpoint(key).await);
        assert_eq!(endpoint(key).await, endpoint(key).await);
    }
    assert!(used.len() > 1);
}

#[tokio::test(start_paused = true)]
async fn an_integer_is_the_same_key_as_its_text() {
    let (_registry, _world, users) = scripted(status(200));
    for id in 0..30_u64 {
        let by_number = users.get("/").hash_key(id).send().await.unwrap();
        let by_text = users.get("/").hash_key(id.to_string()).send().await;
        assert_eq!(by_number.endpoint().id(), by_text.unwrap().endpoint().id());
    }
    assert_eq!(HashKey::of(-7), HashKey::of("-7"));
}

#[tokio::test]
async fn responses_are_decoded_and_connections_are_shared() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let _serving = serve_users(&client).await;
    let users = || client.service("users").unwrap();
    let mut connections = BTreeSet::new();
    for _ in 0..10 {
        connections.insert(
            users()
                .get("/caller")
                .send()
                .await
                .unwrap()
                .text()
                .await
                .unwrap(),
        );
    }
    assert!(connections.len() < 5, "{connections:?}");
    let echo = async || {
        users()
            .post("/echo")
            .json(&[1, 2])
            .send()
            .await
            .unwrap()
            .error_for_status()
            .unwrap()
    };
    assert_eq!(echo().await.json::<Vec<u8>>().await.unwrap(), [1, 2]);
    let error = echo().await.json::<String>().await.unwrap_err();
    assert!(error.to_string().contains("POST /echo (200 OK)"), "{error}");
    let error = users()
        .delete("/echo")
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap_err();
    assert_eq!(error.status(), Some(StatusCode::METHOD_NOT_ALLOWED));
    client.shutdown().await;
    assert!(matches!(client.service("users"), Err(Error::Closed)));
}

#[tokio::test]
async fn a_body_has_a_length_and_is_a_stream_that_can_time_out() {
    use futures_util::StreamExt as _;

    use crate::adapters::backend::{Frames, catalog, server};

    let half = |_| {
        http::Response::builder()
            .header("content-length", 8)
            .body(Frames::endless(b"half"))
            .unwrap()
    };
    let balancer = catalog(&[server(half).await.0]).balancer("users", Policy::default());
    let users = ServiceClient::from(callboard::call::HttpService::new(balancer));
    let response = users
        .get("/")
        .timeout(Duration::from_secs(600))
        .send()
        .await
        .unwrap();
    assert_eq!(response.content_length(), Some(8));
    let mut parts = response.bytes_stream();
    assert_eq!(parts.next().await.unwrap().unwrap(), "half");
    tokio::time::pause();
    assert!(parts.next().await.unwrap().unwrap_err().is_timeout());
    assert!(!users.get("no slash").send().await.unwrap_err().is_timeout());
}
