//! Subscriptions and WebSockets: a new instance beside them, many at once, and a frozen server.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use callboard::CheckStatus;
use callboard::testing::Registry;
use callboard::watch::Catalog;
use callboard_sidecar::{Protocol, Source};
use futures_util::future::join_all;
use http::Response;
use http_body_util::{BodyExt, StreamBody};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::common::{Instance, Raw, Reply, Sidecar, config, endpoint, get, reply, until, upstream};

fn endless() -> Reply {
    Response::new(StreamBody::new(futures_util::stream::pending()).boxed())
}

/// Opens a stream, and waits for the head of its response.
async fn open(port: SocketAddr, headers: &str) -> Raw {
    let mut client = Raw::connect(port).await;
    client
        .write(&format!(
            "GET /events HTTP/1.1\r\nhost: web\r\n{headers}\r\n"
        ))
        .await;
    client.until("\r\n\r\n").await;
    client
}

#[tokio::test]
async fn ordinary_calls_still_reach_the_instances_that_hold_subscriptions() {
    let instances = join_all(["old", "old", "old", "new"].map(|age| {
        Instance::http1(move |request| async move {
            let is_stream = request.uri().path() == "/events";
            Some(if is_stream { endless() } else { reply(age) })
        })
    }))
    .await;
    let first = |count: usize| {
        let listed = instances.iter().take(count).enumerate();
        listed.map(|(nth, instance)| instance.endpoint(&format!("web-{nth}")))
    };
    let catalog = Catalog::fixed([("web", first(3))]);
    let sidecar = Sidecar::start(
        config(vec![upstream("web")]),
        Source::Fixed(catalog.clone()),
    )
    .await;
    let port = sidecar.port("web");

    let _streams = join_all((0..30).map(|_| open(port, ""))).await;
    catalog.set("web", first(4));
    until(async || get(port, "web", "/").await.1 == "new").await;

    until(async || {
        let mut at_old = 0;
        for _ in 0..20 {
            at_old += usize::from(get(port, "web", "/").await.1 == "old");
        }
        at_old >= 12
    })
    .await;
}

#[tokio::test]
async fn a_burst_of_streams_is_not_held_by_the_limit_of_a_server() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let catalog = Catalog::fixed([("web", [endpoint("web-1", listener.local_addr().unwrap())])]);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = hyper::service::service_fn(async |_| Ok::<_, Infallible>(endless()));
            let mut server = http2::Builder::new(TokioExecutor::new());
            server.max_concurrent_streams(20);
            tokio::spawn(server.serve_connection(TokioIo::new(stream), respond));
        }
    });

    let mut web = upstream("web");
    web.protocol = Protocol::Http2;
    let sidecar = Sidecar::start(config(vec![web]), Source::Fixed(catalog)).await;
    let port = sidecar.port("web");

    let heads = join_all((0..60).map(|_| async {
        let mut client = Raw::connect(port).await;
        client.write("GET / HTTP/1.1\r\nhost: web\r\n\r\n").await;
        (client.until("\r\n\r\n").await, client)
    }))
    .await;
    assert!(
        heads
            .iter()
            .all(|(head, _)| head.starts_with("HTTP/1.1 200"))
    );
}

/// Starts a server that sends the head of a stream or of a WebSocket, and then nothing.
async fn freezing() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let head = if String::from_utf8_lossy(&request).contains("websocket") {
                "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"
            } else {
                "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\
                 transfer-encoding: chunked\r\n\r\n"
            };
            stream.write_all(head.as_bytes()).await.unwrap();
            open.push(stream);
        }
    });
    port
}

#[tokio::test]
#[ignore = "slow: cargo verify"]
async fn streams_and_websockets_end_when_their_frozen_server_is_replaced() {
    let registry = Registry::start();
    registry.add("web", "web-1", freezing().await);
    let source = Source::Control(Box::new(registry.builder()));
    let sidecar = Sidecar::start(config(vec![upstream("web")]), source).await;

    let port = sidecar.port("web");
    let stream = open(port, "").await;
    let websocket = open(port, "connection: upgrade\r\nupgrade: websocket\r\n").await;

    assert!(registry.set_status("web-1", CheckStatus::Critical, "TTL expired"));
    registry.add("web", "web-2", 1);
    for mut client in [stream, websocket] {
        let ended = timeout(Duration::from_secs(50), client.socket.read_u8()).await;
        assert!(ended.unwrap().is_err());
    }
}
