//! Load probes over real sockets: a responder replies, a prober asks, and a balancer picks by the
//! replies. Also load reports in HTTP headers.
//!
//! Tests wait for a state, never for a time. A wait of more than half a minute is a failure.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::{Balancer, Clock, Endpoint, PickRequest, Policy};
use callboard::internal::SnapshotExt as _;
use callboard::internal::load::{LOAD_HEADER, Packet, ProbeBudget, Prober, ProberSettings};
use callboard::server::load::{LoadReporter, ReportLoadLayer, Responder, Serving};
use callboard::tower::HttpService;
use callboard::watch::Snapshot;
use http::{Request, Response};
use http_body_util::{Empty, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, UdpSocket};
use tower_layer::Layer;

const SETTINGS: ProberSettings = ProberSettings {
    timeout: Duration::from_secs(5),
};

fn budget() -> Arc<ProbeBudget> {
    Arc::new(ProbeBudget::new(2_000, Clock::process()))
}

fn balancer(ports: &[u16]) -> Balancer {
    let rows = ports
        .iter()
        .enumerate()
        .map(|(n, port)| Endpoint::new(&format!("web-{n}"), "127.0.0.1", 80).probed_on(*port));
    Balancer::new(
        Policy::PREQUAL,
        Arc::new(Snapshot::empty("web").next(rows, 1)),
    )
}

/// Picks repeatedly until `done`.
async fn pick_until(balancer: &Balancer, done: impl Fn() -> bool) {
    let waiting = async {
        while !done() {
            drop(balancer.pick(&PickRequest::any()));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting)
        .await
        .expect("the state is reached");
}

#[tokio::test]
async fn picks_trigger_probes_and_replies_influence_picks() {
    let mut held = Vec::new();
    let mut ports = Vec::new();
    for n in 0..4 {
        let reporter = LoadReporter::new();
        let busy: Vec<Serving> = (0..if n == 2 { 0 } else { 5 })
            .map(|_| reporter.begin())
            .collect();
        let responder = Responder::bind(reporter, "127.0.0.1:0").await.unwrap();
        ports.push(responder.port());
        held.push((responder, busy));
    }
    let balancer = balancer(&ports);
    let prober = Prober::new(balancer.clone(), SETTINGS, budget()).unwrap();
    assert!(
        Prober::new(balancer.clone(), SETTINGS, budget()).is_none(),
        "one prober per service"
    );
    let probing = tokio::spawn(prober.run());
    let snapshot = balancer.snapshot();
    let stats = |n: usize| snapshot.stats(n).unwrap();
    let known = |n: usize| {
        stats(n)
            .report(stats(n).clock().exact())
            .map(|report| report.load.in_flight)
    };
    pick_until(&balancer, || (0..4).all(|n| known(n).is_some())).await;
    assert_eq!(
        [0, 1, 2, 3].map(known),
        [Some(5), Some(5), Some(0), Some(5)]
    );
    // The other three are fully loaded; the idle one is preferred whenever its reply is known.
    pick_until(&balancer, || {
        let picked = balancer.choose(&PickRequest::any(), |member| {
            member.endpoint().id().to_owned()
        });
        picked.is_ok_and(|id| id == "web-2")
    })
    .await;
    probing.abort();
    assert!(probing.await.is_err());
    assert!(
        Prober::new(balancer, SETTINGS, budget()).is_some(),
        "the service has no prober any more"
    );
}

#[tokio::test]
async fn a_reply_with_a_wrong_nonce_or_sender_is_ignored() {
    let probed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let balancer = balancer(&[probed.local_addr().unwrap().port()]);
    let probing = tokio::spawn(
        Prober::new(balancer.clone(), SETTINGS, budget())
            .unwrap()
            .run(),
    );
    drop(balancer.pick(&PickRequest::any()));
    let mut bytes = [0; 64];
    let (len, prober) = probed.recv_from(&mut bytes).await.unwrap();
    let Some(Packet::Ask { nonce }) = Packet::read(&bytes[..len]) else {
        panic!("the packet is not a question")
    };
    let reply = |nonce, in_flight| {
        Packet::Reply {
            nonce,
            load: callboard::balance::Load {
                in_flight,
                latency: 4,
            },
        }
        .bytes()
    };
    stranger.send_to(&reply(nonce, 66), prober).await.unwrap();
    probed
        .send_to(&reply(nonce ^ 1 << 40, 77), prober)
        .await
        .unwrap();
    probed.send_to(&reply(nonce, 5), prober).await.unwrap();
    probed.send_to(&reply(nonce, 88), prober).await.unwrap();
    let snapshot = balancer.snapshot();
    let stats = snapshot.stats(0).unwrap();
    pick_until(&balancer, || snapshot.probe_pool().noted() > 0).await;
    assert_eq!(
        stats
            .report(stats.clock().exact())
            .map(|report| report.load.in_flight),
        Some(5)
    );
    probing.abort();
}

#[tokio::test]
async fn an_endpoint_that_does_not_reply_to_probes_is_still_called() {
    let reporter = LoadReporter::new();
    let busy: Vec<Serving> = (0..50).map(|_| reporter.begin()).collect();
    let responder = Responder::bind(reporter, "127.0.0.1:0").await.unwrap();
    // Occupies its port and never replies.
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let balancer = balancer(&[responder.port(), silent.local_addr().unwrap().port()]);
    let settings = ProberSettings {
        timeout: Duration::from_millis(5),
    };
    let probing = tokio::spawn(
        Prober::new(balancer.clone(), settings, budget())
            .unwrap()
            .run(),
    );
    let snapshot = balancer.snapshot();
    let now = || snapshot.ejections().clock().exact();
    pick_until(&balancer, || snapshot.probe_pool().len(now()) == 2).await;
    assert_eq!(
        snapshot.stats(1).unwrap().report(now()),
        None,
        "it has not replied"
    );
    drop((busy, probing));
}

/// Starts a server that reports its load, and returns its address.
async fn server(reporter: LoadReporter) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("the listener is bound");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answer = tower::service_fn(|_: Request<hyper::body::Incoming>| async {
                Ok::<_, Infallible>(Response::new(Full::new(Bytes::from("hello"))))
            });
            let service =
                TowerToHyperService::new(ReportLoadLayer::new(reporter.clone()).layer(answer));
            tokio::spawn(async move {
                let _ = auto::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    });
    address
}

#[tokio::test]
async fn a_load_report_is_read_and_removed_from_the_response() {
    let reporter = LoadReporter::new();
    let _busy = (reporter.begin(), reporter.begin(), reporter.begin());
    let address = server(reporter).await;
    let rows = [Endpoint::new("web-1", "127.0.0.1", address.port())];
    let balancer = Balancer::new(
        Policy::PREQUAL,
        Arc::new(Snapshot::empty("web").next(rows, 1)),
    );
    let service = HttpService::new(balancer.clone());
    let response = service
        .send(Request::get("/").body(Empty::<Bytes>::new()).unwrap())
        .await
        .unwrap();
    assert!(!response.headers().contains_key(LOAD_HEADER));
    let snapshot = balancer.snapshot();
    let report = snapshot
        .stats(0)
        .unwrap()
        .report(Clock::process().exact())
        .unwrap();
    assert_eq!(report.load.in_flight, 3);
}
