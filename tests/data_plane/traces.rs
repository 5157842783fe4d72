//! The spans of the example `traced` reach an OTLP collector as one trace across its two processes.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::{binaries, wait};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;

const LIMIT: Duration = Duration::from_secs(60);

/// Receives OTLP/HTTP in JSON, and passes on each span with the name of its service.
async fn collect(listener: TcpListener, spans: mpsc::Sender<(String, Value)>) {
    while let Ok((stream, _)) = listener.accept().await {
        let spans = spans.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let spans = spans.clone();
            async move {
                assert_eq!(request.uri().path(), "/v1/traces");
                let batch: Value =
                    serde_json::from_slice(&request.collect().await?.to_bytes()).unwrap();
                for resource in items(&batch["resourceSpans"]) {
                    let name = items(&resource["resource"]["attributes"])
                        .find(|pair| pair["key"] == "service.name");
                    let name = name.unwrap()["value"]["stringValue"].as_str().unwrap();
                    for span in
                        items(&resource["scopeSpans"]).flat_map(|scope| items(&scope["spans"]))
                    {
                        spans.send((name.to_owned(), span.clone())).unwrap();
                    }
                }
                Ok::<_, hyper::Error>(Response::new("{}".to_owned()))
            }
        });
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service),
        );
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().unwrap().iter()
}

#[test]
fn spans_of_two_services_form_one_trace() {
    let node = Node::dev();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let collector = format!("http://{}/v1/traces", listener.local_addr().unwrap());
    let (sender, received) = mpsc::channel();
    runtime.spawn(collect(listener, sender));
    let start = |service: &str, filter: &str| {
        let mut command = Command::new(binaries::example("traced"));
        command
            .arg(service)
            .env("CALLBOARD_HTTP_ADDR", node.http.address.to_string())
            .env("RUST_LOG", filter);
        Process::start(
            command
                .env("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector)
                .env("NO_PROXY", "127.0.0.1"),
        )
    };
    let mut stock = start("stock", "info");
    let is_registered = || {
        items(
            &node
                .http
                .get("/v1/health/service/stock?passing")
                .ok()
                .json(),
        )
        .count()
            == 1
    };
    wait::until_true("the service to be registered", LIMIT, is_registered);
    // The second caller leaves out the spans of the SDK.
    for filter in ["info", "traced=info"] {
        let mut shop = start("shop", filter);
        assert!(shop.wait(LIMIT).success(), "{}", shop.stderr());
    }
    stock.terminate();
    assert!(stock.wait(LIMIT).success(), "{}", stock.stderr());

    let spans: Vec<_> = received.try_iter().collect();
    let child = |(_, parent): &&(String, Value)| {
        spans.iter().find(|(_, span)| {
            span["traceId"] == parent["traceId"] && span["parentSpanId"] == parent["spanId"]
        })
    };
    let name = |(service, span): &(String, Value)| {
        format!("{service}: {}", span["name"].as_str().unwrap())
    };
    let roots = spans
        .iter()
        .filter(|(_, span)| span["parentSpanId"].as_str().is_none_or(str::is_empty));
    let traces: Vec<Vec<_>> = roots
        .map(|root| std::iter::successors(Some(root), child).map(name).collect())
        .collect();
    let expected = [
        vec![
            "shop: checkout",
            "shop: GET stock",
            "shop: attempt",
            "stock: GET /items/tea",
            "stock: count_items",
        ],
        vec![
            "shop: checkout",
            "stock: GET /items/tea",
            "stock: count_items",
        ],
    ];
    assert_eq!(traces, expected, "{spans:#?}");
}
