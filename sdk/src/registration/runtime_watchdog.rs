//! Detects that the application's runtime is stuck or has ended, while heartbeats continue.
//!
//! A small task is spawned on the runtime periodically. While one has not run for longer than the
//! limit, the instance is critical and the heartbeat says why. Heartbeats have their own thread, so
//! callers are informed immediately instead of after the TTL, and the instance stays registered.
//! [`RuntimeWatchdog`] is pure.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;
use tracing::{info, warn};

use super::state::SharedState;

/// The maximum and minimum interval between two tasks.
const EVERY_MAX: Duration = Duration::from_secs(1);
const EVERY_MIN: Duration = Duration::from_millis(20);

/// Stands for no limit; short enough to be added to a time.
const NEVER: Duration = Duration::from_secs(60 * 60 * 24 * 365);

/// The task that was spawned and has not run yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RuntimeWatchdog {
    limit: Duration,
    spawned: Option<Instant>,
}

impl RuntimeWatchdog {
    /// Builds a watchdog for which a runtime is stuck after this time.
    #[must_use]
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit: limit.clamp(EVERY_MIN, NEVER),
            spawned: None,
        }
    }

    /// Records that a task was spawned.
    pub(crate) fn ask(&mut self, now: Instant) {
        self.spawned.get_or_insert(now);
    }

    /// Records that the task ran.
    pub(crate) fn answered(&mut self) {
        self.spawned = None;
    }

    /// Returns since when the runtime has been stuck, if it is.
    #[must_use]
    pub(crate) fn stuck_since(&self, now: Instant) -> Option<Instant> {
        self.spawned
            .filter(|spawned| now.saturating_duration_since(*spawned) >= self.limit)
    }

    /// Returns when the runtime counts as stuck unless the task runs.
    #[must_use]
    pub(crate) fn stuck_at(&self) -> Option<Instant> {
        self.spawned.map(|spawned| spawned + self.limit)
    }

    /// Returns the interval between two tasks: a quarter of the limit, at most a second.
    #[must_use]
    pub(crate) fn every(&self) -> Duration {
        (self.limit / 4).clamp(EVERY_MIN, EVERY_MAX)
    }
}

/// Checks a runtime, and reports to `state`. After the runtime's end, the instance stays critical.
pub(super) async fn watch_runtime(
    runtime: Handle,
    state: Arc<SharedState>,
    mut watchdog: RuntimeWatchdog,
) {
    loop {
        // An empty task ends as soon as the runtime has a free worker.
        let mut task = runtime.spawn(async {});
        let spawned = Instant::now();
        watchdog.ask(spawned);

        let stuck_at = watchdog.stuck_at().unwrap_or_else(Instant::now);
        let joined = match tokio::time::timeout_at(stuck_at, &mut task).await {
            Ok(joined) => joined,
            Err(_elapsed) => report_stuck_until(task, &state, &watchdog).await,
        };
        watchdog.answered();

        // The task cannot panic, so an error means that the runtime was shut down.
        if joined.is_err() {
            warn!(
                instance = state.instance(),
                "the runtime on which the instance was registered has ended; reporting critical"
            );
            state.set_runtime_ended();
            return;
        }

        state.set_lag(spawned.elapsed());
        tokio::time::sleep(watchdog.every()).await;
    }
}

/// Keeps the instance critical until `task` has ended, and returns the task's result.
async fn report_stuck_until(
    task: JoinHandle<()>,
    state: &SharedState,
    watchdog: &RuntimeWatchdog,
) -> Result<(), JoinError> {
    let since = watchdog.stuck_since(Instant::now());
    warn!(
        instance = state.instance(),
        limit = ?watchdog.limit,
        "the application's runtime is stuck; reporting critical"
    );
    state.set_stuck(since);

    task.await?;

    info!(
        instance = state.instance(),
        after_ms = since.map_or(0, |since| since.elapsed().as_millis() as u64),
        "the application's runtime has recovered"
    );
    state.set_stuck(None);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runtime_is_stuck_after_the_limit_and_not_before() {
        let mut watchdog = RuntimeWatchdog::new(Duration::from_secs(10));
        let now = Instant::now();
        assert_eq!(
            (watchdog.stuck_since(now), watchdog.stuck_at()),
            (None, None)
        );
        watchdog.ask(now);
        watchdog.ask(now + Duration::from_secs(9));
        assert_eq!(watchdog.stuck_at(), Some(now + Duration::from_secs(10)));
        assert_eq!(
            watchdog.stuck_since(now + Duration::from_millis(9_999)),
            None
        );
        assert_eq!(
            watchdog.stuck_since(now + Duration::from_secs(10)),
            Some(now)
        );
        watchdog.answered();
        assert_eq!(watchdog.stuck_since(now + Duration::from_secs(99)), None);
        assert_eq!(watchdog.every(), EVERY_MAX);
        assert_eq!(RuntimeWatchdog::new(Duration::ZERO).every(), EVERY_MIN);
        let mut never = RuntimeWatchdog::new(Duration::MAX);
        never.ask(now);
        assert_eq!(never.stuck_since(now + Duration::from_secs(1 << 24)), None);
    }
}
