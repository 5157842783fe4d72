//! Traces by W3C Trace Context, and their export by OTLP.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::watch::Catalog;
use callboard_sidecar::{Config, Source};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde_json::Value;

use crate::common::{Instance, Sidecar, ask, config, get, reply, until, upstream};

const DROPPED: &str = "callboard_sidecar_log_dropped_total";

/// A sidecar that samples every request, and its collector.
struct Traced {
    sidecar: Sidecar,
    /// The spans that the collector got, each with its time of arrival.
    spans: Arc<Mutex<Vec<(Instant, Value)>>>,
    _servers: [Instance; 2],
}

impl Traced {
    /// The collector responds to the first batch as given, and accepts the others.
    async fn start(status: u16, text: &'static str) -> Traced {
        Traced::start_with(config(vec![upstream("web")]), status, text).await
    }

    async fn start_with(mut config: Config, status: u16, text: &'static str) -> Traced {
        let spans = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&spans);
        let collector = Instance::http1(move |request| {
            let received = Arc::clone(&received);
            async move {
                let batch: Value =
                    serde_json::from_slice(&request.into_body().collect().await.ok()?.to_bytes())
                        .ok()?;
                let (status, text) = if received.lock().is_empty() {
                    (status, text)
                } else {
                    (200, "{}")
                };
                let spans = batch["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array()?;
                received
                    .lock()
                    .extend(spans.iter().map(|span| (Instant::now(), span.clone())));
                http::Response::builder()
                    .status(status)
                    .header("retry-after", "1")
                    .body(reply(text).into_body())
                    .ok()
            }
        })
        .await;
        let instance = Instance::named("one").await;
        config.trace_sample = Some(100);
        config.access_log.otlp = Some(format!("http://{}", collector.address).parse().unwrap());
        let catalog = Catalog::fixed([("web", [instance.endpoint("web-1")])]);
        Traced {
            sidecar: Sidecar::start(config, Source::Fixed(catalog)).await,
            spans,
            _servers: [collector, instance],
        }
    }

    /// Returns the request as the instance saw it.
    async fn call(&self, headers: &str) -> String {
        ask(
            self.sidecar.port("web"),
            &format!("GET / HTTP/1.1\r\nhost: x\r\n{headers}\r\n"),
        )
        .await
        .1
    }

    async fn end(self) -> Vec<(Instant, Value)> {
        self.sidecar.end().await.unwrap();
        self.spans.lock().clone()
    }
}

#[tokio::test]
async fn a_batch_is_sent_again_when_the_collector_asks_for_it() {
    let traced = Traced::start(503, "").await;
    traced.call("").await;
    until(async || traced.spans.lock().len() == 2).await;
    assert_eq!(traced.sidecar.metric(DROPPED).await, 0);
    let spans = traced.end().await;
    assert_eq!(spans[0].1, spans[1].1);
    assert!(spans[1].0 - spans[0].0 >= Duration::from_secs(1));
}

#[tokio::test]
async fn refused_spans_are_counted_and_not_sent_again() {
    for (status, text) in [
        (400, ""),
        (200, r#"{"partialSuccess": {"rejectedSpans": "1"}}"#),
    ] {
        let traced = Traced::start(status, text).await;
        traced.call("").await;
        until(async || traced.sidecar.metric(DROPPED).await == 1).await;
        assert_eq!(traced.end().await.len(), 1);
    }
}

#[tokio::test]
async fn a_missing_or_invalid_parent_starts_a_trace_with_a_root_span() {
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let parent = "b7ad6b7169203331";
    let valid = format!("traceparent: 00-{trace}-{parent}-01\r\n");
    let invalid = [
        String::new(),
        valid.replace("0af7", "zzzz"),
        valid.replace("0af7", "0AF7"),
        valid.replace(parent, &"0".repeat(16)),
        valid.replace(" 00-", " ff-"),
        valid.repeat(2),
    ];
    let traced = Traced::start(200, "{}").await;
    let mut requests = Vec::new();
    for header in &invalid {
        requests.push(traced.call(&format!("{header}tracestate: a=1\r\n")).await);
    }
    let later = traced
        .call(&format!(
            "traceparent: 01-{trace}-{parent}-81-more\r\ntracestate: a=1\r\n"
        ))
        .await;
    let spans = traced.end().await;
    let span_of = |request: &str| {
        let header = |span: &Value| {
            format!("traceparent: 00-{}-{}-01", span["traceId"], span["spanId"]).replace('"', "")
        };
        spans
            .iter()
            .map(|(_, span)| span)
            .find(|span| request.contains(&header(span)))
            .expect(request)
    };
    for request in requests {
        let span = span_of(&request);
        assert!(
            span.get("parentSpanId").is_none() && !request.contains(&trace[4..]),
            "{span} {request}"
        );
        assert!(!request.contains("tracestate"), "{request}");
    }
    assert!(
        span_of(&later)["parentSpanId"] == parent && later.contains("tracestate: a=1"),
        "{later}"
    );
}

#[tokio::test]
async fn many_pages_share_the_name_of_their_route() {
    let settings = "timeouts.settle = '0s'\nedge = { listen = 0, routes = ['*=web'] }";
    let traced = Traced::start_with(Config::from_toml(settings).unwrap(), 200, "{}").await;
    let port = crate::edge::port(&traced.sidecar, "http");

    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..200 {
        let page: String = (0..8).map(|_| random.lowercase()).collect();
        for path in [&format!("/pages/{page}"), "/cart/items"] {
            assert_eq!(get(port, "a", path).await.0, 200);
        }
    }

    let mut names = BTreeSet::new();
    let spans = traced.end().await;
    for (_, span) in spans.iter().filter(|(_, span)| span["kind"] == 2) {
        let name = span["name"].as_str().unwrap();
        let attributes = span["attributes"].as_array().unwrap();
        let route = attributes
            .iter()
            .find(|it| it["key"] == "http.route")
            .unwrap();
        assert_eq!(
            route["value"]["stringValue"].as_str(),
            name.strip_prefix("GET ")
        );
        names.insert(name);
    }
    // The first requests have not proved any name yet.
    assert_eq!(
        names,
        ["GET /*/*", "GET /cart/items", "GET /pages/*"].into()
    );
}
