//! A streamed response of lines: changes at most four times a second, and a keepalive every second.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::acl::{Access, Secret};
use callboard_node::telemetry::GaugeGuard;
use callboard_proto::api::query::Consistency;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::Api;
use crate::read::change_stream::{LIFE, MEDIA_TYPE};
use crate::request::call::Call;
use crate::response::body::{LineStream, ResponseBody};
use crate::response::reply::{Failure, Response};

/// The minimum time between two responses or lines with changes.
pub(super) const GATHER: Duration = Duration::from_millis(250);
/// The longest time without a line, so that a client notices within two seconds that a server
/// hangs.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Whether this server knows a leader, and how old its state is.
#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Freshness {
    /// Whether the server knows a leader.
    known_leader: bool,
    /// The time since its last contact with the leader, in milliseconds.
    last_contact: u64,
}

impl Freshness {
    pub(super) async fn of(api: &Api) -> Result<Freshness, Failure> {
        let view = api.cluster.query(Consistency::Stale).await?;
        let last_contact = u64::try_from(view.last_contact.as_millis()).unwrap_or(u64::MAX);
        Ok(Freshness {
            known_leader: view.known_leader,
            last_contact,
        })
    }
}

/// The source of a stream's lines.
pub(super) trait LineSource: Send + 'static {
    /// A line as JSON. Without `needs_keepalive`, `None` if there is nothing new.
    fn line(
        &mut self,
        api: &Api,
        access: &Access,
        freshness: Freshness,
        needs_keepalive: bool,
    ) -> Option<Bytes>;
}

/// Starts the response.
pub(super) fn open(call: &Call<'_>, source: impl LineSource) -> Result<Response, Failure> {
    let api = call.api.shared()?;
    let lines = Lines {
        changed: api.changes.subscribe(),
        token: call.token.clone(),
        source,
        sent: None,
        end: Instant::now() + LIFE.mul_f64(1.0 + fastrand::f64() / 2.0),
        _waits: api.telemetry.waiter(),
        api,
    };
    let lines = futures_util::stream::unfold(lines, |mut lines| async move {
        Some((lines.next().await?, lines))
    });
    let mut response = Response::new(ResponseBody::Stream(LineStream(Box::pin(lines))));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    Ok(response)
}

struct Lines<N> {
    api: Arc<Api>,
    token: Option<Secret>,
    changed: watch::Receiver<u64>,
    source: N,
    /// When the last line was sent.
    sent: Option<Instant>,
    end: Instant,
    /// Counts the stream among the blocked reads.
    _waits: GaugeGuard,
}

impl<N: LineSource> Lines<N> {
    /// Waits for the next line; `None` ends the stream. The client reconnects, and then receives
    /// any error.
    async fn next(&mut self) -> Option<Bytes> {
        // The first line tells that the stream has begun.
        let mut needs_keepalive = self.sent.is_none();
        loop {
            let access = self
                .api
                .access(&self.api.cluster.registry(), self.token.as_ref())
                .ok()?;
            let freshness = Freshness::of(&self.api).await.ok()?;
            if let Some(line) = self
                .source
                .line(&self.api, &access, freshness, needs_keepalive)
            {
                self.sent = Some(Instant::now());
                return Some(line);
            }

            let sent = self.sent.unwrap_or_else(Instant::now);
            tokio::select! {
                changed = self.changed.changed() => {
                    changed.ok()?;
                    tokio::time::sleep_until(sent + GATHER).await;
                }
                () = tokio::time::sleep_until(sent + SILENCE_MAX) => needs_keepalive = true,
                () = self.api.stop.cancelled() => return None,
            }
            if Instant::now() >= self.end {
                return None;
            }
        }
    }
}

/// Encodes a line.
pub(super) fn line(value: &impl Serialize) -> Bytes {
    let mut line = serde_json::to_vec(value).expect("lines have no maps, and always encode");
    line.push(b'\n');
    line.into()
}
