//! How many picks use probe results, and the prober to wake for them: shared by the pool and its
//! prober.
//!
//! The prober sleeps while no pick needs results, and the next pick wakes it. Used by `probe_pool`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};

use tokio::sync::Notify;

/// Counts picks, on its own cache lines: every pick writes it.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct ProbeDemand {
    picks: AtomicU64,
    asleep: AtomicBool,
    has_prober: AtomicBool,
    woken: Notify,
}

impl ProbeDemand {
    /// Counts a pick, and wakes a sleeping prober.
    #[inline]
    pub(super) fn count(&self) {
        // Two threads at once may count as one, and a pick at the moment of falling asleep may not
        // wake the prober; the next does.
        let picks = self.picks.load(Relaxed).wrapping_add(1);
        self.picks.store(picks, Relaxed);
        if self.asleep.load(Relaxed) {
            self.wake();
        }
    }

    /// Returns the number of picks.
    pub(super) fn picks(&self) -> u64 {
        self.picks.load(Relaxed)
    }

    /// Registers the caller as the one prober, to be woken by the first pick after [`Self::sleep`].
    /// Returns false if there already is one.
    pub(super) fn employ(&self) -> bool {
        !self.has_prober.swap(true, SeqCst)
    }

    /// Waits for the first pick after [`Self::sleep`].
    pub(super) async fn woken(&self) {
        self.woken.notified().await;
    }

    /// Removes the prober.
    pub(super) fn dismiss(&self) {
        self.asleep.store(false, SeqCst);
        self.has_prober.store(false, SeqCst);
    }

    /// Marks the prober as asleep until the next pick. False, and not marked, when there were picks
    /// beyond `picks`.
    pub(super) fn sleep(&self, picks: u64) -> bool {
        self.asleep.store(true, SeqCst);
        let idle = self.picks.load(SeqCst) == picks;
        if !idle {
            self.asleep.store(false, SeqCst);
        }
        idle
    }

    #[cold]
    fn wake(&self) {
        if self.asleep.swap(false, SeqCst) {
            self.woken.notify_one();
        }
    }
}
