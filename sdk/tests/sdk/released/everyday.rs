//! The everyday interface: builder, registration, watches, policies, calls, adapters, locks, keys,
//! events, testing kit.

#![allow(deprecated, reason = "old names keep working")]
#![allow(clippy::unwrap_used, reason = "a test may end here")]

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::backoff::Backoff;
use callboard::balance::{
    Ask, Balancer, BalancerSettings, Group, NoEndpoint, Picked, Picker, Policy, SlowStart, Spill,
    Worker, hash,
};
use callboard::call::{
    ATTEMPTS_MAX, BreakerSettings, Deadline, HedgeSettings, HttpService, HttpSettings,
    InboundLayer, LimitSettings, Reason, RetryBudget, RetryPolicy, ShedLayer,
};
use callboard::catalog::Catalog;
use callboard::client::{EventFilter, KvPut, KvRemove};
use callboard::connect::{ConnectSettings, Connector};
use callboard::directory::Directory;
use callboard::endpoint::{Ejection, Endpoint, Health, Outcome, Outliers};
use callboard::http::PoolSettings;
use callboard::load::{LoadReporter, ReportLoadLayer};
use callboard::lock::{LOCK_FLAGS, Lost, SessionSettings};
use callboard::peers::SharedEjection;
use callboard::registration::{InFlight, InProcessCheck, Phase};
use callboard::testing::{Fault, Registry, State};
use callboard::tower::{BalanceLayer, Discovery, FlightLayer, HashKey};
use callboard::watch::{DoubtSettings, Origin};
use callboard::{Client, Drain, Error, Service};
use callboard_proto::api::check::CheckRequest;
use callboard_proto::api::query::{Consistency, ReadOptions};
use callboard_proto::api::session::SessionRequest;
use callboard_proto::{CheckStatus, Index};
use http::{Request, Response};
use http_body_util::{BodyExt, Empty, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tower::{Layer, ServiceExt};

/// Answers every request with its path, over HTTP/1.1 or HTTP/2.
async fn server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service =
                hyper::service::service_fn(|request: Request<hyper::body::Incoming>| async move {
                    Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(
                        request.uri().path().to_owned(),
                    ))))
                });
            let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            tokio::spawn(
                builder
                    .serve_connection(TokioIo::new(stream), service)
                    .into_owned(),
            );
        }
    });
    address
}

fn endpoint(id: &str, address: SocketAddr) -> Endpoint {
    Endpoint::new(id, &address.ip().to_string(), address.port())
}

/// Two servers as the service `users`.
async fn users() -> Catalog {
    Catalog::fixed([(
        "users",
        [endpoint("a", server().await), endpoint("b", server().await)],
    )])
}

#[tokio::test(start_paused = true)]
async fn the_builder_takes_every_setting() {
    let registry = Registry::start();
    registry.add("users", "u1", 80);
    let client = Client::builder()
        .servers(["one:1"])
        .server("two:2")
        .dialer(registry.dialer())
        .token("secret")
        .datacenter("dc1")
        .node("host-7", "10.0.0.7")
        .stale_reads(true)
        .follow_rules(true)
        .connect_timeout(Duration::from_secs(1))
        .request_timeout(Duration::from_secs(5))
        .wait(Duration::from_secs(60))
        .backoff(Backoff {
            base: Duration::from_millis(100),
            max: Duration::from_secs(10),
        })
        .audit_every(Duration::from_secs(60))
        .watches_max(10)
        .ejection(Ejection::default())
        .shared_ejection(SharedEjection::default())
        .zone("eu-1a")
        .beat_thread(false)
        .multiplex_waits(true)
        .doubt(DoubtSettings::default())
        .static_endpoints("fixed", [Endpoint::new("f", "10.0.0.1", 1)])
        .build()
        .unwrap();
    assert_eq!(
        client
            .watch("users")
            .unwrap()
            .ready(1, Duration::from_secs(60))
            .await
            .unwrap()
            .members()
            .len(),
        1
    );
    client.shutdown().await;
    assert!(matches!(client.watch("web"), Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_registration_follows_the_process() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let probe = InProcessCheck::new("self", Duration::from_secs(5), || async {
        Ok::<(), String>(())
    });
    let limits = CheckRequest {
        max_error_rate: None,
        ..CheckRequest::default()
    };
    let service = Service::new("web")
        .id("web-7")
        .address("10.0.0.7")
        .port(8080)
        .tags(["v2"])
        .meta("version", "2")
        .weight(10)
        .warning_weight(1)
        .ttl(Duration::from_secs(15))
        .deregister_critical_after(Duration::from_secs(3600))
        .probe(probe)
        .limits(limits)
        .in_flight(InFlight::default())
        .initial_status(CheckStatus::Passing, "starting");
    let me = client.register(service).await.unwrap();
    assert_eq!((me.id(), me.standing().phase), ("web-7", Phase::Registered));
    let mut watch = client.watch("web").unwrap();
    let snapshot = watch.ready(1, Duration::from_secs(60)).await.unwrap();
    let found = snapshot.members().get(0).unwrap().endpoint().clone();
    assert_eq!(
        (found.authority(), found.tags(), found.weight()),
        ("10.0.0.7:8080", &["v2".to_owned()][..], 10)
    );
    assert_eq!(watch.origin(), Origin::Registry);
    me.set_status(CheckStatus::Critical, "told to");
    while watch.changed().await.unwrap().eligible_len() > 0 {}
    let moving = me.in_flight().enter();
    drop(moving);
    let drain = Drain {
        settle: Duration::from_secs(1),
        grace: Duration::from_secs(5),
    };
    let drained = me.drain(drain).await;
    assert!(drained.finished && drained.deregistered && !registry.has("web-7"));
}

/// A user's own policy: always the last endpoint that may be called.
struct Last;

impl Picker for Last {
    fn pick(&self, group: &Group, ask: &Ask<'_>, worker: &mut Worker<'_>) -> Option<usize> {
        (0..group.len() as usize)
            .rev()
            .find(|position| worker.allows(group, ask, *position))
    }
}

#[test]
fn every_policy_picks() {
    let endpoints = (0..5).map(|n| {
        Endpoint::new(&format!("u{n}"), "10.0.0.1", 80 + n)
            .weighted(2, 1)
            .in_slot(n.into())
    });
    let catalog = Catalog::fixed([("users", endpoints.collect::<Vec<_>>())]);
    let policies = [
        Policy::default(),
        Policy::RoundRobin,
        Policy::SmoothWeighted,
        Policy::Random,
        Policy::WeightedRandom,
        Policy::LEAST_REQUEST,
        Policy::LeastRequest { scan_max: 2 },
        Policy::PREQUAL,
        Policy::Prequal { probes: 1 },
        Policy::PeakEwma,
        Policy::DX_HASH,
        Policy::Rendezvous,
        Policy::Maglev,
        Policy::ENVOY_RING,
        Policy::EnvoyRing {
            points_min: 64,
            points_max: 1024,
        },
        Policy::RING_HASH,
        Policy::RingHash { points: 40 },
        Policy::DX_HASH.bounded(125),
        Policy::custom("last", |_| Last),
    ];
    for policy in policies {
        let name = policy.name();
        let balancer: Balancer = catalog.balancer("users", policy);
        let mut picked: Picked = balancer.pick(&Ask::key(b"user:7")).unwrap();
        let id = picked.endpoint().id().to_owned();
        let key = picked.key();
        picked.record(Outcome::Success);
        drop(picked);
        let other = balancer
            .pick(&Ask::hash(hash::key(b"user:7")).without(&[key]))
            .unwrap();
        assert_ne!(other.endpoint().id(), id, "{name}");
        other.finish(Outcome::Success);
        assert!(
            balancer
                .choose(&Ask::any(), |member| member.endpoint().port() >= 80)
                .unwrap(),
            "{name}"
        );
        balancer.local().pick(&Ask::any()).unwrap().release();
    }
}

#[test]
fn balancer_settings_combine() {
    let endpoint = |id: &str, zone: &str| Endpoint::new(id, "10.0.0.1", 80).in_zone(zone);
    let sick = endpoint("c", "eu-1a").with_health(Health::Critical);
    let catalog = Catalog::fixed([(
        "users",
        [endpoint("a", "eu-1a"), endpoint("b", "eu-1b"), sick],
    )]);
    let settings = BalancerSettings::new(Policy::RoundRobin)
        .zone("eu-1a")
        .zone_policy("eu-1b", Policy::Random)
        .spill(Spill::default())
        .slow_start(SlowStart {
            window: Duration::from_secs(60),
            ..SlowStart::default()
        })
        .panic_threshold(10)
        .subset(2);
    let balancer = catalog.balancer("users", settings);
    let ids: HashSet<String> = (0..50)
        .map(|_| {
            balancer
                .pick(&Ask::any())
                .unwrap()
                .endpoint()
                .id()
                .to_owned()
        })
        .collect();
    assert!(!ids.is_empty() && !ids.contains("c"));
    let only = BalancerSettings::new(Policy::Random)
        .only("zone b", |endpoint| endpoint.zone() == Some("eu-1b"));
    assert_eq!(
        catalog
            .balancer("users", only)
            .pick(&Ask::any().abroad())
            .unwrap()
            .endpoint()
            .id(),
        "b"
    );
    let none: NoEndpoint = catalog
        .balancer("nothing", Policy::default())
        .pick(&Ask::any())
        .unwrap_err();
    assert!(none.to_string().contains("nothing"));
}

#[tokio::test]
async fn http_calls_are_balanced_and_tried_again() {
    let catalog = users().await;
    let dead = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    let mut all = catalog
        .watch("users")
        .snapshot()
        .members()
        .iter()
        .map(|m| Endpoint::clone(m.endpoint()))
        .collect::<Vec<_>>();
    all.push(endpoint("dead", dead));
    catalog.set("users", all);
    let settings = HttpSettings {
        pool: PoolSettings {
            idle_timeout: Duration::from_secs(5),
            ..PoolSettings::default()
        },
        call_timeout: Some(Duration::from_secs(30)),
        retry: RetryPolicy {
            per_try_timeout: Some(Duration::from_secs(10)),
            ..RetryPolicy::gateway()
        },
        hedge: Some(HedgeSettings::default()),
        limit: Some(LimitSettings::default()),
        breaker: BreakerSettings {
            requests_max: 256,
            ..BreakerSettings::default()
        },
        ..HttpSettings::default()
    };
    let balancer = catalog.balancer("users", Policy::RoundRobin);
    let service =
        HttpService::<Empty<Bytes>>::with(balancer, settings, Arc::new(RetryBudget::default()));
    for _ in 0..9 {
        let mut request = Request::get("/users/7").body(Empty::new()).unwrap();
        request.extensions_mut().insert(HashKey(7));
        let answer = service.send(request).await.unwrap();
        assert_eq!(
            answer.into_body().collect().await.unwrap().to_bytes(),
            "/users/7"
        );
    }
    assert!(service.stats().counts().retries <= 9 * u64::try_from(ATTEMPTS_MAX).unwrap());
    let absent = HttpService::new(catalog.balancer("nothing", Policy::default()));
    let error = absent
        .send(Request::get("/").body(Empty::<Bytes>::new()).unwrap())
        .await
        .unwrap_err();
    assert_eq!(
        (error.reason, error.is_unsent()),
        (Reason::NoEndpoint, true)
    );
}

#[tokio::test]
async fn adapters_call_by_name() {
    let catalog = users().await;
    let directory = || Directory::from(&catalog).settings(Policy::RoundRobin);

    let web = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
        .with(callboard::reqwest::Balance::new(directory()))
        .build();
    assert_eq!(
        web.get("http://users/r")
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap(),
        "/r"
    );
    let resolver = Arc::new(callboard::reqwest::Resolver::new(directory()));
    drop(
        reqwest::Client::builder()
            .dns_resolver(resolver)
            .build()
            .unwrap(),
    );

    let legacy = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .build::<_, Empty<Bytes>>(callboard::hyper::Connector::new(directory()));
    let answer = legacy.get("http://users/h".parse().unwrap()).await.unwrap();
    assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "/h");

    let maker = tower::service_fn(|endpoint: Arc<Endpoint>| async move {
        let port = endpoint.port();
        Ok::<_, std::io::Error>(tower::service_fn(move |(): ()| async move {
            Ok::<_, std::io::Error>(port)
        }))
    });
    let mut balanced = BalanceLayer::new(catalog.balancer("users", Policy::RoundRobin))
        .attempts_max(2)
        .layer(maker);
    assert!(
        tower::Service::call(balanced.ready().await.unwrap(), ())
            .await
            .unwrap()
            > 0
    );
    drop(Discovery::new(
        catalog.watch("users"),
        |endpoint: &Endpoint| endpoint.port(),
    ));

    let tcp = Connector::with(
        catalog.balancer("users", Policy::RING_HASH),
        ConnectSettings::default(),
        Arc::default(),
    );
    assert!(
        !tcp.connect(&Ask::key(b"user:7"))
            .await
            .unwrap()
            .endpoint()
            .id()
            .is_empty()
    );
}

#[tokio::test]
async fn grpc_calls_are_balanced() {
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter
        .set_service_status("users", tonic_health::ServingStatus::Serving)
        .await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(
                TokioIo::new(stream),
                TowerToHyperService::new(service.clone()),
            ));
        }
    });
    let catalog = Catalog::fixed([("health", [endpoint("h", address)])]);
    let channel = callboard::tonic::Channel::new(catalog.balancer("health", Policy::default()));
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel);
    let ask = tonic_health::pb::HealthCheckRequest {
        service: "users".into(),
    };
    assert_eq!(health.check(ask).await.unwrap().into_inner().status, 1);
}

#[tokio::test]
async fn an_axum_server_registers_and_leaves() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let in_flight = InFlight::default();
    let router = axum::Router::new()
        .route("/hello", axum::routing::get(|| async { "hello" }))
        .layer(FlightLayer::new(in_flight))
        .layer(ReportLoadLayer::new(LoadReporter::new()))
        .layer(InboundLayer::default())
        .layer(ShedLayer::new(LimitSettings::default()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let drain = Drain {
        settle: Duration::ZERO,
        grace: Duration::from_secs(30),
    };
    let serving = callboard::axum::serve(listener, router)
        .drain(drain)
        .register(&client, Service::new("greeter"))
        .start()
        .await
        .unwrap();
    assert!(registry.has(serving.registered().id()));
    let greeter = client
        .http::<Empty<Bytes>>("greeter", Policy::default())
        .unwrap();
    client
        .watch("greeter")
        .unwrap()
        .ready(1, Duration::from_secs(30))
        .await
        .unwrap();
    let answer = Deadline::after(Duration::from_secs(30))
        .scope(greeter.send(Request::get("/hello").body(Empty::new()).unwrap()))
        .await
        .unwrap();
    assert_eq!(
        answer.into_body().collect().await.unwrap().to_bytes(),
        "hello"
    );
    assert!(serving.drain().await.deregistered);
}

#[tokio::test(start_paused = true)]
async fn locks_elections_and_semaphores_are_fenced() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let settings = SessionSettings {
        ttl: Duration::from_secs(15),
        ..SessionSettings::default()
    };
    let lock = client
        .lock("jobs/nightly")
        .value("host-7")
        .session(settings);
    let held = lock.acquire().await.unwrap();
    assert!(
        held.is_held() && held.token().as_u64() > 0 && lock.try_acquire().await.unwrap().is_none()
    );
    assert!(matches!(
        lock.acquire_within(Duration::from_secs(1)).await,
        Err(Error::NotLocked { .. })
    ));
    registry.look(|state| assert_eq!(state.key("jobs/nightly").unwrap().flags, LOCK_FLAGS));
    let session = held.session_id().to_owned();
    registry.change(|state| state.end_session(&session));
    let lost: Lost = held.lost().await;
    assert!(!format!("{lost:?}").is_empty());

    let election = client.election("app/leader").ttl(Duration::from_secs(15));
    let mut seen = election.observe().unwrap();
    let leading = election.campaign("10.0.0.7:8080").await.unwrap();
    let leader = seen
        .wait_for(|seen| seen.leader.is_some())
        .await
        .unwrap()
        .leader
        .clone()
        .unwrap();
    assert_eq!(
        (&leader.value[..], leader.token),
        (&b"10.0.0.7:8080"[..], leading.token())
    );
    assert!(leading.release().await.unwrap());

    let slots = client.semaphore("backup/slots", 1).name("host-7");
    let permit = slots.acquire().await.unwrap();
    assert!(slots.try_acquire().await.unwrap().is_none() && permit.release().await.unwrap());
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Limits {
    max: u32,
}

#[tokio::test(start_paused = true)]
async fn keys_typed_values_and_events_are_followed() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    assert!(client.kv_put("a/b", "1", &KvPut::default()).await.unwrap());
    let options = ReadOptions {
        consistency: Consistency::Stale,
        ..ReadOptions::default()
    };
    assert_eq!(
        client
            .kv_get("a/b", &options)
            .await
            .unwrap()
            .value
            .unwrap()
            .bytes()
            .unwrap(),
        b"1"
    );
    assert_eq!(
        client
            .kv_list("a/", &ReadOptions::default())
            .await
            .unwrap()
            .value
            .len(),
        1
    );
    assert!(client.kv_delete("a/b", KvRemove::One).await.unwrap());
    let session = client
        .session_create(&SessionRequest {
            ttl: "15s".into(),
            ..SessionRequest::default()
        })
        .await
        .unwrap();
    client.session_destroy(&session).await.unwrap();

    let mut limits = client.watch_key::<Limits>("app/limits").unwrap();
    client
        .kv_put_as("app/limits", &Limits { max: 1 })
        .await
        .unwrap();
    assert_eq!(
        limits
            .wait_for(|now| now.value.is_some())
            .await
            .unwrap()
            .value
            .as_deref(),
        Some(&Limits { max: 1 })
    );
    assert!(
        !client
            .kv_cas_as("app/limits", &Limits { max: 9 }, Index(9999))
            .await
            .unwrap()
    );
    let grow = |old: Option<Limits>| Limits {
        max: old.map_or(0, |old| old.max) + 1,
    };
    assert_eq!(
        client.kv_update("app/limits", grow).await.unwrap(),
        Limits { max: 2 }
    );
    let mut all = client.watch_prefix::<Limits>("app/").unwrap();
    assert_eq!(
        all.wait_for(|now| now.is_known).await.unwrap().values.len(),
        1
    );

    let mut events = client.watch_events("deploy").await.unwrap();
    client
        .event_fire("deploy", "v2", &EventFilter::default())
        .await
        .unwrap();
    assert_eq!(events.next().await.unwrap()[0].bytes().unwrap(), b"v2");
}

#[tokio::test(start_paused = true)]
async fn the_testing_kit_breaks_and_heals() {
    let registry = Registry::start();
    let client = registry.client().unwrap();
    registry.add("users", "u1", 80);
    let mut watch = client.watch("users").unwrap();
    watch.ready(1, Duration::from_secs(60)).await.unwrap();
    let copy = registry.look(State::clone);
    registry.fault("", "/v1/health", Fault::Status(500, "No cluster leader"));
    registry.hang_up();
    registry
        .until_heard(|registry| registry.count("/v1/health") > 2)
        .await;
    assert_eq!(
        watch.snapshot().members().len(),
        1,
        "an outage empties no catalog"
    );
    registry.heal();
    assert!(registry.set_status("u1", CheckStatus::Critical, "gone"));
    while watch.changed().await.unwrap().eligible_len() > 0 {}
    registry.set_back(copy);
    while watch.changed().await.unwrap().eligible_len() == 0 {}
    assert!(registry.remove("u1") && !registry.log().is_empty());
    let meta = BTreeMap::from([("version".to_owned(), "2".to_owned())]);
    assert_eq!(
        Endpoint::new("x", "10.0.0.1", 1).with_meta(meta).meta()["version"],
        "2"
    );
    drop(Outliers::default());
}
