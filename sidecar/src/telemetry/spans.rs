//! Sends a span for each sampled request to an OpenTelemetry collector: OTLP over HTTP, as JSON.
//!
//! Requests never wait for it: when the collector cannot keep up, spans are dropped and counted. `accept` begins a
//! span, and the access log ends it with the response.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, StatusCode, Uri};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

use super::record::{Ending, Record};
use crate::forward::trace::Span;

/// The maximum number of queued spans.
const WAITING_MAX: usize = 4_096;
/// The maximum number of spans in a batch.
const BATCH_MAX: usize = 512;
/// How long a batch is collected.
const COLLECT: Duration = Duration::from_secs(1);
/// How long the collector may take for a batch, and the last spans in a shutdown.
const SEND_MAX: Duration = Duration::from_secs(5);

/// Accepts the spans of all workers.
pub(crate) struct Spans {
    sender: mpsc::Sender<Message>,
    dropped: AtomicU64,
}

enum Message {
    Span(Value),
    /// Acknowledged when all earlier spans have been sent.
    Flush(oneshot::Sender<()>),
}

impl Spans {
    /// Starts to send spans to a collector, such as `http://127.0.0.1:4318`, in the name of a service. Ends with the last
    /// reference.
    pub(crate) fn start(collector: Uri, service: &str) -> Spans {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": service}}]});
        tokio::spawn(send_all(receiver, collector, resource));
        Spans { sender, dropped: AtomicU64::new(0) }
    }

    /// Ends a span. Never waits.
    pub(crate) fn end(&self, span: &Span, record: &Record, ending: &Ending<'_>) {
        if self.sender.try_send(Message::Span(describe(span, record, ending))).is_err() {
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Spans that were dropped because the collector could not keep up.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    /// Waits until all spans were sent.
    pub(crate) async fn flush(&self) {
        let (sent, told) = oneshot::channel();
        let flushing = async {
            if self.sender.send(Message::Flush(sent)).await.is_ok() {
                let _ = told.await;
            }
        };
        if tokio::time::timeout(SEND_MAX, flushing).await.is_err() {
            tracing::warn!("the collector did not take the last spans in time");
        }
    }
}

async fn send_all(mut receiver: mpsc::Receiver<Message>, collector: Uri, resource: Value) {
    let mut failing = false;
    while let Some(first) = receiver.recv().await {
        let (mut spans, mut flushed) = (Vec::new(), None);
        let mut next = Some(first);
        let until = tokio::time::Instant::now() + COLLECT;
        while let Some(message) = next {
            match message {
                Message::Span(span) => spans.push(span),
                Message::Flush(sent) => {
                    flushed = Some(sent);
                    break;
                }
            }
            if spans.len() >= BATCH_MAX {
                break;
            }
            next = tokio::time::timeout_at(until, receiver.recv()).await.ok().flatten();
        }
        if !spans.is_empty() {
            let count = spans.len();
            let scope = json!({"scope": {"name": "callboard-sidecar"}, "spans": spans});
            let body = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [scope]}]});
            let sent = tokio::time::timeout(SEND_MAX, send(&collector, body.to_string())).await;
            let error = match sent {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some(format!("no response within {SEND_MAX:?}")),
            };
            if let Some(error) = error.as_ref().filter(|_| !failing) {
                tracing::error!(%collector, error, spans = count, "could not send spans; they are lost");
            }
            failing = error.is_some();
        }
        if let Some(flushed) = flushed {
            // The caller may have stopped waiting.
            let _ = flushed.send(());
        }
    }
}

async fn send(collector: &Uri, body: String) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let host = collector.host().unwrap_or_default();
    let stream = TcpStream::connect((host.trim_matches(['[', ']']), collector.port_u16().unwrap_or(80))).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the sender is dropped. The request reports its errors.
    tokio::spawn(connection);
    let path = format!("{}/v1/traces", collector.path().trim_end_matches('/'));
    let authority = collector.authority().map_or(host, |authority| authority.as_str());
    let request = Request::post(path).header(HOST, authority).header(CONTENT_TYPE, "application/json");
    let response = sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?;
    match response.status() {
        status if status.is_success() => Ok(()),
        StatusCode::NOT_FOUND => Err("status 404: is it the port for OTLP over HTTP, usually 4318?".into()),
        status => Err(format!("status {status}").into()),
    }
}

/// Describes a span as OTLP does.
fn describe(span: &Span, record: &Record, ending: &Ending<'_>) -> Value {
    let now = SystemTime::now();
    let nanoseconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string();
    let text = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
    let number = |key: &str, value: u16| json!({"key": key, "value": {"intValue": value.to_string()}});
    let mut attributes = vec![
        text("http.request.method", record.method()),
        text("url.path", record.target().map_or("", |target| target.path())),
        text("peer.service", ending.service),
        text("callboard.outcome", ending.outcome.name()),
    ];
    attributes.extend(ending.status.map(|status| number("http.response.status_code", status.as_u16())));
    attributes.extend(ending.grpc_status.map(|status| number("rpc.grpc.status_code", status)));
    if let Some((id, address)) = ending.instance {
        attributes.extend([text("server.address", address), text("callboard.instance", id)]);
    }
    if let Some((kind, _)) = ending.failure {
        attributes.push(text("error.type", kind));
    }
    // OTLP span kinds: 2 is server, 3 is client.
    let kind = if record.caller.is_some() { 2 } else { 3 };
    json!({
        "traceId": span.trace, "spanId": span.id, "parentSpanId": span.parent, "kind": kind,
        "name": record.method(),
        "startTimeUnixNano": nanoseconds(now.checked_sub(record.begun.elapsed()).unwrap_or(now)),
        "endTimeUnixNano": nanoseconds(now),
        "attributes": attributes,
        "status": if ending.is_error() { json!({"code": 2}) } else { json!({}) },
    })
}
