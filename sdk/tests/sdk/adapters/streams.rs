//! Many streams at once, the ping of their connections, and what a server reports of them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use callboard::balance::{Balancer, Policy};
use callboard::call::{HttpService, HttpSettings, Reason};
use callboard::http::{Dialer, Protocol, memory};
use callboard::internal::HttpServiceExt as _;
use callboard::testing::Registry;
use callboard::tonic::Channel;
use futures_util::future::join_all;
use http::{Request, Response};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

use super::backend::{Frames, catalog, closed_port};
use super::serve::{listener, start};

const MINUTE: Duration = Duration::from_secs(60);

/// Serves endless responses over HTTP/2, with a limit on the streams of a connection.
async fn serve_limited(
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    limit: u32,
) {
    let respond = hyper::service::service_fn(async |_request| {
        Ok::<_, Infallible>(Response::new(Frames::endless(b"first")))
    });
    let mut server = http2::Builder::new(TokioExecutor::new());
    server.max_concurrent_streams(limit);
    // Clients leave without a word.
    let _ = server.serve_connection(TokioIo::new(stream), respond).await;
}

/// Returns the settings that reach such a server in memory. It is silent for `delay` at first.
fn limited_in_memory(limit: u32, delay: Duration) -> HttpSettings {
    let (pipes, mut listener) = memory();
    tokio::spawn(async move {
        while let Some((_, stream)) = listener.accept().await {
            tokio::spawn(async move {
                sleep(delay).await;
                serve_limited(stream, limit).await;
            });
        }
    });

    let mut settings = HttpSettings::default();
    settings.pool.dialer = Dialer::Memory(pipes);
    settings.pool.protocol = Protocol::Http2;
    settings
}

fn one_endpoint() -> Balancer {
    catalog(&[closed_port()]).balancer("users", Policy::default())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_grpc_subscriptions_opens_further_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let users = catalog(&[listener.local_addr().unwrap()]);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_limited(stream, 100));
        }
    });

    let balancer = users.balancer("users", Policy::default());
    let channel = Channel::with(balancer, HttpSettings::default(), Arc::default());
    let subscribe = |_| {
        let request = Request::post("/a.B/Watch").body(tonic::body::Body::empty());
        channel.clone().oneshot(request.unwrap())
    };
    let streams = timeout(MINUTE, join_all((0..300).map(subscribe))).await;
    assert!(streams.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn every_stream_of_a_burst_begins_whatever_the_limit_and_the_delay() {
    for (limit, delay_ms) in [(1, 0), (7, 40), (100, 0), (100, 3000), (5000, 10)] {
        let settings = limited_in_memory(limit, Duration::from_millis(delay_ms));
        let users = HttpService::<String>::with(one_endpoint(), settings, Arc::default());

        let streams = join_all((0..250).map(|_| users.get("/"))).await;
        assert!(streams.iter().all(Result::is_ok), "{limit}");
        assert_eq!(
            users.pool().connections(),
            250_usize.div_ceil(limit as usize)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_further_connection_a_call_waits_for_room_and_not_for_ever() {
    let mut settings = limited_in_memory(1, Duration::ZERO);
    settings.breaker.connections_max = 1;
    settings.response_timeout = None;
    let users = HttpService::<String>::with(one_endpoint(), settings, Arc::default());

    let first = users.get("/").await.unwrap();
    let end_first = async {
        sleep(MINUTE / 6).await;
        drop(first);
    };
    let (second, ()) = tokio::join!(users.get("/"), end_first);
    let _second = second.unwrap();

    let third = timeout(MINUTE, users.get("/")).await.unwrap();
    assert_eq!(third.unwrap_err().reason, Reason::Overloaded);
}

#[tokio::test(start_paused = true)]
async fn the_ping_of_the_client_finds_a_frozen_server() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.builder().http2_ping(MINUTE / 6).build().unwrap();

    let mut settings = limited_in_memory(1, 60 * MINUTE);
    settings.response_timeout = None;
    settings.retry.attempts_max = 1;
    let web = client.http_with::<String>("web", Policy::default(), settings, Arc::default());

    let begun = Instant::now();
    let error = web.unwrap().get("/").await.unwrap_err();
    assert!(begun.elapsed() < MINUTE, "{:?}: {error}", begun.elapsed());
}

/// Serves one quiet call, and ends the connection at its first ping, as a gRPC server does at too
/// many. The HTTP/2 libraries cannot send that frame.
async fn refuse_pings(mut stream: DuplexStream, responds: bool) -> std::io::Result<()> {
    stream.read_exact(&mut [0; 24]).await?;
    stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await?;
    loop {
        let mut header = [0; 9];
        stream.read_exact(&mut header).await?;
        stream
            .read_exact(&mut vec![0; usize::from(header[2])])
            .await?;
        match header[3] {
            // HEADERS get the status 200.
            1 if responds => stream.write_all(&[0, 0, 1, 1, 4, 0, 0, 0, 1, 0x88]).await?,
            6 => break,
            _ => {}
        }
    }
    stream
        .write_all(&[0, 0, 22, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 11])
        .await?;
    stream.write_all(b"too_many_pings").await
}

#[tokio::test(start_paused = true)]
async fn too_many_pings_double_the_interval_and_do_not_count_against_the_instance() {
    let registry = Registry::start();
    registry.add("web", "web-1", 1);
    let client = registry.builder().http2_ping(MINUTE / 2).build().unwrap();
    let (pipes, mut listener) = memory();
    tokio::spawn(async move {
        for responds in [true, false, true] {
            let (_, stream) = listener.accept().await.unwrap();
            tokio::spawn(refuse_pings(stream, responds));
        }
    });

    let mut settings = HttpSettings::default();
    settings.pool.dialer = Dialer::Memory(pipes);
    settings.pool.protocol = Protocol::Http2;
    settings.response_timeout = None;
    settings.retry.attempts_max = 1;
    let web = client.http_with::<String>("web", Policy::default(), settings, Arc::default());
    let web = web.unwrap();

    for interval in [MINUTE / 2, MINUTE, 2 * MINUTE] {
        let begun = Instant::now();
        if let Ok(response) = web.get("/").await {
            response.into_body().bytes().await.unwrap_err();
        }
        let lasted = begun.elapsed();
        assert!(
            (interval..interval + MINUTE / 6).contains(&lasted),
            "{lasted:?}"
        );
    }
    assert_eq!(
        web.balancer()
            .snapshot()
            .members()
            .into_iter()
            .next()
            .unwrap()
            .stats()
            .failures(),
        0
    );
}

#[tokio::test]
async fn a_server_reports_the_streams_of_other_callers_as_no_load() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let events = get(async || axum::body::Body::new(Frames::endless(b"first")));
    let router = Router::new()
        .route("/events", events)
        .route("/", get(async || "hello"));
    let server = start(
        &client,
        "web",
        callboard::axum::serve(listener().await, router),
    )
    .await;

    let url = format!("http://{}", server.address());
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let streams = join_all((0..10).map(|_| http.get(format!("{url}/events")).send())).await;
    assert!(streams.iter().all(Result::is_ok));

    let reports_no_load = async {
        loop {
            let response = http.get(&url).send().await.unwrap();
            if response.headers()["callboard-load"]
                .as_bytes()
                .starts_with(b"0;")
            {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(MINUTE, reports_no_load).await.unwrap();
    assert!(server.in_flight().count() >= 10);
}
