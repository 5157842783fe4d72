//! The interface for extensions: own pickers, statistics, snapshots and their differences; the
//! adapters once more.

#![allow(clippy::unwrap_used, reason = "a test may end here")]
#![allow(deprecated, reason = "former names are what is tested")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use callboard::axum::serve;
use callboard::balance::{
    Ask, Balancer, BalancerSettings, Follower, Group, Local, NoEndpoint, Only, Picked, Picker,
    Policy, SlowStart, Spill, Turns, Worker, hash,
};
use callboard::catalog::{Catalog, Change, Member, Snapshot};
use callboard::client::{EventFilter, KvPut, KvRemove};
use callboard::directory::Directory;
use callboard::endpoint::{Aside, Clock, Ejection, Endpoint, Gauge, Health, Load, Outcome};
use callboard::lock::Lost;
use callboard::testing::{Fault, Registry};
use callboard::tower::{BalanceLayer, CallError, RetryBudget};
use callboard::watch::{DoubtSettings, Origin};
use callboard::{Client, Drain, Error, Service};
use callboard_proto::api::query::ReadOptions;
use http::Request;
use http_body_util::{BodyExt, Empty, Full};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Limits {
    max: u32,
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn router() -> axum::Router {
    axum::Router::new().route("/hello", axum::routing::get(|| async { "hello" }))
}

/// The address of a server that answers `/hello`.
async fn hello() -> SocketAddr {
    let (listener, address) = listener().await;
    tokio::spawn(async move { axum::serve(listener, router()).await });
    address
}

#[tokio::test(start_paused = true)]
async fn registration_and_watches() {
    let registry = Registry::start();
    let client: Client = registry
        .builder()
        .doubt(DoubtSettings::default())
        .zone("a")
        .build()
        .unwrap();
    let service = Service::new("web")
        .id("web-1")
        .port(80)
        .tags(["v1"])
        .meta("k", "v")
        .ttl(Duration::from_secs(10));
    let me = client.register(service).await.unwrap();
    registry.add("web", "web-2", 8080);
    let mut web = client.watch("web").unwrap();
    let snapshot: Arc<Snapshot> = web.ready(2, Duration::from_secs(5)).await.unwrap();
    assert_eq!(
        (snapshot.members().len(), web.origin()),
        (2, Origin::Registry)
    );
    assert!(web.age().is_some() && web.held().is_none() && web.error().is_none());
    registry.fault("", "/", Fault::Status(500, "No cluster leader"));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(web.snapshot().members().len(), 2);
    registry.heal();
    registry
        .until(|state| state.instance("web-1").is_some())
        .await;
    let _ = me.drain(Drain::default()).await;
    registry
        .until(|state| state.instance("web-1").is_none())
        .await;
    while web.snapshot().members().len() > 1 {
        web.changed().await.unwrap();
    }
    let change = Change::between(&snapshot, &web.snapshot());
    assert_eq!(change.removed.len(), 1);
    client.shutdown().await;
    assert!(matches!(client.watch("web"), Err(Error::Closed)));
}

struct First;

impl Picker for First {
    fn pick(&self, group: &Group, ask: &Ask<'_>, worker: &mut Worker<'_>) -> Option<usize> {
        (0..group.len())
            .map(|nth| group.at(nth))
            .find(|position| worker.allows(group, ask, *position))
    }

    fn pick_open(&self, group: &Group, _: Option<u64>, _: Turns<'_>) -> Option<usize> {
        (!group.is_empty()).then(|| group.at(0))
    }

    fn follow(&self, _: &Group, now: &Group) -> Option<Follower> {
        (!now.is_empty()).then(|| Follower::lasting(First))
    }
}

#[test]
fn policies_and_statistics() {
    let clock = Clock::manual();
    let rows = |range: std::ops::Range<u16>| {
        range.map(|n| {
            Endpoint::new(&format!("web-{n}"), "10.0.0.1", 80 + n)
                .weighted(2, 1)
                .in_zone("a")
                .in_slot(n.into())
        })
    };
    let empty = Snapshot::empty_with("web", Ejection::default(), clock.clone());
    let policies = [
        Policy::RoundRobin,
        Policy::SmoothWeighted,
        Policy::Random,
        Policy::WeightedRandom,
        Policy::LEAST_REQUEST,
        Policy::PREQUAL,
        Policy::PeakEwma,
        Policy::DX_HASH,
        Policy::Rendezvous,
        Policy::Maglev,
        Policy::ENVOY_RING,
        Policy::RING_HASH,
        Policy::DX_HASH.bounded(125),
        Policy::custom("first", |_| First),
    ];
    for policy in policies {
        let settings = BalancerSettings::new(policy)
            .zone("a")
            .spill(Spill::default())
            .slow_start(SlowStart::default())
            .panic_threshold(40)
            .only("web", |endpoint| endpoint.health() == Health::Passing);
        let _: &Option<Only> = &settings.only;
        let balancer = Balancer::new(settings, Arc::new(empty.next(rows(0..8), 1)));
        let picked: Picked = balancer.pick(&Ask::key(b"user:42")).unwrap();
        let tried = [picked.key()];
        let member: Arc<Member> = Arc::clone(picked.member());
        picked.finish(Outcome::ConnectFailed);
        assert!(member.stats().is_aside(clock.coarse()));
        let again = balancer
            .pick(&Ask::hash(hash::key(b"user:42")).without(&tried).abroad())
            .unwrap();
        assert_ne!(again.key(), tried[0]);
        again.finish(Outcome::Success);
        let snapshot = balancer.snapshot();
        let aside: &Arc<Aside> = snapshot.aside();
        assert!(
            aside.any() && snapshot.aside_len() == 1 && snapshot.replies().len(clock.coarse()) == 0
        );
        let gauge: &Gauge = snapshot.gauge(0).unwrap();
        assert_eq!(gauge.in_flight(), 0);
        member.stats().note_report(
            Load {
                in_flight: 3,
                latency: 100,
            },
            clock.coarse(),
        );
        assert!(balancer.publish(Arc::new(snapshot.changed(rows(8..9), &[("web-0", "")], 2))));
        let mut local: Local = balancer.local();
        let seen: BTreeSet<String> = (0..500)
            .map(|n| {
                local
                    .choose(&Ask::hash(hash::key(&[n as u8, 7])), |m| {
                        m.endpoint().id().into()
                    })
                    .unwrap()
            })
            .collect();
        assert!(!seen.contains("web-0"), "{:?}", balancer.policy());
        balancer.publish(Arc::new(balancer.snapshot().next([], 3)));
        let error: NoEndpoint = local.pick(&Ask::any()).unwrap_err();
        assert_eq!((error.known, error.aside, error.index), (0, 0, 3));
    }
    let group = Group::whole(Arc::new(empty.next(rows(0..3), 1)));
    let turns = AtomicU64::new(0);
    let ask = Ask::any();
    let picker = Policy::RoundRobin.build(&group, 7).unwrap();
    assert!(
        picker
            .pick(&group, &ask, &mut Worker::new(&turns, &group, &ask))
            .is_some()
    );
}

#[tokio::test]
async fn calls_by_every_adapter() {
    let catalog = Catalog::fixed([(
        "users",
        [hello().await, hello().await]
            .map(|address| Endpoint::new(&address.port().to_string(), "127.0.0.1", address.port())),
    )]);
    let directory = || Directory::from(&catalog).settings(Policy::RoundRobin);

    let client = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
        .with(callboard::reqwest::Balance::new(directory()))
        .build();
    assert_eq!(
        client
            .get("http://users/hello")
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap(),
        "hello"
    );

    let connector = callboard::hyper::Connector::new(directory());
    let client = hyper_util::client::legacy::Client::builder(hyper_util::rt::TokioExecutor::new())
        .build::<_, Empty<Bytes>>(connector);
    let response = client
        .get("http://users/hello".parse().unwrap())
        .await
        .unwrap();
    assert_eq!(
        response.into_body().collect().await.unwrap().to_bytes(),
        "hello"
    );

    let channel = callboard::tonic::Channel::new(catalog.balancer("users", Policy::default()));
    assert_eq!(channel.connections(), 0);
    let layer = BalanceLayer::http(catalog.balancer("users", Policy::default())).attempts_max(2);
    let _: BalanceLayer<_> = layer.budget(Arc::<RetryBudget>::default());
}

#[tokio::test]
async fn an_axum_service_is_called_through_the_registry() {
    let registry = Registry::start();
    let address = registry.listen().await.unwrap();
    let client = Client::builder()
        .server(format!("http://{address}"))
        .node("n1", "127.0.0.1")
        .build()
        .unwrap();
    let (listener, _) = listener().await;
    let drain = Drain {
        settle: Duration::ZERO,
        ..Drain::default()
    };
    let serving = serve(listener, router())
        .drain(drain)
        .register(&client, Service::new("users"))
        .start()
        .await
        .unwrap();
    client
        .watch("users")
        .unwrap()
        .ready(1, Duration::from_secs(5))
        .await
        .unwrap();
    let users = client
        .http::<Full<Bytes>>("users", Policy::default())
        .unwrap();
    let response = users
        .send(Request::get("/hello").body(Full::default()).unwrap())
        .await
        .unwrap();
    assert_eq!(
        response.into_body().collect().await.unwrap().to_bytes(),
        "hello"
    );
    assert!(client.connect("users").await.unwrap().endpoint().port() == serving.address().port());
    let _ = serving.drain().await;
    let failed: Result<_, Box<CallError>> = users
        .send(Request::get("/hello").body(Full::default()).unwrap())
        .await;
    assert!(failed.is_err());
    client.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn locks_keys_and_events() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let held = client
        .lock("jobs/nightly")
        .value("host-7")
        .acquire()
        .await
        .unwrap();
    assert!(
        held.is_held()
            && client
                .lock("jobs/nightly")
                .try_acquire()
                .await
                .unwrap()
                .is_none()
    );
    let first = held.token();
    assert!(held.release().await.unwrap());
    let held = client
        .lock("jobs/nightly")
        .acquire_within(Duration::from_secs(5))
        .await
        .unwrap();
    assert!(held.token() > first);
    registry.change(|state| state.remove_key("jobs/nightly"));
    assert!(matches!(held.lost().await, Lost::Taken));
    let election = client.election("app/leader");
    let mut seen = election.observe().unwrap();
    let leading = election.campaign("10.0.0.7:8080").await.unwrap();
    assert!(seen.wait_for(|now| now.leader.is_some()).await.is_ok());
    leading.release().await.unwrap();
    let permit = client.semaphore("backup/slots", 1).acquire().await.unwrap();
    assert!(
        client
            .semaphore("backup/slots", 1)
            .try_acquire()
            .await
            .unwrap()
            .is_none()
    );
    permit.release().await.unwrap();

    assert!(client.kv_put("a", "1", &KvPut::default()).await.unwrap());
    let read = client.kv_get("a", &ReadOptions::default()).await.unwrap();
    assert_eq!(read.value.unwrap().bytes().unwrap(), b"1");
    assert!(client.kv_delete("a", KvRemove::One).await.unwrap());
    let mut limits = client.watch_key::<Limits>("app/limits").unwrap();
    client
        .kv_put_as("app/limits", &Limits { max: 1 })
        .await
        .unwrap();
    client
        .kv_update("app/limits", |old: Option<Limits>| Limits {
            max: old.map_or(0, |old| old.max) + 1,
        })
        .await
        .unwrap();
    let now = limits
        .wait_for(|now| now.value.as_ref().is_some_and(|limits| limits.max == 2))
        .await
        .unwrap();
    assert!(now.error.is_none());
    let mut events = client.watch_events("deploy").await.unwrap();
    client
        .event_fire("deploy", "v2", &EventFilter::default())
        .await
        .unwrap();
    assert_eq!(events.next().await.unwrap()[0].name, "deploy");
    client.shutdown().await;
}
