//! What is known of whether the process of an endpoint still runs.
//!
//! The registry's silence says nothing of that. A refused connection does: the process has ended,
//! and whatever listens at its port later may be another program.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use callboard_proto::definition::REAP_AFTER_MIN;

use super::{Clock, Endpoint, Health};

/// How long the registry may take to notice a silence. What happened this long before an instance
/// turned silent may have happened after it was last heard.
pub(crate) const SILENCE_LAG_MS: u64 = 30_000;

/// How much later than the registry a caller may learn of a silence.
const WATCH_DELAY: Duration = Duration::from_secs(10);

/// In place of the time of an event.
const NEVER: u64 = u64::MAX;

/// Open connections read this, so it outlasts the removal of its endpoint.
#[derive(Debug)]
pub(crate) struct Liveness {
    is_critical: AtomicBool,
    is_busy: AtomicBool,
    silent_since_ms: AtomicU64,
    refused_at_ms: AtomicU64,
}

impl Default for Liveness {
    fn default() -> Self {
        Self {
            is_critical: AtomicBool::new(false),
            is_busy: AtomicBool::new(false),
            silent_since_ms: AtomicU64::new(NEVER),
            refused_at_ms: AtomicU64::new(NEVER),
        }
    }
}

impl Liveness {
    /// Takes a new row of the endpoint.
    pub(crate) fn follow(&self, row: &Endpoint, clock: &Clock) {
        self.is_critical
            .store(row.health() == Health::Critical, Relaxed);
        self.is_busy.store(row.is_busy, Relaxed);

        // A refusal counts until the registry has heard from the instance again.
        if !row.is_silent() {
            self.silent_since_ms.store(NEVER, Relaxed);
            self.refused_at_ms.store(NEVER, Relaxed);
        } else if self.silent_since_ms.load(Relaxed) == NEVER {
            let now_ms = clock.exact();
            self.silent_since_ms.store(now_ms, Relaxed);
            if now_ms.saturating_sub(self.refused_at_ms.load(Relaxed)) > SILENCE_LAG_MS {
                self.refused_at_ms.store(NEVER, Relaxed);
            }
        }
    }

    /// Reports whether it has been silent for so long that the registry may remove it for that. An
    /// earlier removal is a decision.
    pub(crate) fn is_long_silent(&self, clock: &Clock) -> bool {
        let since_ms = self.silent_since_ms.load(Relaxed);
        let lasted = Duration::from_millis(clock.exact().saturating_sub(since_ms));
        lasted + WATCH_DELAY >= REAP_AFTER_MIN
    }

    /// Records that nothing has listened at the address of the endpoint.
    pub(crate) fn record_refusal(&self, clock: &Clock) {
        self.refused_at_ms.store(clock.exact(), Relaxed);
    }

    /// Reports whether it has refused a connection since the registry last heard from it.
    pub(crate) fn has_refused(&self) -> bool {
        self.refused_at_ms.load(Relaxed) != NEVER
    }

    pub(crate) fn is_critical(&self) -> bool {
        self.is_critical.load(Relaxed)
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.load(Relaxed)
    }
}
