//! Lock delays: the time during which no session can lock a key after its holder's session ended.
//!
//! The former holder may not know yet that it lost the lock; the delay gives it time to stop.
//! Delays are held in the leader's memory only. The state machine records a lost lock before the
//! loss is visible, and [`crate::Cluster::acquire`] checks the delay before it proposes. The number
//! of entries is bounded by the locks lost within the longest delay, one minute.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use callboard_consensus::Status;
use callboard_proto::text::Text;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::ttl_timers::TtlTimers;

/// The delays of this node; clones share them.
#[derive(Clone, Default)]
pub(crate) struct LockDelays {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    delays: Mutex<TtlTimers<Text>>,
    /// The state of the consensus engine; unset until the log is open.
    status: OnceLock<watch::Receiver<Status>>,
}

impl LockDelays {
    /// Records lost locks from now on, while the node leads. Entries replayed from the log at start
    /// are not recorded: those locks were lost long ago. Called once.
    pub(crate) fn record_while_leading(&self, status: watch::Receiver<Status>) {
        // Only a second call could fail.
        let _ = self.shared.status.set(status);
    }

    /// Records lost locks with their delays.
    pub(crate) fn start(&self, lost: &[(Text, Duration)]) {
        let is_leader = || {
            self.shared
                .status
                .get()
                .is_some_and(|status| status.borrow().ready)
        };
        if !lost.is_empty() && is_leader() {
            let now = Instant::now();
            let mut delays = self.shared.delays.lock();
            for (key, delay) in lost {
                delays.start(key.clone(), *delay, now);
            }
        }
    }

    /// Whether the lock delay of a key lasts.
    pub(crate) fn is_delayed(&self, key: &Text, now: Instant) -> bool {
        let mut delays = self.shared.delays.lock();
        for expired in delays.due(now) {
            delays.remove(&expired);
        }
        delays.contains(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_delay_lasts_its_time_and_is_recorded_by_the_leader_only() {
        let delays = LockDelays::default();
        let lost = [(Text::from("k"), Duration::from_secs(15))];
        delays.start(&lost);
        assert!(
            !delays.is_delayed(&"k".into(), Instant::now()),
            "the log is being replayed"
        );
        let (_sender, status) = watch::channel(Status {
            ready: true,
            ..Status::default()
        });
        delays.record_while_leading(status);
        delays.start(&lost);
        let now = Instant::now();
        assert!(delays.is_delayed(&"k".into(), now));
        assert!(!delays.is_delayed(&"other".into(), now));
        assert!(!delays.is_delayed(&"k".into(), now + Duration::from_secs(15)));
        assert_eq!(delays.shared.delays.lock().len(), 0);
    }
}
