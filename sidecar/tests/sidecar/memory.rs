//! The memory of the program: it depends neither on the size of bodies nor on how slowly they are
//! read, and an idle connection holds little.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use crate::common::program::{Program, control, start};
use crate::common::{Instance, Raw, until};
use bytes::Bytes;
use futures_util::stream;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

const PIECE: usize = 64 * 1024;
const LARGE: usize = 256 << 20;

type Body = BoxBody<Bytes, Infallible>;

/// A body of a length that its receiver is not told.
fn body(length: usize) -> Body {
    let piece = Bytes::from(vec![7; PIECE]);
    let pieces = (0..length / PIECE).map(move |_| Ok(Frame::data(piece.clone())));
    StreamBody::new(stream::iter(pieces)).boxed()
}

/// Memory that is the program's own, without its code, in KB.
fn memory(program: &Program) -> u64 {
    callboard_tests::usage::resident(program.process.pid())
        .unwrap()
        .own
        / 1024
}

/// Sends a request on a connection of its own.
async fn send(port: SocketAddr, is_http2: bool, body: Body) -> Response<Incoming> {
    let io = TokioIo::new(TcpStream::connect(port).await.unwrap());
    let request = |target: &str| {
        Request::post(target)
            .header("host", "web")
            .body(body)
            .unwrap()
    };
    if is_http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request("http://web/")).await.unwrap()
    } else {
        let (mut sender, connection) = http1::handshake(io).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request("/")).await.unwrap()
    }
}

/// Starts the program in front of an instance.
async fn program(instance: &Instance, is_http2: bool) -> (Program, Instance) {
    let control = control(instance.address).await;
    let protocol = if is_http2 { "http2" } else { "http1" };
    let program = start(
        &control,
        &[
            "--upstream",
            &format!("web=127.0.0.1:0,protocol={protocol}"),
        ],
    )
    .await;
    (program, control)
}

/// Sends a body, reads it back, and returns the most memory that the program had meanwhile.
async fn exchange(program: &Program, is_http2: bool, length: usize) -> u64 {
    let mut answer = send(program.port("web"), is_http2, body(length))
        .await
        .into_body();
    let mut received = 0;
    let mut most = memory(program);
    while let Some(frame) = answer.frame().await {
        let before = received / LARGE.div_ceil(100);
        received += frame.unwrap().into_data().unwrap().len();
        if received / LARGE.div_ceil(100) > before {
            most = most.max(memory(program));
        }
    }
    assert_eq!(received, length);
    most
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn a_large_body_takes_no_more_memory_than_a_small_one() {
    for is_http2 in [false, true] {
        let echo = |request: Request<Incoming>| {
            std::future::ready(Some(Response::new(request.into_body().boxed())))
        };
        let instance = if is_http2 {
            Instance::http2(echo).await
        } else {
            Instance::http1(echo).await
        };
        let (program, _control) = program(&instance, is_http2).await;
        let before = exchange(&program, is_http2, PIECE).await;
        let begun = std::time::Instant::now();
        let most = exchange(&program, is_http2, LARGE).await;
        let grown = most.saturating_sub(before);
        eprintln!(
            "figure: 256 MB in both directions, HTTP/2 {is_http2}: {grown} KB more memory, {:?}",
            begun.elapsed()
        );
        // The largest windows of the two directions take 3 MiB.
        assert!(grown <= 6 * 1024, "{grown} KB, HTTP/2: {is_http2}");
    }
}

/// Waits until the memory no longer grows, because the program has read from the instances as much
/// as it will.
async fn settled(program: &Program) -> u64 {
    let mut held = 0;
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let now = memory(program);
        if now <= held {
            return held;
        }
        held = now;
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn a_client_that_hardly_reads_holds_little_memory() {
    const CLIENTS: u64 = 50;
    for is_http2 in [false, true] {
        let endless = move |_| {
            let body = body(LARGE).map_err(|never| match never {}).boxed();
            std::future::ready(Some(Response::new(body)))
        };
        let instance = if is_http2 {
            Instance::http2(endless).await
        } else {
            Instance::http1(endless).await
        };
        let (program, _control) = program(&instance, is_http2).await;
        drop(send(program.port("web"), is_http2, Empty::new().boxed()).await);
        let before = settled(&program).await;
        let mut slow = Vec::new();
        for _ in 0..CLIENTS {
            slow.push(
                send(program.port("web"), is_http2, Empty::new().boxed())
                    .await
                    .into_body(),
            );
        }
        let mut held = settled(&program).await;
        for _ in 0..3 {
            for answer in &mut slow {
                answer.frame().await.unwrap().unwrap();
            }
            held = held.max(settled(&program).await);
        }
        let each = held.saturating_sub(before) / CLIENTS;
        eprintln!("figure: a client that hardly reads, HTTP/2 {is_http2}: {each} KB");
        // On a busy machine the instance can seem far, and then gets the largest window.
        let max = if is_http2 { 2_048 + 512 } else { 512 };
        assert!(each <= max, "{each} KB for each client, HTTP/2: {is_http2}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn idle_connections_give_back_their_buffers_and_serve_again() {
    const CLIENTS: u64 = 500;
    const REQUEST: &str = "GET /page HTTP/1.1\r\nhost: web\r\n\r\n";
    let instance = Instance::named("web").await;
    let (program, _control) = program(&instance, false).await;

    // The beginning of this client's second request is in the buffer that is given back.
    let (beginning, rest) = REQUEST.split_at(7);
    let mut pipelining = Raw::connect(program.port("web")).await;
    pipelining.write(&[REQUEST, beginning].concat()).await;
    pipelining.answer().await;
    let before = settled(&program).await;

    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = Raw::connect(program.port("web")).await;
        client.write(REQUEST).await;
        client.answer().await;
        clients.push(client);
    }
    until(async || memory(&program).saturating_sub(before) <= 6 * CLIENTS).await;

    pipelining.write(rest).await;
    for client in &mut clients {
        client.write(REQUEST).await;
    }
    for client in clients.iter_mut().chain([&mut pipelining]) {
        let (_, body) = client.answer().await;
        assert!(body.starts_with("web\nGET /page\n"), "{body}");
    }
}
