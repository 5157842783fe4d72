//! Sends a span for each sampled request to an OpenTelemetry collector: OTLP over HTTP, as JSON.
//!
//! Requests never wait for it: when the collector cannot keep up, spans are dropped and counted.
//! `accept` begins a span, and the access log ends it with the response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::StatusCode;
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
    /// Starts to send spans to a collector, such as `http://127.0.0.1:4318`, in the name of a
    /// service. Ends with the last reference.
    pub(super) fn start(collector: Collector, service: &str) -> Spans {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let resource =
            json!({"attributes": [{"key": "service.name", "value": {"stringValue": service}}]});
        let shared = Arc::default();
        tokio::spawn(send_all(receiver, collector, resource, Arc::clone(&shared)));
        Spans { sender, shared }
    }

    /// Ends a span. Never waits.
    pub(crate) fn end(&self, span: &Span, record: &Record, ending: &Ending<'_>) {
        if self
            .sender
            .try_send(Message::Span(describe(span, record, ending)))
            .is_err()
        {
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

async fn send_all(
    mut receiver: mpsc::Receiver<Message>,
    collector: Collector,
    resource: Value,
    shared: Arc<Shared>,
) {
    let mut failing = false;
    while let Some(first) = receiver.recv().await {
        let mut spans = Vec::new();
        let mut flushed = None;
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
            next = tokio::time::timeout_at(until, receiver.recv())
                .await
                .ok()
                .flatten();
        }
        if !spans.is_empty() {
            let count = spans.len() as u64;
            let scope = json!({"scope": {"name": "callboard-sidecar"}, "spans": spans});
            let body = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [scope]}]});
            let sent = deliver(&collector, body.to_string().into(), count, &shared.ending).await;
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
        if let Some(flushed) = flushed {
            // The caller may have stopped waiting.
            let _ = flushed.send(());
        }
    }
}

/// Describes a span as OTLP does.
fn describe(span: &Span, record: &Record, ending: &Ending<'_>) -> Value {
    let now = SystemTime::now();
    let nanoseconds = |time: SystemTime| {
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_nanos()
            .to_string()
    };
    let text = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
    let number =
        |key: &str, value: u16| json!({"key": key, "value": {"intValue": value.to_string()}});
    let path = record.target().map_or("", |target| target.path());
    let is_server = ending.service.starts_with(INBOUND_PREFIX);
    let mut attributes = vec![
        text("http.request.method", record.method()),
        text("url.path", path),
        text("peer.service", ending.service),
        text("callboard.outcome", ending.outcome.name()),
    ];
    attributes.extend(
        ending
            .status
            .map(|status| number("http.response.status_code", status.as_u16())),
    );
    attributes.extend(
        ending
            .grpc_status
            .map(|status| number("rpc.grpc.status_code", status)),
    );
    if let Some((id, address)) = ending.instance {
        let socket = address
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let host = socket.map_or(address, |(host, _)| host.trim_matches(['[', ']']));
        attributes.extend([text("server.address", host), text("callboard.instance", id)]);
        attributes.extend(socket.map(|(_, port)| number("server.port", port)));
    }
    if !is_server {
        // Without the query, which may contain secrets.
        let address = ending
            .instance
            .map(|(_, address)| address)
            .filter(|address| !address.contains('/'));
        attributes.push(text(
            "url.full",
            &format!("http://{}{path}", address.unwrap_or(ending.service)),
        ));
    }
    if ending.is_error() {
        let status = ending.status.filter(|status| status.as_u16() >= 400);
        let kind = ending
            .failure
            .map(|(kind, _)| kind)
            .or(status.as_ref().map(StatusCode::as_str));
        // OpenTelemetry's value for an error without a more specific name.
        attributes.push(text("error.type", kind.unwrap_or("_OTHER")));
    }
    // OTLP span kinds: 2 is server, 3 is client.
    let kind = if is_server { 2 } else { 3 };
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::CallOutcome;
    use crate::telemetry::record::Subject;

    #[test]
    fn a_span_has_the_attributes_that_opentelemetry_requires() {
        let subject = Subject::Request {
            method: http::Method::GET,
            target: "/a?key=secret".parse().ok(),
        };
        let record = Record::new([127, 0, 0, 1].into(), None, subject);
        let ending = Ending {
            service: "web",
            instance: Some(("web-1", "[::1]:8080")),
            outcome: CallOutcome::Failure,
            status: Some(StatusCode::BAD_GATEWAY),
            grpc_status: None,
            failure: None,
            bytes: 0,
            bytes_out: None,
            complete: true,
        };
        let span = describe(
            &Span {
                trace: 1,
                id: 2,
                parent: None,
            },
            &record,
            &ending,
        );
        for (key, kind, value) in [
            ("server.address", "stringValue", "::1"),
            ("server.port", "intValue", "8080"),
            ("url.full", "stringValue", "http://[::1]:8080/a"),
            ("error.type", "stringValue", "502"),
        ] {
            let attribute = json!({"key": key, "value": {kind: value}});
            assert!(
                span["attributes"].as_array().unwrap().contains(&attribute),
                "{key} in {span}"
            );
        }
    }
}
