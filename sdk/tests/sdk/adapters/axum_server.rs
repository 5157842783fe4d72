//! An axum server with a registration: it is registered with its real address, and drains without
//! losing a call.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{any, get, post};
use callboard::axum::serve;
use callboard::internal::load::{PACKET_LEN, PROBE_META, Packet};
use callboard::testing::{Fault, Registry, State};
use callboard::{Drain, Service};
use callboard_proto::CheckStatus;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Notify;

use crate::adapters::backend::Frames;

/// Keeps the paused clock from advancing on its own while the test waits for real sockets.
struct FrozenClock(
    #[allow(dead_code, reason = "dropping the sender lets the clock advance again")]
    mpsc::Sender<()>,
);

fn freeze_clock() -> FrozenClock {
    let (sender, receiver) = mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || receiver.recv());
    FrozenClock(sender)
}

/// Waits until the state is as wanted, without advancing the clock.
async fn until(wanted: impl Fn() -> bool) {
    while !wanted() {
        tokio::task::yield_now().await;
    }
}

async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Sends a request, and reads until the server closes the connection.
async fn get_text(address: SocketAddr, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: web\r\n{headers}\r\n").as_bytes())
        .await
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn load_probes_are_answered_without_being_told() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (listener, address) = bind().await;
    let router = Router::new().route("/slow", get(std::future::pending::<&str>));
    let drain = Drain {
        settle: Duration::ZERO,
        grace: Duration::ZERO,
    };
    let serving = serve(listener, router)
        .drain(drain)
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();
    let probed = |state: &State| {
        state
            .instances()
            .next()
            .unwrap()
            .instance
            .meta
            .get(PROBE_META)
            .unwrap()
            .parse()
    };
    let port: u16 = registry.look(probed).unwrap();
    let in_flight = serving.in_flight();
    let slow = tokio::spawn(get_text(address, "/slow", ""));
    until(|| in_flight.count() == 1).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket
        .send_to(&Packet::Ask { nonce: 7 }.bytes(), ("127.0.0.1", port))
        .await
        .unwrap();
    let mut bytes = [0; PACKET_LEN];
    socket.recv(&mut bytes).await.unwrap();
    let Some(Packet::Reply { nonce: 7, load }) = Packet::read(&bytes) else {
        panic!("{bytes:?}")
    };
    assert_eq!(load.in_flight, 1);
    slow.abort();
    assert!(serving.drain().await.deregistered);
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_drain_loses_no_call() {
    let _frozen = freeze_clock();
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (listener, address) = bind().await;
    let id = format!("web-{}", address.port());
    let gate = Arc::new(Notify::new());
    let slow = {
        let gate = gate.clone();
        get(move || async move {
            gate.notified().await;
            "slow"
        })
    };
    let router = Router::new()
        .route("/slow", slow)
        .route("/fast", get(|| async { "fast" }));
    let drain = Drain {
        settle: Duration::from_secs(10),
        grace: Duration::from_secs(600),
    };
    let serving = serve(listener, router)
        .drain(drain)
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();

    assert_eq!(serving.address(), address);
    registry.look(|state| {
        let instance = &state.instance(&id).unwrap().instance;
        assert_eq!(
            (&*instance.address, instance.port),
            ("127.0.0.1", address.port())
        );
    });
    let close = "connection: close\r\n";
    assert!(
        get_text(address, "/live", close)
            .await
            .starts_with("HTTP/1.1 200")
    );
    assert!(
        get_text(address, "/ready", close)
            .await
            .ends_with("ready\n")
    );

    // The last instance would accept for as long as it waits.
    let other = Service::new("web").id("other").port(1);
    let _other = client.register(other).await.unwrap();

    let in_flight = serving.in_flight();
    let slow = tokio::spawn(get_text(address, "/slow", ""));
    until(|| in_flight.count() == 1).await;
    assert_eq!(
        serving.registered().in_flight().count(),
        1,
        "server and registration share one count"
    );
    let draining = tokio::spawn(serving.drain());
    until(|| registry.look(|state| state.instance(&id).unwrap().status() == CheckStatus::Critical))
        .await;

    // The instance settles: it still responds, and asks callers to close their connections.
    let fast = get_text(address, "/fast", "").await;
    assert!(
        fast.contains("connection: close\r\n") && fast.ends_with("fast"),
        "{fast}"
    );
    let ready = get_text(address, "/ready", close).await;
    assert!(
        ready.starts_with("HTTP/1.1 503") && ready.ends_with("leaving\n"),
        "{ready}"
    );

    let mut passed = 0;
    while TcpStream::connect(address).await.is_ok() {
        tokio::time::advance(Duration::from_secs(1)).await;
        passed += 1;
        assert!(
            passed < 30,
            "the server still accepts connections after it settled"
        );
    }
    assert!(
        passed >= 10,
        "the server stopped accepting too early: {passed} s"
    );
    assert!(
        registry.has(&id) && !draining.is_finished(),
        "a request is in flight"
    );
    gate.notify_one();
    let slow = slow.await.unwrap();
    assert!(
        slow.contains("connection: close\r\n") && slow.ends_with("slow"),
        "{slow}"
    );
    let drained = draining.await.unwrap();
    assert!(
        drained.finished && drained.deregistered && !registry.has(&id),
        "{drained:?}"
    );
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_partly_read_response_is_in_flight_until_it_is_dropped() {
    let _frozen = freeze_clock();
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (listener, address) = bind().await;
    let router = Router::new().route("/", get(|| async { Body::new(Frames::endless(b"half")) }));
    let serving = serve(listener, router)
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();
    let in_flight = serving.in_flight();
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream
        .write_all(b"GET / HTTP/1.1\r\nhost: web\r\n\r\n")
        .await
        .unwrap();
    let mut start = [0; 16];
    stream.read_exact(&mut start).await.unwrap();
    assert_eq!(in_flight.count(), 1);
    drop(stream);
    until(|| in_flight.count() == 0).await;
    drop(serving);
    client.shutdown().await;
    assert!(
        registry.look(|state| state.instances().count() == 0),
        "a dropped server deregisters"
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_signal_during_the_registration_ends_the_server() {
    let registry = Registry::start();
    registry.fault("", "/", Fault::Hang);
    let client = registry.client().unwrap();
    let (listener, address) = bind().await;
    let serving = serve(listener, Router::new()).register(&client, Service::new("web"));
    let drained = serving
        .run_until_drained(std::future::ready(()))
        .await
        .unwrap();
    assert!(drained.finished && !drained.deregistered);
    assert!(TcpStream::connect(address).await.is_err());
    registry.heal();
    client.shutdown().await;
    assert!(registry.look(|state| state.instances().count() == 0));
}

#[tokio::test(start_paused = true)]
async fn a_refused_registration_ends_the_server() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (listener, address) = bind().await;
    let service = Service::new("web").address("0.0.0.0");
    let error = serve(listener, Router::new())
        .register(&client, service)
        .start()
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("Invalid service address"),
        "{error}"
    );
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_critical_instance_is_not_ready() {
    let _frozen = freeze_clock();
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let (listener, address) = bind().await;
    let server = serve(listener, Router::new()).probes("/healthz", "/readyz");
    let serving = server
        .register(&client, Service::new("web"))
        .start()
        .await
        .unwrap();
    let close = "connection: close\r\n";
    assert!(
        get_text(address, "/readyz", close)
            .await
            .starts_with("HTTP/1.1 200")
    );
    serving
        .registered()
        .set_status(CheckStatus::Critical, "no database");
    serving
        .registered()
        .wait_for(|state| state.status == Some(CheckStatus::Critical))
        .await;
    assert!(
        get_text(address, "/readyz", close)
            .await
            .starts_with("HTTP/1.1 503")
    );
    assert!(
        get_text(address, "/healthz", close)
            .await
            .starts_with("HTTP/1.1 200")
    );
    assert!(
        get_text(address, "/ready", close)
            .await
            .starts_with("HTTP/1.1 404")
    );
    drop(serving);
    client.shutdown().await;
}

#[tokio::test]
async fn a_probe_route_of_the_application_is_served_in_place_of_ours() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let own = || get(|| async { "own" });

    for (router, ready) in [
        (Router::new().route("/ready", own()), "own"),
        (
            Router::new().route("/ready", any(|| async { "own" })),
            "own",
        ),
        (Router::new().route("/ready", post(|| async {})), "ready\n"),
        (Router::new().route("/{*path}", own()), "ready\n"),
        (Router::new().fallback(own()), "ready\n"),
    ] {
        let (listener, address) = bind().await;
        let registering = serve(listener, router).register(&client, Service::new("web"));
        let _serving = registering.start().await.unwrap();

        for (path, body) in [("/ready", ready), ("/live", "live\n")] {
            let response = get_text(address, path, "connection: close\r\n").await;
            assert!(response.ends_with(&format!("\r\n{body}")), "{response}");
        }
    }
}
