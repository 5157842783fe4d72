//! What callers and servers report about their calls, as the registry receives it.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::response::Redirect;
use axum::routing::get;
use callboard::Client;
use callboard::axum::serve;
use callboard::balance::{Outcome, PickRequest, Policy};
use callboard::call::{HttpSettings, RetryPolicy};
use callboard::proto::api::traffic::{FailureCount, ServiceCalls};
use callboard::testing::{Fault, Registry};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Level};
use tracing_subscriber::fmt::format::FmtSpan;

use crate::adapters::serve::{listener, start};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const MARK: &str = "callboard-reported";

/// The log of this thread, with a line for each span that ends.
pub(crate) struct Log {
    text: Arc<Mutex<Vec<u8>>>,
    _default: DefaultGuard,
    /// With only one subscriber, another thread would turn off the callsites that it reaches first.
    _second: Dispatch,
}

struct LogWriter(Arc<Mutex<Vec<u8>>>);

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    pub(crate) fn record() -> Self {
        let text = Arc::<Mutex<Vec<u8>>>::default();
        let written = Arc::clone(&text);
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(Level::INFO)
            .with_span_events(FmtSpan::CLOSE)
            .with_ansi(false)
            .with_writer(move || LogWriter(Arc::clone(&written)));
        Self {
            text,
            _second: Dispatch::new(NoSubscriber::new()),
            _default: tracing::subscriber::set_default(subscriber.finish()),
        }
    }

    /// Counts the lines that have all of the parts.
    pub(crate) fn count(&self, parts: &[&str]) -> usize {
        let text = self.text();
        let lines = text.lines();
        lines
            .filter(|line| parts.iter().all(|part| line.contains(part)))
            .count()
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.text.lock()).into_owned()
    }
}

fn reporting(registry: &Registry, name: &str) -> Client {
    let builder = registry.builder().caller(name).report_traffic(true);
    builder.build().unwrap()
}

/// Which rows of the summaries are wanted.
#[derive(Clone, Copy)]
enum Rows {
    Called,
    ServedFor(Option<&'static str>),
}

/// Waits until the rows have this many ended calls together, and returns them.
async fn reported(registry: &Registry, wanted: Rows, calls: u64) -> Vec<ServiceCalls> {
    let read = || {
        let mut rows = Vec::new();
        for summary in registry.look(|state| state.summaries().cloned().collect::<Vec<_>>()) {
            match wanted {
                Rows::Called => rows.extend(summary.services),
                Rows::ServedFor(caller) => {
                    let served = summary.served.into_iter();
                    let of_caller = served.filter(|row| row.caller.as_deref() == caller);
                    rows.extend(of_caller.map(|row| row.calls));
                }
            }
        }
        rows
    };

    let ended = |rows: Vec<ServiceCalls>| -> u64 {
        let routes = rows.into_iter().flat_map(|row| row.routes);
        routes.map(|route| route.calls).sum()
    };
    let arrived = registry.until(|state| state.summaries().count() > 0);
    let complete = async {
        arrived.await;
        while ended(read()) < calls {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = timeout(Duration::from_secs(60), complete).await;
    assert!(waited.is_ok(), "{:#?}", read());
    read()
}

fn routes(rows: &[ServiceCalls]) -> Vec<&str> {
    let mut routes: Vec<_> = rows
        .iter()
        .flat_map(|row| &row.routes)
        .map(|row| &*row.route)
        .collect();
    routes.sort_unstable();
    routes.dedup();
    routes
}

fn bad_calls(rows: &[ServiceCalls]) -> Vec<String> {
    let endpoints = rows.iter().flat_map(|row| &row.endpoints);
    let mut bad: Vec<_> = endpoints
        .flat_map(|endpoint| &endpoint.bad_calls)
        .map(|row| format!("{}: {} x{}", row.route, row.cause, row.calls))
        .collect();
    bad.sort();
    bad
}

/// Responds with the status in the path. A handler must not see the mark.
fn statuses() -> Router {
    let respond = |Path(status): Path<u16>, headers: HeaderMap| async move {
        assert!(!headers.contains_key(MARK));
        StatusCode::from_u16(status).unwrap()
    };
    Router::new()
        .route("/status/{status}", get(respond))
        .route("/users/{name}", get(async || "hello"))
}

#[tokio::test]
async fn a_call_with_retries_counts_once_and_a_redirect_to_itself_is_no_move() {
    let attempts = Arc::new(AtomicU64::new(0));
    let flaky = async move || match attempts.fetch_add(1, Relaxed) {
        0 => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::OK,
    };
    let router = statuses()
        .route("/flaky", get(flaky))
        .route(
            "/loop",
            get(async || Redirect::permanent("https://shop.test/loop")),
        )
        .route("/moved", get(async || Redirect::permanent("/flaky")));
    let registry = Registry::start();
    let router = serve(listener().await, router);
    let _web = start(&reporting(&registry, "web"), "web", router).await;

    let shop = reporting(&registry, "shop");
    let settings = HttpSettings {
        retry: RetryPolicy {
            on_statuses: vec![503],
            ..RetryPolicy::default()
        },
        ..HttpSettings::default()
    };
    let web = shop
        .service_with("web", Policy::default(), settings)
        .unwrap();
    for (path, status) in [
        ("/flaky", 200),
        ("/status/503", 503),
        ("/loop", 308),
        ("/moved", 308),
    ] {
        let response = web.get(path).send().await.unwrap();
        assert_eq!(response.status(), status);
        response.text().await.unwrap();
    }
    shop.shutdown().await;

    let rows = reported(&registry, Rows::Called, 4).await;
    let sum = |count: fn(&ServiceCalls) -> u64| rows.iter().map(count).sum::<u64>();
    assert_eq!([sum(|it| it.calls), sum(|it| it.errors)], [4, 1]);
    assert_eq!(
        sum(|it| it.routes.iter().map(|row| row.redirected).sum()),
        1
    );

    // The call that fails for good has three attempts.
    assert_eq!(sum(|it| it.retried.iter().map(|row| row.calls).sum()), 3);
    assert_eq!(sum(|it| it.endpoints.iter().map(|row| row.errors).sum()), 4);
    assert!(registry.look(|state| state.summaries().any(|it| it.last)));
}

#[tokio::test]
async fn a_call_is_reported_by_its_caller_or_else_by_its_server() {
    let registry = Registry::start();
    let router = serve(listener().await, statuses());
    let web = start(&reporting(&registry, "web"), "web", router).await;
    let traceparent = format!("00-{TRACE}-b7ad6b7169203331-01");

    let shop = reporting(&registry, "shop");
    for path in ["/status/200", "/status/404", "/status/500?secret=1"] {
        let request = shop.service("web").unwrap().get(path);
        let sent = request.header("traceparent", &traceparent).send().await;
        sent.unwrap().text().await.unwrap();
    }

    let browser = reqwest::Client::builder().no_proxy().build().unwrap();
    for (path, header, value) in [
        ("/ready", "accept", "*/*"),
        ("/status/200", "user-agent", "kube-probe/1.31"),
        ("/users/alice", "accept", "*/*"),
        // A gateway has passed on the mark of its own caller.
        ("/users/bob", MARK, "gateway"),
        ("/status/503?secret=1", "traceparent", &traceparent),
    ] {
        let request = browser.get(format!("http://{}{path}", web.address()));
        request.header(header, value).send().await.unwrap();
    }

    let called = reported(&registry, Rows::Called, 3).await;
    assert!(called.iter().all(|row| row.marked), "{called:#?}");
    // Three calls prove no route. The server knows its routes from its router.
    assert_eq!(routes(&called), ["GET /*/*"]);
    assert_eq!(
        bad_calls(&called),
        ["GET /*/*: status 404 x1", "GET /*/*: status 500 x1"]
    );

    let served = reported(&registry, Rows::ServedFor(None), 3).await;
    assert_eq!(served.iter().map(|row| row.calls).sum::<u64>(), 3);
    assert_eq!(routes(&served), ["GET /status/*", "GET /users/*"]);
    assert_eq!(bad_calls(&served), ["GET /status/*: status 503 x1"]);

    let node = registry.look(|state| state.instances().next().unwrap().node.name.to_string());
    for (rows, status) in [(&called, 500), (&served, 503)] {
        let mut samples = rows.iter().flat_map(|row| &row.samples);
        let failed = samples.find(|sample| sample.cause.is_some()).unwrap();
        assert_eq!(
            (failed.status, failed.trace_id.as_deref()),
            (Some(status), Some(TRACE))
        );
        assert_eq!((&*failed.id, &failed.node), (web.registered().id(), &node));
        assert!(!format!("{rows:?}").contains("secret"));
    }
}

#[tokio::test]
async fn a_server_in_the_mesh_reports_whom_it_refuses_and_why() {
    let registry = Registry::start();
    let intentions = json!({
        "Kind": "service-intentions",
        "Name": "web",
        "Sources": [{"Name": "shop", "Action": "deny"}],
    });
    assert!(registry.change(|state| state.put_config(intentions)));
    let router = serve(listener().await, statuses())
        .mesh()
        .expose("/metrics");
    let web = start(&reporting(&registry, "web"), "web", router).await;

    let silent_shop = registry.builder().caller("shop").build().unwrap();
    let denied = silent_shop.service("web").unwrap().get("/users/7").send();
    assert_eq!(denied.await.unwrap().status(), 403);
    let browser = reqwest::Client::builder().no_proxy().build().unwrap();
    for path in ["/metrics", "/users/7"] {
        let url = format!("http://{}{path}", web.address());
        browser.get(url).send().await.unwrap();
    }

    for (caller, cause) in [
        (Some("shop"), FailureCount::DENIED),
        (None, FailureCount::PLAINTEXT),
    ] {
        let rows = reported(&registry, Rows::ServedFor(caller), 1).await;
        let expected = FailureCount::new(cause.into(), "GET /*/*".into(), 1);
        assert_eq!(rows.last().unwrap().failures, [expected]);
        assert_eq!(rows.iter().map(|row| row.calls).sum::<u64>(), 1);
    }
}

#[tokio::test]
async fn requests_have_no_mark_with_consul() {
    let registry = Registry::start();
    registry.fault("", "OPTIONS /v1/openapi.json", Fault::Status(404, ""));
    let router =
        Router::new().fallback(async |headers: HeaderMap| headers.contains_key(MARK).to_string());
    let socket = listener().await;
    registry.add("web", "web-1", socket.local_addr().unwrap().port());
    tokio::spawn(async { axum::serve(socket, router).await });

    // Not even the mark that a gateway has received itself.
    let shop = reporting(&registry, "shop");
    for _ in 0..3 {
        let request = shop.service("web").unwrap().get("/").header(MARK, "web");
        assert_eq!(request.send().await.unwrap().text().await.unwrap(), "false");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_without_the_right_to_report_is_named_once_and_tried_again_soon() {
    let log = Log::record();
    let registry = Registry::start();
    registry.add("web", "web-1", 80);
    registry.fault(
        "",
        "PUT /v1/traffic",
        Fault::Status(403, "Permission denied"),
    );

    let shop = reporting(&registry, "shop");
    let balancer = shop.balancer("web", Policy::default()).unwrap();
    assert!(balancer.ready().await);
    let picked = balancer.pick(&PickRequest::any()).unwrap();
    picked.finish(Outcome::Success);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        log.count(&["WARN", "service:write on", "shop"]),
        1,
        "{}",
        log.text()
    );

    registry.heal();
    sleep(Duration::from_secs(6)).await;
    assert_eq!(
        log.count(&["summaries are accepted again"]),
        1,
        "{}",
        log.text()
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_question_about_the_registry_stops_no_watch() {
    let registry = Registry::start();
    registry.fault("", "", Fault::Close);
    let builder = registry.builder().report_traffic(true);
    let shop = builder.multiplex_waits(true).build().unwrap();
    let web = shop.http::<String>("web", Policy::default()).unwrap();
    sleep(Duration::from_secs(30)).await;

    registry.heal();
    registry.add("web", "web-1", 80);
    sleep(Duration::from_secs(120)).await;
    assert_eq!(web.balancer().snapshot().members().len(), 1);
}
