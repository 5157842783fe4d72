//! Delivers a batch of spans to a collector, and retries as OTLP over HTTP specifies. Called by
//! `spans`.

use std::time::Duration;

use bytes::Bytes;
use callboard::call::Backoff;
use callboard::http::{Tls, TlsOptions};
use callboard::internal::net::WebClient;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode, Uri};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::retry_after::retry_after;

/// How long the collector may take for one attempt.
pub(super) const SEND_MAX: Duration = Duration::from_secs(5);
/// The part of that in which its addresses are tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The size of a response that is read, in bytes.
const RESPONSE_MAX: usize = 64 * 1024;
/// How long a batch is retried.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How long the body of a response may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(500),
    max: Duration::from_secs(5),
};

/// The address of a collector, and the way to connect to it.
pub(super) struct Collector {
    pub(super) uri: Uri,
    client: WebClient,
}

impl Collector {
    /// With `https`, the CAs of the system are trusted.
    pub(super) fn new(uri: Uri) -> Result<Collector, callboard::Error> {
        let tls = (uri.scheme_str() == Some("https")).then(|| Tls::new(&TlsOptions::default()));
        let client = WebClient::new(tls.transpose()?, CONNECT_TIMEOUT);
        Ok(Collector { uri, client })
    }
}

/// Spans that the collector did not take.
pub(super) struct Lost {
    pub(super) spans: u64,
    pub(super) reason: String,
}

/// The result of one attempt to send a batch.
enum Attempt {
    /// The collector has taken or refused the batch, which must not be sent again.
    Final(Result<(), Lost>),
    Retryable {
        reason: String,
        retry_after: Option<Duration>,
    },
}

/// Sends a batch that has `spans` spans, with retries. Once `shutdown` is cancelled, the next
/// attempt is the last.
pub(super) async fn deliver(
    collector: &Collector,
    batch: Bytes,
    spans: u64,
    shutdown: &CancellationToken,
) -> Result<(), Lost> {
    let begun = Instant::now();
    let mut failures = 0;
    loop {
        let is_last = shutdown.is_cancelled();
        let (reason, retry_after) = match attempt(collector, batch.clone(), spans).await {
            Attempt::Final(result) => return result,
            Attempt::Retryable {
                reason,
                retry_after,
            } => (reason, retry_after),
        };

        // `Retry-After` can only lengthen the wait.
        failures += 1;
        let backoff = BACKOFF.delay(failures, fastrand::u32(..));
        let wait = backoff.max(retry_after.unwrap_or_default());
        if is_last || begun.elapsed().saturating_add(wait) > RETRY_MAX {
            return Err(Lost { spans, reason });
        }

        tracing::debug!(
            collector = %collector.uri,
            error = reason,
            ?wait,
            "could not send spans; retrying"
        );
        shutdown.run_until_cancelled(sleep(wait)).await;
    }
}

/// Sends a batch of spans to the OpenTelemetry collector once, and classifies the result as final
/// or retryable, as OTLP specifies. `span_count` is the number of spans in `batch`, for the report
/// of how many are lost.
async fn attempt(collector: &Collector, batch: Bytes, span_count: u64) -> Attempt {
    let response = match timeout(SEND_MAX, send(collector, batch)).await {
        Ok(sent) => sent,
        Err(_elapsed) => Err(anyhow::anyhow!("no response within {SEND_MAX:?}")),
    };
    let response = match response {
        Ok(response) => response,
        Err(error) => {
            return Attempt::Retryable {
                reason: format!("{error:#}"),
                retry_after: None,
            };
        }
    };

    // A successful response can still reject some of the spans.
    let status = response.status();
    if status.is_success() {
        return Attempt::Final(rejected_spans(response.body(), span_count).map_or(Ok(()), Err));
    }

    let mut reason = format!("status {status}");
    // OTLP allows a retry only after these statuses.
    if matches!(status.as_u16(), 429 | 502..=504) {
        let retry_after = retry_after(response.headers());
        return Attempt::Retryable {
            reason,
            retry_after,
        };
    }
    if status == StatusCode::NOT_FOUND {
        reason.push_str(": is it the port for OTLP over HTTP, usually 4318?");
    }
    Attempt::Final(Err(Lost {
        spans: span_count,
        reason,
    }))
}

/// Posts a batch to the collector, and returns its response.
async fn send(collector: &Collector, batch: Bytes) -> anyhow::Result<Response<Bytes>> {
    let Collector { uri, client } = collector;
    let mut url = uri.clone().into_parts();
    let path = format!("{}/v1/traces", uri.path().trim_end_matches('/'));
    url.path_and_query = Some(path.parse()?);
    let request = Request::post(Uri::from_parts(url)?).header(CONTENT_TYPE, "application/json");
    let sending = client.send(request.body(batch)?, RESPONSE_MAX, BODY_TIMEOUT);
    let response = sending.await.map_err(anyhow::Error::from_boxed)?;

    // The status counts even if the body cannot be read: an accepted batch must not be sent twice.
    Ok(response.map(Result::unwrap_or_default))
}

/// Returns the spans that a partial success rejects, if any. They are never retried.
fn rejected_spans(body: &[u8], sent: u64) -> Option<Lost> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let partial = &response["partialSuccess"];

    // A 64-bit integer is a string or a number.
    let count = &partial["rejectedSpans"];
    let spans = count
        .as_u64()
        .or_else(|| count.as_str()?.parse().ok())?
        .min(sent);
    if spans == 0 {
        return None;
    }

    let reason = partial["errorMessage"]
        .as_str()
        .unwrap_or("rejected")
        .to_owned();
    Some(Lost { spans, reason })
}
