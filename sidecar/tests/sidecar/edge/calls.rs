//! Behind the edge, a request is a call like any other: streams pass, rules apply, and a drain
//! waits for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::{port, send, start};
use crate::common::{Instance, Raw, reply, until};

fn trailers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    for (name, value) in pairs {
        trailers.insert(*name, HeaderValue::from_static(value));
    }
    trailers
}

#[tokio::test]
async fn a_grpc_call_passes_with_all_trailers_but_ours() {
    // Its message lists the trailers of the request.
    let stock = Instance::http2(|request| async move {
        let body = request.into_body().collect().await.ok()?;
        let names: Vec<_> = body.trailers()?.keys().map(|it| it.as_str()).collect();
        let end = trailers(&[("grpc-status", "0"), ("callboard-load", "1")]);
        let frames = [Frame::data(names.join(" ").into()), Frame::trailers(end)];

        let body = StreamBody::new(stream::iter(frames.map(Ok)));
        let response = Response::builder().header("content-type", "application/grpc");
        response.body(http_body_util::BodyExt::boxed(body)).ok()
    })
    .await;
    let services = vec![("stock", vec![stock.endpoint("stock-1")])];
    let edge = start("routes = ['*=stock']", services).await;

    let socket = TcpStream::connect(port(&edge, "http")).await.unwrap();
    let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://a/shop.Stock/Price")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let request = request.body(()).unwrap();
    let (response, mut upload) = client.send_request(request, false).unwrap();
    upload.send_data(Bytes::from("message"), false).unwrap();
    let sent = [
        ("checksum", "1"),
        ("x-real-ip", "192.0.2.1"),
        ("callboard-attempt", "2"),
    ];
    upload.send_trailers(trailers(&sent)).unwrap();

    let mut body = response.await.unwrap().into_body();
    assert_eq!(body.data().await.unwrap().unwrap(), "checksum");
    let end = body.trailers().await.unwrap();
    assert_eq!(end, Some(trailers(&[("grpc-status", "0")])));
    drop((client, upload, body));
    edge.end().await.unwrap();
}

#[tokio::test]
async fn an_event_arrives_while_its_stream_is_open() {
    let web = Instance::http1(|_| async {
        let first = Frame::data(Bytes::from("data: first\n\n"));
        let frames = stream::iter([Ok(first)]).chain(stream::pending());
        let body = http_body_util::BodyExt::boxed(StreamBody::new(frames));
        let response = Response::builder().header("content-type", "text/event-stream");
        response.body(body).ok()
    })
    .await;
    let services = vec![("web", vec![web.endpoint("web-1")])];
    let edge = start("routes = ['*=web']", services).await;

    let mut client = Raw::connect(port(&edge, "http")).await;
    client.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    let seen = client.until("data: first\n\n").await;
    assert!(seen.contains("content-type: text/event-stream"), "{seen}");
    drop(client);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_drain_waits_for_a_request_and_accepts_no_new_client() {
    let may_respond = Arc::new(Notify::new());
    let signal = Arc::clone(&may_respond);
    let web = Instance::http1(move |_| {
        let signal = Arc::clone(&signal);
        async move {
            signal.notified().await;
            Some(reply("late"))
        }
    })
    .await;
    let services = vec![("web", vec![web.endpoint("web-1")])];
    let mut edge = start("routes = ['*=web']", services).await;
    let address = port(&edge, "http");
    let mut client = Raw::connect(address).await;
    client.write("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    until(async || web.requests() == 1).await;

    edge.shut_down();
    until(async || TcpStream::connect(address).await.is_err()).await;
    may_respond.notify_one();

    let (head, body) = client.answer().await;
    assert!(head.contains("connection: close"), "{head}");
    assert_eq!(body, "late");
    drop(client);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_hash_of_the_source_is_that_of_the_client_behind_a_proxy() {
    let instances = [Instance::named("a").await, Instance::named("b").await];
    let endpoints = vec![instances[0].endpoint("a"), instances[1].endpoint("b")];
    let settings = "routes = ['*=web,policy=hash:source']\ntrusted_proxies = ['127.0.0.1']";
    let edge = start(settings, vec![("web", endpoints)]).await;

    let mut used = BTreeSet::new();
    for client in 1..=40 {
        let headers = format!("host: a\r\nx-forwarded-for: 192.0.2.{client}");
        let instance = async || send(&edge, "GET /", &headers).await.1.remove(0);
        let first = instance().await;
        assert_eq!(instance().await, first, "client {client}");
        used.insert(first);
    }
    assert_eq!(used, BTreeSet::from(['a', 'b']));
    edge.end().await.unwrap();
}
