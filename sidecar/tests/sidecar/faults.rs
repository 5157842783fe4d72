//! Who is at fault: an instance is ejected only for its own failures, bodies are limited by pauses
//! and not by their length, and resets arrive as resets.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use crate::common::{Instance, Raw, Sidecar, ask, config, reply, status, upstream};
use callboard::watch::Catalog;
use callboard_sidecar::{Config, Protocol, Source};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

const EJECTIONS: &str = "callboard_client_ejections_total{service=\"web\"}";

/// An instance that reads whole bodies, behind a sidecar with a short time for responses.
async fn reading(response_header: Duration) -> (Instance, Sidecar) {
    let instance = Instance::http1(|request| async move {
        let body = request.into_body().collect().await.ok()?.to_bytes();
        Some(reply(body.len().to_string()))
    })
    .await;
    let mut config: Config = config(vec![upstream("web")]);
    config.timeouts.response_header = response_header;
    let sidecar = Sidecar::start(
        config,
        Source::Fixed(Catalog::fixed([("web", [instance.endpoint("web-1")])])),
    )
    .await;
    (instance, sidecar)
}

#[tokio::test]
async fn clients_that_fail_do_not_eject_an_instance() {
    let (_instance, sidecar) = reading(Duration::from_secs(60)).await;
    for round in 0..12 {
        let (length, body) = [
            ("content-length: 9", "ab"),
            ("transfer-encoding: chunked", "2\r\nab\r\nzz\r\n"),
        ][round % 2];
        let mut client = Raw::connect(sidecar.port("web")).await;
        client
            .write(&format!(
                "POST / HTTP/1.1\r\nhost: x\r\n{length}\r\n\r\n{body}"
            ))
            .await;
        client.socket.shutdown().await.unwrap();
        client.rest().await;
    }
    let reason = "callboard_client_failures_total{service=\"web\",reason=\"bad-request\"}";
    assert_eq!(
        (
            sidecar.metric(EJECTIONS).await,
            sidecar.metric(reason).await >= 6
        ),
        (0, true)
    );
    let (head, _) = ask(
        sidecar.port("web"),
        "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\nab",
    )
    .await;
    assert_eq!(status(&head), 200);
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn an_answer_with_too_many_headers_does_not_eject_its_instance() {
    let instance = Instance::http1(|_| async {
        let mut response = reply("x");
        for number in 0..1_100 {
            let name = http::HeaderName::from_bytes(format!("x-{number}").as_bytes()).unwrap();
            response
                .headers_mut()
                .insert(name, http::HeaderValue::from(number));
        }
        Some(response)
    })
    .await;
    let sidecar = Sidecar::of("web", vec![instance.endpoint("web-1")]).await;
    for _ in 0..8 {
        let (head, body) = ask(sidecar.port("web"), "GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
        assert!(
            head.starts_with("HTTP/1.1 502 ") && head.contains("x-callboard-error: bad-answer"),
            "{head}"
        );
        assert!(
            body.contains("calling web") && body.contains("too large"),
            "{body}"
        );
    }
    assert_eq!(instance.requests(), 8, "the same answer would come again");
    assert_eq!(sidecar.metric(EJECTIONS).await, 0);
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn an_upload_may_last_as_long_as_it_moves() {
    let limit = Duration::from_secs(1);
    let (_instance, sidecar) = reading(limit).await;
    for method in ["POST", "PUT"] {
        let mut client = Raw::connect(sidecar.port("web")).await;
        client
            .write(&format!(
                "{method} / HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\n"
            ))
            .await;
        let begun = Instant::now();
        for _ in 0..99 {
            client.write("x").await;
            // The pace of the client; the whole takes three times the limit.
            tokio::time::sleep(limit * 3 / 99).await;
        }
        assert!(begun.elapsed() > limit * 2);
        client.write("x").await;
        let (head, body) = client.answer().await;
        assert_eq!((status(&head), body.as_str()), (200, "100"), "{method}");
    }
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn an_upload_that_stops_is_ended_without_blame() {
    let (_instance, sidecar) = reading(Duration::from_millis(30)).await;
    for method in ["POST", "PUT"].repeat(4) {
        let request = format!("{method} / HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\nab");
        let (head, body) = ask(sidecar.port("web"), &request).await;
        assert_eq!(status(&head), 408, "{body}");
        assert!(
            body.contains("calling web") && body.contains("the request body stopped"),
            "{body}"
        );
    }
    assert_eq!(sidecar.metric(EJECTIONS).await, 0);
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn an_answer_that_stops_is_ended() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let instance = tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        let mut request = Raw::from(socket);
        request.until("\r\n\r\n").await;
        let mut socket = request.socket;
        socket
            .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nab")
            .await
            .unwrap();
        let mut rest = Vec::new();
        // Ends when the sidecar gives up.
        let _ = socket.read_to_end(&mut rest).await;
    });
    let mut config = config(vec![upstream("web")]);
    config.timeouts.stream_idle = Duration::from_millis(500);
    let catalog = Catalog::fixed([("web", [crate::common::endpoint("web-1", address)])]);
    let sidecar = Sidecar::start(config, Source::Fixed(catalog)).await;
    let mut client = Raw::connect(sidecar.port("web")).await;
    client.write("GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(
        client.rest().await.ends_with("\r\n\r\nab"),
        "the connection is closed before the end"
    );
    instance.await.unwrap();
    sidecar.end().await.unwrap();
}

/// A raw TCP upstream whose connections arrive at the receiver.
async fn raw() -> (mpsc::UnboundedReceiver<TcpStream>, Sidecar) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (accepted, connections) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if accepted.send(socket).is_err() {
                return;
            }
        }
    });
    let mut db = upstream("db");
    db.protocol = Protocol::Tcp;
    let catalog = Catalog::fixed([("db", [crate::common::endpoint("db-1", address)])]);
    (
        connections,
        Sidecar::start(config(vec![db]), Source::Fixed(catalog)).await,
    )
}

#[tokio::test]
async fn a_reset_of_one_side_resets_the_other() {
    let (mut connections, sidecar) = raw().await;
    for client_resets in [true, false] {
        let mut client = TcpStream::connect(sidecar.port("db")).await.unwrap();
        client.write_all(b"a").await.unwrap();
        let mut server = connections.recv().await.unwrap();
        server.read_exact(&mut [0]).await.unwrap();
        let (resetting, mut other) = if client_resets {
            (client, server)
        } else {
            (server, client)
        };
        resetting.set_zero_linger().unwrap();
        drop(resetting);
        let error = other.read(&mut [0]).await.unwrap_err();
        assert_eq!(
            error.kind(),
            ErrorKind::ConnectionReset,
            "client resets: {client_resets}"
        );
    }
    sidecar.end().await.unwrap();
}

#[tokio::test]
async fn the_end_of_one_direction_leaves_the_other_open() {
    let (mut connections, sidecar) = raw().await;
    let mut client = TcpStream::connect(sidecar.port("db")).await.unwrap();
    client.write_all(b"question").await.unwrap();
    client.shutdown().await.unwrap();
    let mut server = connections.recv().await.unwrap();
    let mut text = String::new();
    server.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "question");
    server.write_all(b"answer").await.unwrap();
    drop(server);
    text.clear();
    client.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "answer");
    sidecar.end().await.unwrap();
}
