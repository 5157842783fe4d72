//! Measures how long the killed instance still received calls.
//!
//! The SDK's statistics contain the number and the time of its calls. A sidecar has no statistics
//! per instance; its metrics show when it ejected an instance and when it received the change from
//! the registry, after which it sends no more calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::catalog::Member;
use parking_lot::Mutex;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use crate::load::Plain;
use crate::stage::{Open, SERVICE};

/// The polling interval for the SDK's statistics: two atomic reads.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The polling interval for the sidecar's metrics.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// How one kind of caller treated the killed instance. Times are relative to the kill.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Afterlife {
    /// The calls sent to it; known for the SDK only.
    pub(crate) calls: u64,
    /// The time of the last call.
    pub(crate) chosen_last: Option<Duration>,
    /// When it was first ejected.
    pub(crate) aside_first: Option<Duration>,
    /// When the registry had reported it as critical.
    pub(crate) out: Option<Duration>,
}

/// The results so far, by kind of caller.
#[derive(Clone, Default)]
pub(crate) struct Dead {
    seen: Arc<Mutex<[Afterlife; 2]>>,
}

impl Dead {
    /// Starts measuring. `killed` is the time of the kill, `before` the number of calls until then.
    pub(crate) fn watch(
        open: Open,
        member: Arc<Member>,
        before: u64,
        killed: Instant,
        stop: CancellationToken,
    ) -> Self {
        let dead = Self::default();
        let sdk = dead.clone();
        let sidecar = dead.clone();
        let admin = open.admin.clone();
        let end = stop.clone();
        tokio::spawn(async move {
            end.run_until_cancelled(sdk.look(&open, &member, before, killed))
                .await
        });
        tokio::spawn(async move { stop.run_until_cancelled(sidecar.ask(&admin, killed)).await });
        dead
    }

    /// Returns the results so far, by kind of caller.
    pub(crate) fn seen(&self) -> [Afterlife; 2] {
        *self.seen.lock()
    }

    async fn look(&self, open: &Open, member: &Member, before: u64, killed: Instant) {
        let (id, node) = member.endpoint().identity();
        let mut calls = before;
        let mut pace = interval(LOOK_EVERY);
        loop {
            pace.tick().await;
            let now = member.stats().calls();
            let snapshot = open.watch.snapshot();
            let called = snapshot
                .find(id, node)
                .is_some_and(|member| member.endpoint().weight_effective() > 0);
            let mut seen = self.seen.lock();
            let life = &mut seen[0];
            if now > calls {
                calls = now;
                life.calls = now - before;
                life.chosen_last = Some(killed.elapsed());
            }
            if snapshot.ejected_len() > 0 {
                life.aside_first.get_or_insert_with(|| killed.elapsed());
            }
            if !called {
                life.out.get_or_insert_with(|| killed.elapsed());
            }
        }
    }

    async fn ask(&self, admin: &str, killed: Instant) {
        let mut admin = Plain::new(admin);
        let mut pace = interval(ASK_EVERY);
        loop {
            pace.tick().await;
            let Ok((_, page)) = admin.get("/metrics").await else {
                continue;
            };
            let page = String::from_utf8_lossy(&page);
            let (Some(unhealthy), Some(aside)) = (gauge(&page, "unhealthy"), gauge(&page, "aside"))
            else {
                continue;
            };
            let mut seen = self.seen.lock();
            let life = &mut seen[1];
            if aside > 0 {
                life.aside_first.get_or_insert_with(|| killed.elapsed());
            }
            if unhealthy > 0 {
                life.out = Some(killed.elapsed());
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
