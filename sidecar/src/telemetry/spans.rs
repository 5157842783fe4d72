//! Sends a span for each sampled request to an OpenTelemetry collector: OTLP over HTTP, as JSON.
//!
//! Requests never wait for it: when the collector cannot keep up, spans are dropped and counted. `accept` begins a
//! span, and the access log ends it with the response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::Uri;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::collector::{Lost, SEND_MAX, deliver};
use super::record::{Ending, INBOUND_PREFIX, Record};
use crate::forward::trace::Span;

/// The maximum number of queued spans.
const WAITING_MAX: usize = 4_096;
/// The maximum number of spans in a batch.
const BATCH_MAX: usize = 512;
/// How long a batch is collected.
const COLLECT: Duration = Duration::from_secs(1);

/// Accepts the spans of all workers.
pub(crate) struct Spans {
    sender: mpsc::Sender<Message>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    dropped: AtomicU64,
    /// Cancelled in a shutdown, which does not wait for a collector to recover.
    ending: CancellationToken,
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
        let shared = Arc::default();
        tokio::spawn(send_all(receiver, collector, resource, Arc::clone(&shared)));
        Spans { sender, shared }
    }

    /// Ends a span. Never waits.
    pub(crate) fn end(&self, span: &Span, record: &Record, ending: &Ending<'_>) {
        if self.sender.try_send(Message::Span(describe(span, record, ending))).is_err() {
            self.shared.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Spans that were dropped because the collector could not keep up or refused them.
    pub(crate) fn dropped(&self) -> u64 {
        self.shared.dropped.load(Relaxed)
    }

    /// Sends the last spans, in a shutdown.
    pub(crate) async fn flush(&self) {
        self.shared.ending.cancel();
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

async fn send_all(mut receiver: mpsc::Receiver<Message>, collector: Uri, resource: Value, shared: Arc<Shared>) {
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
            let count = spans.len() as u64;
            let scope = json!({"scope": {"name": "callboard-sidecar"}, "spans": spans});
            let body = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [scope]}]});
            let sent = deliver(&collector, body.to_string().into(), count, &shared.ending).await;
            if let Err(Lost { spans, reason }) = &sent {
                shared.dropped.fetch_add(*spans, Relaxed);
                if !failing {
                    tracing::error!(%collector, error = reason, spans, "could not send spans; they are lost");
                }
            }
            failing = sent.is_err();
        }
        if let Some(flushed) = flushed {
            // The caller may have stopped waiting.
            let _ = flushed.send(());
        }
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
    let kind = if ending.service.starts_with(INBOUND_PREFIX) { 2 } else { 3 };
    let mut described = json!({
        "traceId": format!("{:032x}", span.trace), "spanId": format!("{:016x}", span.id), "kind": kind,
        "name": record.method(),
        "startTimeUnixNano": nanoseconds(now.checked_sub(record.begun.elapsed()).unwrap_or(now)),
        "endTimeUnixNano": nanoseconds(now),
        "attributes": attributes,
        "status": if ending.is_error() { json!({"code": 2}) } else { json!({}) },
    });
    if let Some(parent) = span.parent {
        described["parentSpanId"] = format!("{parent:016x}").into();
    }
    described
}
