//! Measures how long the killed instance still received calls.
//!
//! The SDK's statistics contain the number and the time of its calls. A sidecar has no statistics
//! per instance; its metrics show when it ejected an instance and when it received the change from
//! the registry, after which it sends no more calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::watch::{Member, Watch};
use parking_lot::Mutex;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use crate::caller_kind::PerCaller;
use crate::deployment::{Handles, SERVICE};
use crate::load::PlainClient;

/// The polling interval for the SDK's statistics: two atomic reads.
const SDK_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The polling interval for the sidecar's metrics.
const SIDECAR_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How one kind of caller reacted to the kill. Times are relative to the kill.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reaction {
    /// The calls sent to the killed instance; known for the SDK only.
    pub(crate) calls: u64,
    /// The time of the last of these calls.
    pub(crate) last_call: Option<Duration>,
    /// When the instance was first ejected.
    pub(crate) ejected: Option<Duration>,
    /// When the registry had reported it as critical.
    pub(crate) critical: Option<Duration>,
}

/// Follows the reactions to a kill in the background.
#[derive(Clone)]
pub(crate) struct KillObserver {
    killed_at: Instant,
    reactions: Arc<Mutex<PerCaller<Reaction>>>,
}

impl KillObserver {
    /// Starts measuring. `calls_before` is the number of the SDK's calls to `member` until the
    /// kill.
    pub(crate) fn start(
        handles: &Handles,
        member: Arc<Member>,
        calls_before: u64,
        killed_at: Instant,
        stop: &CancellationToken,
    ) -> Self {
        let observer = Self {
            killed_at,
            reactions: Arc::default(),
        };

        let sdk = observer
            .clone()
            .follow_sdk(handles.watch.clone(), member, calls_before);
        let sidecar = observer
            .clone()
            .follow_sidecar(PlainClient::new(&handles.admin));
        tokio::spawn(stop.clone().run_until_cancelled_owned(sdk));
        tokio::spawn(stop.clone().run_until_cancelled_owned(sidecar));
        observer
    }

    /// Returns the results so far.
    pub(crate) fn reactions(&self) -> PerCaller<Reaction> {
        *self.reactions.lock()
    }

    /// Polls the SDK's statistics of the killed instance, for ever.
    async fn follow_sdk(self, watch: Watch, member: Arc<Member>, calls_before: u64) {
        let (id, node) = member.endpoint().identity();
        let mut pace = interval(SDK_POLL_INTERVAL);

        loop {
            pace.tick().await;
            let calls = member.stats().calls() - calls_before;
            let snapshot = watch.snapshot();
            let is_listed_as_healthy = snapshot
                .find(id, node)
                .is_some_and(|member| member.endpoint().weight_effective() > 0);

            let reaction = &mut self.reactions.lock().sdk;
            if calls > reaction.calls {
                reaction.calls = calls;
                reaction.last_call = Some(self.killed_at.elapsed());
            }
            // The kill is the first event, so the first ejection is that of this instance.
            if snapshot.ejected_len() > 0 {
                reaction
                    .ejected
                    .get_or_insert_with(|| self.killed_at.elapsed());
            }
            if !is_listed_as_healthy {
                reaction
                    .critical
                    .get_or_insert_with(|| self.killed_at.elapsed());
            }
        }
    }

    /// Polls the sidecar's metrics until it knows that the instance is critical.
    async fn follow_sidecar(self, mut admin: PlainClient) {
        let mut pace = interval(SIDECAR_POLL_INTERVAL);

        loop {
            pace.tick().await;
            // A failed scrape only makes the measurement less exact.
            let Ok((_, page)) = admin.get("/metrics").await else {
                continue;
            };
            let page = String::from_utf8_lossy(&page);
            let (Some(unhealthy), Some(ejected)) =
                (gauge(&page, "unhealthy"), gauge(&page, "aside"))
            else {
                continue;
            };

            let reaction = &mut self.reactions.lock().sidecar;
            if ejected > 0 {
                reaction
                    .ejected
                    .get_or_insert_with(|| self.killed_at.elapsed());
            }
            if unhealthy > 0 {
                reaction.critical = Some(self.killed_at.elapsed());
                return;
            }
        }
    }
}

/// Reads the number of endpoints in a state.
fn gauge(page: &str, state: &str) -> Option<usize> {
    let name = format!("callboard_client_endpoints{{service=\"{SERVICE}\",state=\"{state}\"}} ");
    page.lines()
        .find_map(|line| line.strip_prefix(&name))?
        .trim()
        .parse()
        .ok()
}
