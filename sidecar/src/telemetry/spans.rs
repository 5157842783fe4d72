//! Sends a span for each sampled request to an OpenTelemetry collector: OTLP over HTTP, as JSON.
//!
//! Requests never wait for it: when the collector cannot keep up, spans are dropped and counted.
//! The report of a request begins a span, and the access log ends it with the response.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use callboard::internal::balance::RouteTree;
use callboard_proto::api::traffic::CallRoute;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::collector::{Collector, Lost, SEND_MAX, deliver};
use super::record::{Ending, INBOUND_PREFIX, Record};
use super::trace::Span;

/// The maximum number of queued spans.
const WAITING_MAX: usize = 4_096;
/// The maximum number of spans in a batch.
const BATCH_MAX: usize = 512;
/// How long a batch is collected.
const COLLECT: Duration = Duration::from_secs(1);

// Values of OTLP's enums.
const SPAN_KIND_SERVER: u8 = 2;
const SPAN_KIND_CLIENT: u8 = 3;
const STATUS_CODE_ERROR: u8 = 2;

/// Accepts the spans of all workers.
pub(crate) struct Spans {
    sender: mpsc::Sender<Message>,
    shared: Arc<Shared>,
    /// By service. The trees of the traffic summaries cannot name a span: they learn in batches, and
    /// an inbound port leaves out the requests that their callers report.
    routes: Mutex<HashMap<String, RouteTree>>,
}

#[derive(Default)]
struct Shared {
    dropped: AtomicU64,
    /// Cancelled in a shutdown, which does not wait for a collector to recover.
    shutdown: CancellationToken,
}

enum Message {
    Span(Value),
    /// Acknowledged when all earlier spans have been sent.
    Flush(oneshot::Sender<()>),
}

impl Spans {
    /// Starts to send spans to a collector, such as `http://127.0.0.1:4318`, in the name of a
    /// service. Ends with the last reference.
    pub(super) fn start(collector: Collector, service: &str) -> Spans {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let resource =
            json!({"attributes": [{"key": "service.name", "value": {"stringValue": service}}]});
        let shared = Arc::default();
        tokio::spawn(send_all(receiver, collector, resource, Arc::clone(&shared)));
        Spans {
            sender,
            shared,
            routes: Mutex::default(),
        }
    }

    /// Ends a span. Never waits.
    pub(crate) fn end(&self, span: &Span, record: &Record, ending: &Ending<'_>) {
        let route = self.route_of(record, ending);
        for span in describe(span, record, ending, route.as_deref()) {
            if self.sender.try_send(Message::Span(span)).is_err() {
                self.shared.dropped.fetch_add(1, Relaxed);
            }
        }
    }

    /// Learns from a request, and returns the route of its server span, such as `GET /users/*`.
    /// Returns none if it has no such span, or is named by its gRPC method.
    fn route_of(&self, record: &Record, ending: &Ending<'_>) -> Option<String> {
        if record.is_grpc || !has_server_span(record, ending) {
            return None;
        }
        let route = CallRoute::new(record.method(), record.target()?.path());
        let is_found = ending.status != Some(StatusCode::NOT_FOUND);

        let mut routes = self.routes.lock();
        let tree = routes.entry(ending.service.to_owned()).or_default();
        Some(tree.name(&route, is_found).to_string())
    }

    /// Spans that were dropped because the collector could not keep up or refused them.
    pub(crate) fn dropped(&self) -> u64 {
        self.shared.dropped.load(Relaxed)
    }

    /// Sends the last spans, in a shutdown.
    pub(crate) async fn flush(&self) {
        self.shared.shutdown.cancel();
        let (ack, acknowledged) = oneshot::channel();
        let flushing = async {
            if self.sender.send(Message::Flush(ack)).await.is_ok() {
                // A task that has ended has nothing left to send either.
                let _ = acknowledged.await;
            }
        };
        if tokio::time::timeout(SEND_MAX, flushing).await.is_err() {
            tracing::warn!("the collector did not take the last spans in time");
        }
    }
}

/// The background task that exports the queued spans to the OpenTelemetry collector in batches,
/// until [`Spans`] is dropped. `resource` is the OTLP resource, which names this service. A batch
/// that cannot be delivered is counted as dropped.
async fn send_all(
    mut receiver: mpsc::Receiver<Message>,
    collector: Collector,
    resource: Value,
    shared: Arc<Shared>,
) {
    let mut failing = false;
    while let Some(first) = receiver.recv().await {
        let Batch { spans, flush_ack } = collect_batch(first, &mut receiver).await;

        if !spans.is_empty() {
            let count = spans.len() as u64;
            let scope = json!({"scope": {"name": "callboard-sidecar"}, "spans": spans});
            let body = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [scope]}]});
            // `deliver` retries with backoff, but gives up early once the sidecar is shutting down.
            let sent = deliver(&collector, body.to_string().into(), count, &shared.shutdown).await;

            // Only the first of several failures in a row is logged.
            if let Err(Lost { spans, reason }) = &sent {
                shared.dropped.fetch_add(*spans, Relaxed);
                if !failing {
                    tracing::error!(
                        collector = %collector.uri,
                        error = reason,
                        spans,
                        "could not send spans; they are lost"
                    );
                }
            }
            failing = sent.is_err();
        }

        if let Some(ack) = flush_ack {
            // Tell `flush` that its spans are handled. That fails only if it has stopped waiting.
            let _ = ack.send(());
        }
    }
}

/// The spans for one request to the collector.
#[derive(Default)]
struct Batch {
    spans: Vec<Value>,
    /// Set if a flush has ended the batch.
    flush_ack: Option<oneshot::Sender<()>>,
}

/// Collects spans until the batch is full, `COLLECT` has passed, or a flush is requested.
async fn collect_batch(first: Message, receiver: &mut mpsc::Receiver<Message>) -> Batch {
    let deadline = tokio::time::Instant::now() + COLLECT;
    let mut batch = Batch::default();
    let mut message = first;

    loop {
        match message {
            Message::Span(span) => batch.spans.push(span),
            Message::Flush(ack) => {
                batch.flush_ack = Some(ack);
                return batch;
            }
        }
        if batch.spans.len() >= BATCH_MAX {
            return batch;
        }

        let Ok(Some(next)) = tokio::time::timeout_at(deadline, receiver.recv()).await else {
            return batch;
        };
        message = next;
    }
}

/// On the inbound port the sidecar acts for the called application.
fn has_server_span(record: &Record, ending: &Ending<'_>) -> bool {
    record.visit.is_some() || ending.service.starts_with(INBOUND_PREFIX)
}

/// Returns the spans of a finished request. An edge is the server of its visitor and, unless it
/// refuses the request, the client of a service.
fn describe(span: &Span, record: &Record, ending: &Ending<'_>, route: Option<&str>) -> Vec<Value> {
    let is_server = has_server_span(record, ending);
    if record.visit.is_none() || ending.instance.is_none() {
        return vec![to_otlp_json(span, record, ending, is_server, route)];
    }

    // The instance was told the id of the client span.
    let server = Span {
        id: fastrand::u64(1..),
        ..span.clone()
    };
    let client = Span {
        parent: Some(server.id),
        ..span.clone()
    };
    vec![
        to_otlp_json(&server, record, ending, true, route),
        to_otlp_json(&client, record, ending, false, None),
    ]
}

/// Encodes the span of a finished request as OTLP JSON. `span` has its ids, `record` has what was
/// known when the request arrived, and `ending` has its result. Only a server span has a `route`.
fn to_otlp_json(
    span: &Span,
    record: &Record,
    ending: &Ending<'_>,
    is_server: bool,
    route: Option<&str>,
) -> Value {
    // The record has only a monotonic start, so the wall time is counted back from the end.
    let end = SystemTime::now();
    let start = end.checked_sub(record.begun.elapsed()).unwrap_or(end);

    let kind = if is_server {
        SPAN_KIND_SERVER
    } else {
        SPAN_KIND_CLIENT
    };
    let status = if ending.is_error() {
        json!({"code": STATUS_CODE_ERROR})
    } else {
        json!({})
    };

    let mut described = json!({
        "traceId": format!("{:032x}", span.trace),
        "spanId": format!("{:016x}", span.id),
        "kind": kind,
        "name": name(record, route),
        "startTimeUnixNano": unix_nanos(start),
        "endTimeUnixNano": unix_nanos(end),
        "attributes": attributes(record, ending, is_server, route),
        "status": status,
    });
    if let Some(parent) = span.parent {
        described["parentSpanId"] = format!("{parent:016x}").into();
    }
    described
}

/// Names a span by its gRPC method, a server's by its route, and any other by its HTTP method.
fn name(record: &Record, route: Option<&str>) -> String {
    match record.target().map(|target| target.path()) {
        Some(path) if record.is_grpc => path.trim_start_matches('/').to_owned(),
        _ => route.unwrap_or(record.method()).to_owned(),
    }
}

/// Returns the attributes of a request's span, named by OpenTelemetry's conventions for HTTP.
/// `record` describes the request, and `ending` its result.
fn attributes(
    record: &Record,
    ending: &Ending<'_>,
    is_server: bool,
    route: Option<&str>,
) -> Vec<Value> {
    // Without the query, which may contain secrets.
    let path = record.target().map_or("", |target| target.path());
    let mut attributes = vec![
        text("http.request.method", record.method()),
        text("url.path", path),
        text("peer.service", ending.service),
        text("callboard.outcome", ending.outcome.name()),
    ];
    if let Some(status) = ending.status {
        attributes.push(number("http.response.status_code", status.as_u16()));
    }
    if let Some(status) = ending.grpc_status {
        attributes.push(number("rpc.grpc.status_code", status));
    }
    if record.is_grpc
        && let Some((service, method)) = path.trim_start_matches('/').split_once('/')
    {
        attributes.extend([
            text("rpc.system", "grpc"),
            text("rpc.service", service),
            text("rpc.method", method),
        ]);
    }

    // The instance is not the server of an edge's visitor.
    let is_visit = is_server && record.visit.is_some();
    if let Some((id, address)) = ending.instance.filter(|_| !is_visit) {
        let (host, port) = split_address(address);
        attributes.push(text("server.address", host));
        attributes.push(text("callboard.instance", id));
        if let Some(port) = port {
            attributes.push(number("server.port", port));
        }
    }

    if is_server {
        let is_tls = record.caller.is_some() || record.visit.as_ref().is_some_and(|it| it.is_tls);
        attributes.push(text("url.scheme", if is_tls { "https" } else { "http" }));
        if let Some((_method, route)) = route.and_then(|it| it.split_once(' ')) {
            attributes.push(text("http.route", route));
        }
    } else {
        // An address with a `/` is the path of a Unix socket, which cannot be the authority of a
        // URL. Use the service name then, and also if no instance was tried.
        let authority = match ending.instance {
            Some((_, address)) if !address.contains('/') => address,
            _ => ending.service,
        };
        attributes.push(text("url.full", &format!("http://{authority}{path}")));
    }
    if ending.is_error() {
        attributes.push(text("error.type", error_type(ending)));
    }
    attributes
}

/// Splits an address into its host, without brackets, and its port. An address without a port stays
/// as it is.
fn split_address(address: &str) -> (&str, Option<u16>) {
    if let Some((host, port)) = address.rsplit_once(':')
        && let Ok(port) = port.parse()
    {
        return (host.trim_matches(['[', ']']), Some(port));
    }
    (address, None)
}

/// Returns the most specific name for the error of a call.
fn error_type<'a>(ending: &'a Ending<'_>) -> &'a str {
    if let Some((kind, _)) = ending.failure {
        return kind;
    }
    match &ending.status {
        Some(status) if *status >= StatusCode::BAD_REQUEST => status.as_str(),
        // OpenTelemetry's value for an error without a more specific name.
        _ => "_OTHER",
    }
}

fn text(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn number(key: &str, value: u16) -> Value {
    json!({"key": key, "value": {"intValue": value.to_string()}})
}

fn unix_nanos(time: SystemTime) -> String {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_nanos().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::CallOutcome;
    use crate::telemetry::record::{Subject, Visit};

    #[test]
    fn a_span_has_the_attributes_that_opentelemetry_requires() {
        let subject = Subject::Request {
            method: http::Method::GET,
            target: "/a/7?key=secret".parse().ok(),
        };
        let mut record = Record::new([127, 0, 0, 1].into(), None, subject);
        record.visit = Some(Box::new(Visit::of(&http::Request::new(()), true)));
        let ending = Ending {
            service: "web",
            instance: Some(("web-1", "[::1]:8080")),
            outcome: CallOutcome::Failure,
            status: Some(StatusCode::BAD_GATEWAY),
            grpc_status: None,
            failure: None,
            bytes_to_client: 0,
            bytes_from_client: None,
            complete: true,
        };
        let ids = Span {
            trace: 1,
            id: 2,
            parent: None,
        };
        let [server, client] = &describe(&ids, &record, &ending, Some("GET /a/*"))[..] else {
            panic!("an edge has two spans");
        };
        assert_eq!([&server["kind"], &client["kind"]], [2, 3]);
        assert_eq!(client["parentSpanId"], server["spanId"]);
        record.is_grpc = true;
        let grpc = &describe(&ids, &record, &ending, None)[1];

        for (span, key, kind, value) in [
            (client, "server.address", "stringValue", "::1"),
            (client, "server.port", "intValue", "8080"),
            (client, "url.full", "stringValue", "http://[::1]:8080/a/7"),
            (client, "error.type", "stringValue", "502"),
            (server, "http.route", "stringValue", "/a/*"),
            (server, "url.scheme", "stringValue", "https"),
            (grpc, "rpc.service", "stringValue", "a"),
        ] {
            let attribute = json!({"key": key, "value": {kind: value}});
            assert!(
                span["attributes"].as_array().unwrap().contains(&attribute),
                "{key} in {span}"
            );
        }
    }
}
