//! Delivers a batch of spans to a collector, and retries as OTLP over HTTP specifies. Called by
//! `spans`.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use callboard::backoff::Backoff;
use callboard::http::{Bounds, Dialer, Pool, PoolSettings, ReplayBody, Tls, TlsOptions};
use http::header::{CONTENT_TYPE, HOST, RETRY_AFTER};
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long the collector may take for one attempt.
pub(super) const SEND_MAX: Duration = Duration::from_secs(5);
/// How long a batch is retried.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The maximum size of a response that is read.
const RESPONSE_MAX: usize = 64 * 1024;
const BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(500),
    max: Duration::from_secs(5),
};

/// The address of a collector, and the way to connect to it.
pub(super) struct Collector {
    pub(super) uri: Uri,
    port: u16,
    pool: Pool<(), Full<Bytes>>,
}

impl Collector {
    /// With `https`, the CAs of the system are trusted.
    pub(super) fn new(uri: Uri) -> Result<Collector, callboard::Error> {
        let (dialer, port) = match uri.scheme_str() {
            Some("https") => (Dialer::Tls(Tls::new(&TlsOptions::default())?), 443),
            _ => (Dialer::Tcp, 80),
        };
        let pool = Pool::new(PoolSettings {
            dialer,
            connect_timeout: SEND_MAX,
            ..PoolSettings::default()
        });
        Ok(Collector {
            port: uri.port_u16().unwrap_or(port),
            uri,
            pool,
        })
    }
}

/// Spans that the collector did not take.
pub(super) struct Lost {
    pub(super) spans: u64,
    pub(super) reason: String,
}

/// Sends a batch with a number of spans. Once `ending` is cancelled, the next attempt is the last.
pub(super) async fn deliver(
    collector: &Collector,
    batch: Bytes,
    spans: u64,
    ending: &CancellationToken,
) -> Result<(), Lost> {
    let begun = Instant::now();
    let mut failures = 0;
    loop {
        let is_last = ending.is_cancelled();
        let (reason, asked) = match timeout(SEND_MAX, send(collector, batch.clone())).await {
            Ok(Ok(response)) => {
                let reason = format!("status {}", response.status());
                match response.status().as_u16() {
                    200..300 => return rejected(response.body(), spans).map_or(Ok(()), Err),
                    429 | 502..=504 => (reason, retry_after(response.headers())),
                    404 => {
                        return Err(Lost {
                            spans,
                            reason: reason + ": is it the port for OTLP over HTTP, usually 4318?",
                        });
                    }
                    _ => return Err(Lost { spans, reason }),
                }
            }
            Ok(Err(error)) => (format!("{error:#}"), None),
            Err(_) => (format!("no response within {SEND_MAX:?}"), None),
        };
        failures += 1;
        let wait = BACKOFF
            .delay(failures, fastrand::u32(..))
            .max(asked.unwrap_or_default());
        if is_last || begun.elapsed().saturating_add(wait) > RETRY_MAX {
            return Err(Lost { spans, reason });
        }
        tracing::debug!(
            collector = %collector.uri,
            error = reason,
            ?wait,
            "could not send spans; retrying"
        );
        ending.run_until_cancelled(sleep(wait)).await;
    }
}

async fn send(collector: &Collector, batch: Bytes) -> anyhow::Result<Response<Bytes>> {
    let Collector { uri, port, pool } = collector;
    let host = uri.host().unwrap_or_default();
    let mut connection = pool
        .lease_fresh((), &format!("{host}:{port}"), None, Bounds::NONE)
        .await?;
    let path = format!("{}/v1/traces", uri.path().trim_end_matches('/'));
    let authority = uri
        .port()
        .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let request = Request::post(path)
        .header(HOST, authority)
        .header(CONTENT_TYPE, "application/json");
    let request = request.body(ReplayBody::new(Full::new(batch)))?;
    let (head, body) = connection
        .send(request)
        .await
        .map_err(|error| error.cause)?
        .into_parts();
    // The status counts even if the body cannot be read: an accepted batch must not be sent twice.
    let body = timeout(SEND_MAX / 5, Limited::new(body, RESPONSE_MAX).collect()).await;
    Ok(Response::from_parts(
        head,
        if let Ok(Ok(body)) = body {
            body.to_bytes()
        } else {
            Bytes::new()
        },
    ))
}

/// Reads a partial success, which is never retried.
fn rejected(body: &[u8], sent: u64) -> Option<Lost> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let partial = &response["partialSuccess"];
    // A 64-bit integer is a string or a number.
    let count = &partial["rejectedSpans"];
    let spans = count
        .as_u64()
        .or_else(|| count.as_str()?.parse().ok())?
        .min(sent);
    (spans > 0).then(|| Lost {
        spans,
        reason: partial["errorMessage"]
            .as_str()
            .unwrap_or("rejected")
            .to_owned(),
    })
}

/// Reads seconds or a date (RFC 9110 section 10.2.3).
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let until_date = || {
        httpdate::parse_http_date(text)
            .ok()?
            .duration_since(SystemTime::now())
            .ok()
    };
    text.parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(until_date)
}
