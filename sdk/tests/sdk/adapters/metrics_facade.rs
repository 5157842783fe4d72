//! Metrics as a recorder receives them. It is one of `metrics` 0.24, as earlier programs have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use axum::response::IntoResponse as _;
use bytes::Bytes;
use callboard::balance::{Health, Outcome, PickRequest, Policy};
use callboard::internal::Reporter;
use callboard::metrics::{
    ABANDONED, CALL_DURATION, CALLS, CALLS_FAILED, EJECTIONS, ENDPOINTS, HEDGES, IN_FLIGHT,
    OUTCOMES_FAILED, PICKS, PLAINTEXT, RESPONSES, RETRIES, SERVER_DURATION, SERVER_REQUESTS,
    SNAPSHOT_AGE, TRIES_FAILED,
};
use callboard::tower::HttpService;
use http::Request;
use http_body::Frame;
use http_body_util::{Empty, StreamBody};
use metrics_0_24::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::Mutex;

use crate::adapters::backend::{catalog, closed_port, echo, endpoints, until};
use crate::adapters::into_the_mesh::{Front, get, shop, web};
use crate::adapters::serve::{listener, start};
use crate::adapters::summaries::Log;
use callboard::testing::Registry;

/// Keeps the value of each metric as `name{label=value,…}`; gauges as the bits of their value.
#[derive(Default)]
struct Recorded(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Recorded {
    fn cell(&self, key: &Key) -> Arc<AtomicU64> {
        let labels: Vec<String> = key
            .labels()
            .map(|label| format!("{}={}", label.key(), label.value()))
            .collect();
        let name = format!("{}{{{}}}", key.name(), labels.join(","));
        Arc::clone(self.0.lock().entry(name).or_default())
    }

    fn count(&self, name: &str, labels: &str) -> u64 {
        self.0
            .lock()
            .get(&format!("{name}{{{labels}}}"))
            .map_or(0, |cell| cell.load(SeqCst))
    }

    fn gauge(&self, name: &str, labels: &str) -> f64 {
        f64::from_bits(self.count(name, labels))
    }
}

impl Recorder for Recorded {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(Samples(self.cell(key))))
    }
}

/// Counts the samples of a histogram.
struct Samples(Arc<AtomicU64>);

impl metrics_0_24::HistogramFn for Samples {
    fn record(&self, seconds: f64) {
        assert!((0.0..600.0).contains(&seconds));
        self.0.fetch_add(1, SeqCst);
    }
}

#[tokio::test]
async fn calls_through_an_adapter_have_a_duration_and_a_status_class() {
    let recorded = Recorded::default();
    let registry = Registry::start();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    registry.add("users", "users-1", echo().await.0.port());
    let client = registry.client().unwrap();
    let balance = callboard::reqwest::Balance::new(&client);
    let web = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
        .with(balance)
        .build();
    web.get("http://users/").send().await.unwrap();
    Reporter::new().report_calls(client.stats().calls());
    let labels = format!("service=users,policy={}", Policy::default().name());
    assert_eq!(
        [CALLS, CALL_DURATION].map(|name| recorded.count(name, &labels)),
        [1, 1]
    );
    assert_eq!(
        ["2xx", "5xx"].map(|class| recorded.count(RESPONSES, &format!("{labels},class={class}"))),
        [1, 0]
    );
}

#[tokio::test]
async fn each_event_is_reported_once() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let (address, _) = echo().await;
    let catalog = catalog(&[closed_port(), address]);
    let balancer = catalog.balancer("users", Policy::RoundRobin);
    let calls = HttpService::<Empty<Bytes>>::new(balancer.clone());
    let get = || Request::get("/").body(Empty::new()).unwrap();
    for _ in 0..5 {
        drop(calls.send(get()).await.unwrap());
    }
    let failed = "service=users,policy=round_robin,reason=connect";
    let granted = "service=users,policy=round_robin,granted=true";
    assert_eq!(
        (
            recorded.count(TRIES_FAILED, failed),
            recorded.count(RETRIES, granted)
        ),
        (1, 1),
        "these are reported immediately"
    );

    let mut reporter = Reporter::new();
    let held = calls.send(get()).await.unwrap();
    for _ in 0..2 {
        reporter.report(&[
            balancer.clone(),
            catalog.balancer("users", Policy::default()),
        ]);
        assert_eq!(
            recorded.count(PICKS, "service=users"),
            7,
            "six calls and a retry"
        );
        assert_eq!(recorded.count(OUTCOMES_FAILED, "service=users"), 1);
        assert_eq!(recorded.gauge(IN_FLIGHT, "service=users"), 1.0);
        let states = ["healthy", "unhealthy", "aside"]
            .map(|state| recorded.gauge(ENDPOINTS, &format!("service=users,state={state}")));
        assert_eq!(states, [2.0, 0.0, 1.0]);
        assert_eq!(recorded.count(EJECTIONS, "service=users"), 1);
    }
    for policy in ["round_robin", "least_request"] {
        let age = recorded.gauge(SNAPSHOT_AGE, &format!("service=users,policy={policy}"));
        assert!((0.0..3600.0).contains(&age), "{age}");
    }

    // An endpoint that was removed is reported until its last call has ended.
    let mut next = endpoints(&[address]);
    next[0] = next[0].clone().with_health(Health::Critical);
    catalog.set("users", next);
    reporter.report(std::slice::from_ref(&balancer));
    assert_eq!(recorded.gauge(IN_FLIGHT, "service=users"), 1.0);
    assert_eq!(
        recorded.gauge(ENDPOINTS, "service=users,state=unhealthy"),
        1.0
    );
    drop(held);
    reporter.report(&[balancer]);
    assert_eq!(recorded.gauge(IN_FLIGHT, "service=users"), 0.0);
    assert_eq!(recorded.count(PICKS, "service=users"), 7);
}

#[tokio::test]
async fn an_abandoned_call_is_reported_after_its_endpoint_was_removed() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let catalog = catalog(&["127.0.0.1:1".parse().unwrap()]);
    let balancer = catalog.balancer("users", Policy::default());
    let mut reporter = Reporter::new();
    let first = balancer.pick(&PickRequest::any()).unwrap();
    let second = balancer.pick(&PickRequest::any()).unwrap();
    reporter.report(std::slice::from_ref(&balancer));
    catalog.set("users", []);
    reporter.report(std::slice::from_ref(&balancer));
    drop(first);
    second.finish(Outcome::Failed);
    reporter.report(&[balancer]);
    let counts =
        [PICKS, ABANDONED, OUTCOMES_FAILED].map(|name| recorded.count(name, "service=users"));
    assert_eq!(
        (counts, recorded.gauge(IN_FLIGHT, "service=users")),
        ([2, 1, 1], 0.0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_reports_until_it_is_shut_down() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let registry = Registry::start();
    registry.add("web", "web-1", 80);
    let client = registry.client().unwrap();
    let balancer = client.balancer("web", Policy::RoundRobin).unwrap();
    client
        .watch("web")
        .unwrap()
        .ready(1, Duration::from_secs(10))
        .await
        .unwrap();
    let reporting = tokio::spawn(client.report_metrics(Duration::from_secs(5)));
    balancer
        .pick(&PickRequest::any())
        .unwrap()
        .finish(Outcome::Success);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(recorded.count(PICKS, "service=web"), 1);
    balancer
        .pick(&PickRequest::any())
        .unwrap()
        .finish(Outcome::Success);
    client.shutdown().await;
    reporting.await.unwrap();
    assert_eq!(
        recorded.count(PICKS, "service=web"),
        2,
        "the shutdown reports a last time"
    );
}

#[tokio::test(start_paused = true)]
async fn calls_are_counted_by_result_after_their_service_was_dropped() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let get = || Request::get("/").body(Empty::<Bytes>::new()).unwrap();
    let reporting = tokio::spawn(client.report_metrics(Duration::from_secs(5)));
    let (first, second) = [(); 2]
        .map(|()| {
            client
                .http::<Empty<Bytes>>("users", Policy::RoundRobin)
                .unwrap()
        })
        .into();
    assert!(
        Arc::ptr_eq(first.stats(), second.stats()),
        "one service and policy share their statistics"
    );
    for calls in [&first, &second, &second] {
        assert!(
            calls.send(get()).await.is_err(),
            "the service has no endpoints"
        );
    }
    tokio::time::sleep(Duration::from_secs(6)).await;
    let labels = "service=users,policy=round_robin";
    let no_endpoint = format!(
        "{labels},reason={}",
        callboard::call::Reason::NoEndpoint.as_str()
    );
    let counts = || {
        [
            recorded.count(CALLS, labels),
            recorded.count(CALLS_FAILED, &no_endpoint),
            recorded.count(HEDGES, labels),
        ]
    };
    assert_eq!(counts(), [3, 3, 0]);
    assert!(first.send(get()).await.is_err());
    drop((first, second));
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(counts(), [4, 4, 0], "reported once");
    client.shutdown().await;
    reporting.await.unwrap();
    assert_eq!(counts(), [4, 4, 0]);
}

#[tokio::test]
async fn a_server_counts_the_requests_that_strict_mode_would_refuse() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let registry = Registry::start();
    let _web = web(&registry, "permissive", &["/metrics"]).await;
    let counter = format!("{PLAINTEXT}{{service=web}}");
    assert!(recorded.0.lock().contains_key(&counter), "it starts at 0");

    let client = shop(&registry);
    for (front, path, count) in [
        (Front::Builder, "/", 0),
        (Front::Reqwest, "/metrics", 0),
        (Front::Reqwest, "/", 1),
        (Front::Tower, "/", 2),
    ] {
        assert_eq!(get(front, &client, path).await.unwrap(), 200);
        assert_eq!(recorded.count(PLAINTEXT, "service=web"), count);
    }
}

/// Serves gRPC methods that end with the status in their name, such as `/t.Codes/Trailers13` or
/// `/t.Codes/Head13`.
fn grpc_statuses() -> tonic::service::Routes {
    let respond = |uri: http::Uri| async move {
        let code = uri
            .path()
            .trim_start_matches(|letter: char| !letter.is_ascii_digit());
        let status = http::HeaderMap::from_iter([(
            http::HeaderName::from_static("grpc-status"),
            code.parse().unwrap(),
        )]);

        let content_type = [("content-type", "application/grpc")];
        if uri.path().contains("Head") {
            return (content_type, status).into_response();
        }
        let frames = [
            Frame::data(Bytes::from_static(&[0; 5])),
            Frame::trailers(status),
        ];
        let frames = futures_util::stream::iter(frames.map(Ok::<_, std::convert::Infallible>));
        (content_type, axum::body::Body::new(StreamBody::new(frames))).into_response()
    };
    let router = axum::Router::new().route("/t.Codes/{*method}", axum::routing::post(respond));
    router.into()
}

#[tokio::test]
async fn grpc_counts_by_its_status_in_the_metrics_and_spans_of_both_ends() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let log = Log::record();
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let server = callboard::tonic::serve(listener().await, grpc_statuses());
    let _codes = start(&client, "codes", server).await;

    let codes = client.http::<String>("codes", Policy::default()).unwrap();
    let cases = [
        ("Trailers0", "2xx"),
        ("Trailers5", "4xx"),
        ("Trailers13", "5xx"),
        ("Head13", "5xx"),
    ];
    for (method, _) in cases {
        let request = Request::post(format!("/t.Codes/{method}"));
        let request = request.header("content-type", "application/grpc");
        let response = codes.send(request.body(String::new()).unwrap()).await;
        response.unwrap().into_body().bytes().await.unwrap();
    }

    assert_eq!(codes.stats().counts().responses(), [0, 1, 0, 1, 2]);
    for (method, class) in cases {
        let labels = format!("service=codes,route=POST /t.Codes/{method}");
        until(|| recorded.count(SERVER_REQUESTS, &format!("{labels},class={class}")) == 1).await;
        assert_eq!(recorded.count(SERVER_DURATION, &labels), 1);

        // The line of an attempt has the fields of its call too.
        let is_error = usize::from(class == "5xx");
        let path = format!("url.path=\"/t.Codes/{method}\"");
        let name = format!("otel.name=\"t.Codes/{method}\"");
        for span in [["attempt{", &path], ["request{", &name]] {
            until(|| log.count(&[span[0], span[1], "rpc.grpc.status_code="]) == 1).await;
            assert_eq!(
                log.count(&[span[0], span[1], "ERROR"]),
                is_error,
                "{}",
                log.text()
            );
        }
    }
}

#[tokio::test]
async fn a_server_counts_by_the_patterns_of_its_router_and_leaves_out_probes() {
    let recorded = Recorded::default();
    let _recorder = metrics_0_24::set_default_local_recorder(&recorded);
    let log = Log::record();
    let registry = Registry::start();
    let client = registry.client().unwrap();
    let router = axum::Router::new().route("/users/{name}", axum::routing::get(async || "hello"));
    let _web = start(
        &client,
        "web",
        callboard::axum::serve(listener().await, router),
    )
    .await;

    for path in ["/ready", "/users/alice", "/users/bob", "/missing"] {
        let response = client.service("web").unwrap().get(path).send().await;
        response.unwrap().text().await.unwrap();
    }

    let count = |labels| recorded.count(SERVER_REQUESTS, &format!("service=web,{labels}"));
    until(|| count("route=other,class=4xx") == 1).await;
    assert_eq!(count("route=GET /users/{name},class=2xx"), 2);
    assert_eq!(count("route=GET /ready,class=2xx"), 0);
    assert_eq!(
        log.count(&["otel.name=\"GET /users/{name}\""]),
        2,
        "{}",
        log.text()
    );
}
