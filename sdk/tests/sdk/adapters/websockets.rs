//! Upgraded connections, which only the application can close: it gets a signal, and the truth.

use std::time::Duration;

use axum::extract::Request;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use callboard::axum::{Draining, Serving};
use callboard::balance::Policy;
use callboard::testing::Registry;
use callboard::{CheckStatus, Client, Drain, Service};
use http::StatusCode;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::serve::listener;

const MINUTE: Duration = Duration::from_secs(60);
const UPGRADE: [(&str, &str); 2] = [("connection", "upgrade"), ("upgrade", "websocket")];

type Socket = TokioIo<Upgraded>;

/// Starts a server that hands each upgraded connection to `converse`, and opens one.
async fn connected<F: Future<Output = ()> + Send + 'static>(
    client: &Client,
    grace: Duration,
    converse: fn(Socket, Draining) -> F,
) -> (Serving, Socket) {
    let upgrade = move |Extension(draining): Extension<Draining>, request: Request| async move {
        tokio::spawn(async move {
            let upgraded = hyper::upgrade::on(request).await.unwrap();
            converse(TokioIo::new(upgraded), draining).await;
        });
        (StatusCode::SWITCHING_PROTOCOLS, UPGRADE).into_response()
    };
    let settle = Duration::ZERO;
    let server = callboard::axum::serve(listener().await, Router::new().route("/", get(upgrade)))
        .drain(Drain { settle, grace })
        .register(client, Service::new("chat").id("chat-1"));
    let server = server.start().await.unwrap();

    let chat = client.http::<String>("chat", Policy::default()).unwrap();
    let response = chat.send(upgrade_request()).await.unwrap();
    let socket = hyper::upgrade::on(response).await.unwrap();
    (server, TokioIo::new(socket))
}

fn upgrade_request() -> http::Request<String> {
    let add = |request: http::request::Builder, (name, value)| request.header(name, value);
    let request = UPGRADE.into_iter().fold(http::Request::get("/"), add);
    request.body(String::new()).unwrap()
}

/// Writes until the connection breaks.
async fn chatter(socket: &mut Socket) {
    while socket.write_all(b".").await.is_ok() {
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_drain_signals_a_busy_websocket_and_waits_for_its_close() {
    let registry = Registry::start();
    let converse = |mut socket: Socket, draining: Draining| async move {
        tokio::select! {
            () = chatter(&mut socket) => {}
            () = draining.begun() => {}
        }
        sleep(Duration::from_millis(200)).await;
        socket.write_all(b"bye").await.unwrap();
    };
    let (server, mut socket) = connected(&registry.client().unwrap(), MINUTE, converse).await;

    assert!(server.drain().await.finished);
    let mut received = String::new();
    socket.read_to_string(&mut received).await.unwrap();
    assert!(received.ends_with("bye"), "{received}");
}

#[tokio::test]
async fn a_drain_is_not_finished_while_a_busy_websocket_is_open() {
    let registry = Registry::start();
    let converse = |mut socket: Socket, _| async move { chatter(&mut socket).await };
    let grace = Duration::from_millis(500);
    let (server, _socket) = connected(&registry.client().unwrap(), grace, converse).await;

    let drained = server.drain().await;
    assert!(!drained.finished && drained.deregistered, "{drained:?}");
}

#[tokio::test]
async fn a_quiet_websocket_does_not_hold_the_drain() {
    let registry = Registry::start();
    let converse = |mut socket: Socket, _| async move { drop(socket.read_u8().await) };
    let (server, _socket) = connected(&registry.client().unwrap(), 60 * MINUTE, converse).await;

    assert!(!timeout(MINUTE, server.drain()).await.unwrap().finished);
}

#[tokio::test]
#[ignore = "slow: cargo verify"]
async fn the_caller_of_a_websocket_learns_that_its_server_is_lost() {
    let (address, _) = super::backend::server(|_request| {
        let mut response = http::Response::new(super::backend::Frames::data(""));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response
    })
    .await;
    let registry = Registry::start();
    registry.add("chat", "chat-1", address.port());
    let client = registry.client().unwrap();
    let chat = client.http::<String>("chat", Policy::default()).unwrap();
    let response = chat.send(upgrade_request()).await.unwrap();

    assert!(registry.set_status("chat-1", CheckStatus::Critical, "TTL expired"));
    registry.add("chat", "chat-2", 1);
    timeout(MINUTE, response.body().server_lost())
        .await
        .unwrap();
}
