//! On an HTTP/2 connection that many calls share, one call costs the others nothing, and a far
//! server is as quick as with tonic's own channel.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::routing::post;
use bytes::Bytes;
use callboard::balance::{Endpoint, Policy};
use callboard::testing::Registry;
use callboard::tonic::Channel;
use callboard::watch::Catalog;
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tower::ServiceExt;

use crate::adapters::serve::{listener, start};

const LIMIT: Duration = Duration::from_secs(30);
/// A gRPC message of 8 bytes.
const MESSAGE: &[u8] = b"\0\0\0\0\x08abcdefgh";
/// As many of them as the smallest window of a response takes.
const FLOOD: usize = 20_000;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn channel(server: SocketAddr) -> Channel {
    let endpoint = Endpoint::new("web-1", "127.0.0.1", server.port());
    Channel::new(Catalog::fixed([("web", [endpoint])]).balancer("web", Policy::default()))
}

fn request(path: &str, body: impl Into<Body>) -> http::Request<tonic::body::Body> {
    let request = http::Request::post(format!("http://web{path}"));
    request.body(tonic::body::Body::new(body.into())).unwrap()
}

/// Plays a server with a frame for each message, as grpc-go has. Each stream but the first gets
/// `flood` after a frame of the kind `after`. Then the first stream gets a message.
async fn flooding(listener: TcpListener, after: u8, flood: &[&[u8]]) -> std::io::Result<()> {
    let (mut socket, _) = listener.accept().await?;
    socket.set_nodelay(true)?;
    socket.write_all(&frame(SETTINGS, 0, 0, b"")).await?;
    socket.read_exact(&mut [0; 24]).await?;

    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        socket.read_exact(&mut vec![0; length]).await?;

        let stream = u32::from_be_bytes(stream);
        if kind == SETTINGS && flags == 0 {
            socket.write_all(&frame(SETTINGS, 1, 0, b"")).await?;
        } else if kind == HEADERS {
            // The status 200, and the end of the headers.
            socket
                .write_all(&frame(HEADERS, 4, stream, b"\x88"))
                .await?;
        }
        if kind == after && stream > 1 {
            let frames = flood.iter().flat_map(|it| frame(DATA, 0, stream, it));
            let frames: Vec<u8> = frames.collect();
            socket.write_all(&frames.repeat(FLOOD)).await?;
            socket.write_all(&frame(DATA, 0, 1, MESSAGE)).await?;
        }
    }
}

async fn subscription_outlasts(streams: usize, after: u8, flood: &'static [&'static [u8]]) {
    let listener = listener().await;
    let channel = channel(listener.local_addr().unwrap());
    tokio::spawn(flooding(listener, after, flood));
    let call = async || channel.clone().oneshot(request("/a.B/C", ())).await;
    let mut subscription = call().await.unwrap().into_body();

    let mut unread = Vec::new();
    for _ in 0..streams {
        let response = call().await.unwrap();
        unread.extend((after == HEADERS).then_some(response));

        let next = timeout(LIMIT, subscription.frame()).await.unwrap();
        assert_eq!(next.unwrap().unwrap().into_data().unwrap(), MESSAGE);
    }

    // A reader that catches up gets every message.
    if let Some(mut response) = unread.pop() {
        let expected = flood.concat().repeat(FLOOD);
        let mut received = Vec::new();
        while received.len() < expected.len() {
            let next = timeout(LIMIT, response.body_mut().frame()).await.unwrap();
            received.extend(next.unwrap().unwrap().into_data().unwrap());
        }
        assert!(received == expected);
    }
}

#[tokio::test]
async fn a_subscription_outlasts_unread_streams_of_small_messages() {
    subscription_outlasts(32, HEADERS, &[MESSAGE]).await;
}

#[tokio::test]
async fn a_subscription_outlasts_cancelled_streams_of_small_messages() {
    subscription_outlasts(32, RST_STREAM, &[MESSAGE]).await;
}

#[tokio::test]
async fn a_subscription_outlasts_empty_frames_of_another_stream() {
    subscription_outlasts(1, HEADERS, &[b"", b"", b"x"]).await;
}

/// Never reads a request to `/hang`. Responds to `/count` with the length of the request, and to
/// `/large` with 12 MB.
fn router() -> Router {
    let hang = async |request: Request| {
        let _unread = request;
        std::future::pending::<()>().await;
    };
    let count = async |request: Request| {
        let body = request.into_body().collect().await.unwrap();
        body.to_bytes().len().to_string()
    };
    Router::new()
        .route("/hang", post(hang))
        .route("/count", post(count))
        .route("/large", post(async || vec![0; 12_000_000]))
}

/// Serves the router with hyper's defaults, as tonic's own server does.
async fn plain_server() -> SocketAddr {
    let listener = listener().await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            socket.set_nodelay(true).unwrap();
            let service = hyper_util::service::TowerToHyperService::new(router());
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(socket), service));
        }
    });
    address
}

#[tokio::test]
async fn unread_and_cancelled_requests_stop_no_other_at_our_servers() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let axum = callboard::axum::serve(listener().await, router());
    let tonic = callboard::tonic::serve(listener().await, router().into());

    for (name, serve) in [("axum", axum), ("tonic", tonic)] {
        let server = start(&client, name, serve).await;
        let socket = TcpStream::connect(server.address()).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let mut send = |path: &str, pieces: usize, piece: Bytes| {
            let request = http::Request::post(format!("http://web{path}"));
            let request = request.body(()).unwrap();
            let (response, mut body) = sender.send_request(request, false).unwrap();
            for sent in 1..=pieces {
                body.send_data(piece.clone(), sent == pieces).unwrap();
            }
            response
        };

        let _unread = [
            send("/hang", 5_000, MESSAGE.into()),
            send("/hang", 1, vec![0; 2 << 20].into()),
            send("/hang", 1, vec![0; 2 << 20].into()),
        ];
        for _ in 0..100 {
            drop(send("/hang", 1, MESSAGE.into()));
        }

        let response = send("/count", 1, vec![0; 4_000_000].into());
        let response = timeout(LIMIT, response).await.expect(name).unwrap();
        let length = response.into_body().data().await.unwrap().unwrap();
        assert_eq!(length, "4000000");
    }
}

#[tokio::test]
async fn a_call_passes_an_unread_request_that_fills_the_connection_of_another_server() {
    let channel = channel(plain_server().await);
    let call = |path, length| channel.clone().oneshot(request(path, vec![0; length]));

    tokio::spawn(call("/hang", 2 << 20));

    // A call that begins before the window is full still shares the connection.
    let calling = async {
        while channel.connections() < 2 {
            let _may_wait = timeout(Duration::from_secs(1), call("/count", 10)).await;
        }
        call("/count", 10).await.unwrap()
    };
    assert_eq!(timeout(LIMIT, calling).await.unwrap().status(), 200);
}

#[tokio::test]
async fn large_messages_of_a_far_server_take_as_long_as_with_tonic() {
    const ROUND_TRIP: Duration = Duration::from_millis(80);
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let ours = callboard::tonic::serve(listener().await, router().into());
    let ours = start(&client, "web", ours).await;
    let ours = callboard_tests::delay::relay(ours.address(), ROUND_TRIP).unwrap();
    let theirs = callboard_tests::delay::relay(plain_server().await, ROUND_TRIP).unwrap();

    for (path, length) in [("/large", 0), ("/count", 12_000_000)] {
        let with_sdk = async {
            let began = Instant::now();
            let call = channel(ours).oneshot(request(path, vec![0; length]));
            call.await.unwrap().into_body().collect().await.unwrap();
            began.elapsed()
        };
        // tonic's channel is hyper's client with its defaults.
        let with_tonic = async {
            let began = Instant::now();
            let socket = TcpStream::connect(theirs).await.unwrap();
            socket.set_nodelay(true).unwrap();
            let opening =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket));
            let (mut sender, connection) = opening.await.unwrap();
            tokio::spawn(connection);
            let call = sender.send_request(request(path, vec![0; length]));
            call.await.unwrap().into_body().collect().await.unwrap();
            began.elapsed()
        };

        // At the same time, so that a busy machine delays both.
        let (with_sdk, with_tonic) = tokio::join!(with_sdk, with_tonic);
        eprintln!("figure: 12 MB over 80 ms, {path}: SDK {with_sdk:.2?}, tonic {with_tonic:.2?}");
        assert!(with_sdk < with_tonic * 2, "{path}");
    }
}
