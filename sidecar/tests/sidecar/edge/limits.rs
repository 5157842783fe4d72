//! One client cannot use up what the others need.

use std::future::pending;
use std::time::Duration;

use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};
use http::Request;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{connect_from, get_from, port, send, start};
use crate::common::program::PATIENCE;
use crate::common::{Instance, Raw, Sidecar, reply, until};

/// Never responds at `/hang`, and switches the protocol at `/upgrade`.
async fn instance() -> Instance {
    Instance::http1(|request| async move {
        let mut response = reply("");
        match request.uri().path() {
            "/hang" => pending().await,
            "/upgrade" => {
                *response.status_mut() = http::StatusCode::SWITCHING_PROTOCOLS;
                let headers = response.headers_mut();
                headers.insert("connection", "upgrade".parse().unwrap());
                headers.insert("upgrade", "websocket".parse().unwrap());
                tokio::spawn(async move {
                    let upgraded = hyper::upgrade::on(request).await.unwrap();
                    let io = hyper_util::rt::TokioIo::new(upgraded);
                    let (mut from, mut to) = tokio::io::split(io);
                    tokio::io::copy(&mut from, &mut to).await
                });
            }
            _ => {}
        }
        Some(response)
    })
    .await
}

async fn edge_with(limit: &str) -> (Sidecar, Instance) {
    let web = instance().await;
    let settings = format!("routes = ['*=web']\n{limit}");
    let edge = start(&settings, vec![("web", vec![web.endpoint("web-1")])]).await;
    (edge, web)
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
async fn a_client_has_a_limit_of_connections_that_counts_its_websockets() {
    let (edge, _web) = edge_with("client_connections_max = 1").await;
    let mut socket = Raw::connect(port(&edge, "http")).await;
    let upgrade = "GET /upgrade HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket";
    socket.write(&format!("{upgrade}\r\n\r\n")).await;
    assert!(socket.answer().await.0.starts_with("HTTP/1.1 101"));
    socket.write("ping").await;
    socket.until("ping").await;

    let mut second = Raw::connect(port(&edge, "http")).await;
    assert_eq!(timeout(PATIENCE, second.rest()).await.unwrap(), "");
    let refused = "callboard_sidecar_edge_refused_total{reason=\"client-limit\"}";
    assert_eq!(edge.metric(refused).await, 1);
    assert_eq!(get_from(2, &edge, "/").await, 200);

    drop(socket);
    edge.end().await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
async fn a_client_has_a_limit_of_requests_in_flight() {
    let (edge, web) = edge_with("client_requests_max = 1").await;
    let mut waiting = Raw::connect(port(&edge, "http")).await;
    waiting.write("GET /hang HTTP/1.1\r\nhost: a\r\n\r\n").await;
    until(async || web.requests() == 1).await;

    assert_eq!(get_from(1, &edge, "/").await, 429);
    assert_eq!(get_from(2, &edge, "/").await, 200);
    drop(waiting);
    until(async || get_from(1, &edge, "/").await == 200).await;
    edge.end().await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
async fn a_flood_of_resets_ends_the_connection_of_its_client_only() {
    let (edge, web) = edge_with("").await;
    let socket = connect_from(2, port(&edge, "http")).await;
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    let connection = tokio::spawn(connection);

    // Each round waits until its requests have arrived.
    let flood = async {
        while !connection.is_finished() {
            let arrived = web.requests() + 60;
            let mut responses = Vec::new();
            for _ in 0..60 {
                let request = Request::get("http://a/hang").body(()).unwrap();
                std::future::poll_fn(|cx| client.poll_ready(cx))
                    .await
                    .ok()?;
                responses.push(client.send_request(request, true).ok()?.0);
            }
            tokio::select! {
                () = until(async || web.requests() >= arrived) => {}
                _refusal = futures_util::future::select_all(responses) => {}
            }
        }
        Some(())
    };
    timeout(3 * PATIENCE, flood).await.unwrap();

    let limited = "callboard_sidecar_unrouted_total{reason=\"rate-limited\"}";
    assert!(edge.metric(limited).await > 0);
    assert_eq!(get_from(3, &edge, "/").await, 200);
    drop(client);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_large_head_is_refused() {
    let (edge, web) = edge_with("").await;
    let cookie = |length| format!("host: a\r\ncookie: {}", "c".repeat(length));
    assert_eq!(send(&edge, "GET /", &cookie(60_000)).await.0, 200);

    let mut client = Raw::connect(port(&edge, "http")).await;
    client
        .write(&format!("GET / HTTP/1.1\r\n{}\r\n\r\n", cookie(66_000)))
        .await;
    assert!(client.rest().await.starts_with("HTTP/1.1 431"));
    assert_eq!(web.requests(), 1);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_silent_client_and_a_slow_head_are_disconnected() {
    let mut config = Config::from_toml("edge = { listen = 0, routes = ['*=web'] }").unwrap();
    config.timeouts.request_header = Duration::from_secs(1);
    config.timeouts.settle = Duration::ZERO;
    let catalog = Catalog::fixed([("web", Vec::new())]);
    let edge = Sidecar::start(config, Source::Fixed(catalog)).await;

    let mut silent = Raw::connect(port(&edge, "http")).await;
    let mut slow = Raw::connect(port(&edge, "http")).await;
    slow.write("GET / HTTP/1.1\r\nhost: a\r\n").await;
    let closed = async { (silent.rest().await, slow.rest().await) };
    assert_eq!(timeout(PATIENCE, closed).await.unwrap(), Default::default());
    edge.end().await.unwrap();
}

/// Encodes a frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [
        &[0, 0, payload.len() as u8, kind, flags][..],
        &stream.to_be_bytes(),
        payload,
    ]
    .concat()
}

#[tokio::test]
async fn cancellations_that_arrive_together_leave_the_connection_open() {
    let web = Instance::named("web").await;
    let edge = start(
        "routes = ['*=web']",
        vec![("web", vec![web.endpoint("web-1")])],
    )
    .await;
    let inside = Sidecar::of("web", vec![web.endpoint("web-1")]).await;

    let get = |stream| frame(1, 5, stream, b"\x82\x86\x84\x01\x01a");
    let mut burst = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    burst.extend(frame(4, 0, 0, &[]));
    for stream in (1..800).step_by(2) {
        burst.extend(get(stream));
        burst.extend(frame(3, 0, stream, &[0, 0, 0, 8]));
    }
    burst.extend(get(801));

    for address in [port(&edge, "http"), inside.port("web")] {
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(&burst).await.unwrap();
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains("web\nGET /") {
            let read = timeout(PATIENCE, socket.read_buf(&mut received))
                .await
                .unwrap();
            assert_ne!(read.unwrap(), 0);
        }
    }
    edge.end().await.unwrap();
    inside.end().await.unwrap();
}

#[tokio::test]
async fn an_upload_has_a_megabyte_in_flight_and_no_more() {
    let (edge, _web) = edge_with("").await;
    let socket = TcpStream::connect(port(&edge, "http")).await.unwrap();
    let handshake = h2::client::Builder::new()
        .max_send_buffer_size(8 << 20)
        .handshake::<_, bytes::Bytes>(socket);
    let (mut client, connection) = handshake.await.unwrap();
    let connection = tokio::spawn(connection);

    let request = Request::post("http://a/hang").body(()).unwrap();
    let (_response, mut body) = client.send_request(request, false).unwrap();
    body.reserve_capacity(8 << 20);
    until(async || body.capacity() == 1 << 20).await;

    connection.abort();
    edge.end().await.unwrap();
}
