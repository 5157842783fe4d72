//! Change streams: a read with `Accept: application/x-ndjson` does not end. Its first line is the
//! whole response, and each later one is what changed.
//!
//! All streams with the same query and the same permissions share one [`Feed`], which finds each
//! change once and encodes it once. A stream only remembers which of the feed's lines it has sent.
//! `control/docs/discovery.md#change-streams` has the format.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::query::{Consistency, ReadOptions};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::api::Api;
use crate::guard::limits::CUT_OFF_WAIT_MAX;
use crate::query::Query;
use crate::query::feed::{Feed, Position};
use crate::read::headers::{stamp, stamp_lineage};
use crate::request::call::Call;
use crate::response::body::{LineStream, ResponseBody};
use crate::response::reply::{Failure, Response};
use callboard_cluster::acl::Secret;
use callboard_cluster::watch::Subscription;
use callboard_node::telemetry::GaugeGuard;
use callboard_registry::Topic;

/// The media type of a change stream.
pub(crate) const MEDIA_TYPE: &str = "application/x-ndjson";
/// The longest time without a line.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The least time between two lines of one stream, so that a fast series of changes arrives as one.
const GATHER: Duration = Duration::from_millis(10);
/// A stream ends after this time and up to half as much again, so that servers that joined later
/// get their share.
pub(crate) const LIFE: Duration = Duration::from_secs(2 * 60 * 60);

/// Whether an `Accept` header asks for a change stream.
pub(crate) fn is_accepted(header: &HeaderValue) -> bool {
    let mut kinds = header
        .to_str()
        .unwrap_or_default()
        .split(',')
        .filter_map(|kind| kind.split(';').next());
    kinds.any(|kind| kind.trim().eq_ignore_ascii_case(MEDIA_TYPE))
}

/// Starts a change stream for a query: a response whose first line is the whole result, and whose
/// later lines tell what has changed. Streams with the same route, argument, parameters and
/// permissions share their lines.
pub(crate) async fn open(
    call: &Call<'_>,
    options: &ReadOptions,
    query: Query,
) -> Result<Response, Failure> {
    let api = call.api.shared()?;
    // Subscribe before the first look at the state, so that no change in between is missed.
    let mut topics = query.topics.clone();
    if api.acl.is_enabled() {
        topics.extend(Topic::PERMISSIONS);
    }
    let subscription = api.cluster.hub().subscribe(&topics);
    let view = call.view(options).await?;
    let access = call.access_in(&view.registry)?;
    query.permit(&access)?;

    let now = Instant::now();
    let mut response = Response::new(ResponseBody::default());
    stamp(&mut response, query.index(&view.registry), &view, options);
    stamp_lineage(&mut response, call, &view, &access);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));

    // Boxed, because it moves with every line.
    let lines = Box::new(Lines {
        name: call.read_key(&["stream"]),
        token: call.token.clone(),
        query,
        subscription,
        feed: None,
        sent: now,
        // A stream ends after a while, so that servers that joined later get their share.
        end: now + LIFE.mul_f64(1.0 + fastrand::f64() / 2.0),
        timer: Box::pin(tokio::time::sleep_until(now + silence_max(&api))),
        stopped: Box::pin(api.stop.child_token().cancelled_owned()),
        _waits: api.telemetry.waiter(),
        api,
    });

    // Lines come in batches. Each batch is reversed, so that `pop` yields them in order.
    let lines =
        futures_util::stream::unfold((lines, Vec::new()), |(mut lines, mut due)| async move {
            if due.is_empty() {
                due = lines.next().await?;
                due.reverse();
            }
            Some((due.pop()?, (lines, due)))
        });
    *response.body_mut() = ResponseBody::Stream(LineStream(Box::pin(lines)));
    Ok(response)
}

/// The longest time without a line at present.
fn silence_max(api: &Api) -> Duration {
    if api.cluster.is_cut_off() {
        CUT_OFF_WAIT_MAX
    } else {
        SILENCE_MAX
    }
}

/// Combines the versions of a row's parts. The result is equal only if all parts are equal.
pub(crate) fn version(parts: impl Iterator<Item = u64>) -> u64 {
    parts.fold(0, |sum: u64, part| {
        (sum.rotate_left(5) ^ part).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    })
}

/// One stream. Between two lines it holds no state of the registry.
struct Lines {
    api: Arc<Api>,
    name: String,
    token: Option<Secret>,
    query: Query,
    subscription: Subscription,
    /// The feed for the caller's present permissions, and which lines were sent.
    feed: Option<(Arc<Feed>, Position)>,
    /// When the last line was sent.
    sent: Instant,
    end: Instant,
    /// A timer that fires no later than the next keepalive or the end of the stream. Sending a
    /// line does not reset it, because all timers share a lock.
    timer: Pin<Box<Sleep>>,
    /// Belongs to a cancellation token of this stream alone, because each wait locks the token.
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Counts the stream among the blocked reads.
    _waits: GaugeGuard,
}

/// Why a stream looks for lines.
#[derive(PartialEq, Eq)]
enum Wake {
    Change,
    Silence,
}

impl Lines {
    /// Waits for the next lines; `None` ends the stream. The client reconnects, and then receives
    /// any error.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        let mut is_first = self.feed.is_none();
        loop {
            let is_silent = !std::mem::take(&mut is_first) && self.wait().await? == Wake::Silence;
            let mut due = self.due().await?;
            if due.is_empty() && is_silent {
                due.push(self.idle_line().await?);
            }
            if !due.is_empty() {
                self.sent = Instant::now();
                return Some(due);
            }
        }
    }

    /// Waits until a line may be due; `None` ends the stream.
    async fn wait(&mut self) -> Option<Wake> {
        loop {
            tokio::select! {
                biased;
                () = &mut self.stopped => return None,
                () = &mut self.timer => {}
                () = self.subscription.changed() => break,
            }
            let now = Instant::now();
            let silence_ends = self.sent + silence_max(&self.api);
            if now >= self.end {
                return None;
            }
            if now >= silence_ends {
                return Some(Wake::Silence);
            }
            self.timer.as_mut().reset(silence_ends.min(self.end));
        }

        if self.api.cluster.is_cut_off() {
            // The timer may be set for the longer silence.
            self.timer.as_mut().reset(self.sent + CUT_OFF_WAIT_MAX);
        }
        if self.sent.elapsed() < GATHER {
            tokio::time::sleep_until(self.sent + GATHER).await;
        }
        Some(Wake::Change)
    }

    /// Returns the lines of this change stream that the client does not have yet. They come from
    /// the feed that all streams with the same query and permissions share. `None` if the client
    /// may not read any longer.
    async fn due(&mut self) -> Option<Vec<Bytes>> {
        let registry = self.api.cluster.registry();
        let access = self.api.access(&registry, self.token.as_ref()).ok()?;
        self.query.permit(&access).ok()?;
        let name = match access.fingerprint() {
            Some(rights) => &format!("{}\n{rights}", self.name),
            None => &self.name,
        };

        // After a change of permissions, another feed sends the whole response.
        let (feed, position) = match self.feed.take().filter(|(feed, _)| feed.name() == name) {
            Some(kept) => kept,
            None => (self.api.feeds.get(name), Position::default()),
        };

        // The registry may be replaced while this stream waits for the feed's lock. So the feed
        // gets a function that returns the present one.
        drop(registry);
        let whole_lines = &self.api.feeds.whole_lines;
        let long_work = &self.api.long_work;
        let cluster = &self.api.cluster;
        let query = &self.query;
        let registry = || cluster.registry();
        let (due, position) = match feed.read_made(position, registry, query).await {
            Some(made) => made,
            // Boxed, so that a stream that waits has a small state.
            None => {
                Box::pin(feed.read(position, registry, query, &access, whole_lines, long_work))
                    .await
            }
        };
        self.feed = Some((feed, position));
        Some(due)
    }

    /// A keepalive line, which states how fresh the state is.
    async fn idle_line(&self) -> Option<Bytes> {
        let view = self
            .api
            .cluster
            .query_within(Consistency::Stale, None)
            .await
            .ok()?;
        let index = self.query.index(&view.registry).on_wire();
        let known_leader = view.known_leader;
        let last_contact = view.last_contact.as_millis();
        Some(
            format!(
                "{{\"Index\":{index},\"KnownLeader\":{known_leader},\"LastContact\":\
                 {last_contact}}}\n"
            )
            .into(),
        )
    }
}
