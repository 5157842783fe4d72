//! Notices that this node could not hear for a while: its process has not run, as during the
//! snapshot of a virtual machine, or no other server got through to it.
//!
//! It has received no heartbeat or renewal in that time, so their absence proves nothing.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::info;

use crate::clock::Clock;

/// How often a running process reads the clock.
const TICK: Duration = Duration::from_millis(250);
/// The shortest gap between two readings that counts as a pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How often a leader proves that it can hear, and the shortest gap that counts as a pause.
pub(crate) const PROOF_INTERVAL: Duration = Duration::from_secs(1);
const UNHEARD_MIN: Duration = Duration::from_millis(1500);

/// A time in which this node could not hear.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    pub(crate) ended: Instant,
    pub(crate) length: Duration,
}

#[derive(Default)]
pub(crate) struct PauseDetector(Mutex<Readings>);

#[derive(Default)]
struct Readings {
    last_time: Option<Instant>,
    last_pause: Option<Pause>,
    /// When another voter last got through to this node, while it leads any.
    heard: Option<Instant>,
}

impl PauseDetector {
    /// Reads the clocks regularly, for ever. The reading of the time of day finds its steps.
    pub(crate) async fn run(&self, clock: &Clock) {
        loop {
            clock.now();
            self.last_pause(Instant::now());
            tokio::time::sleep(TICK).await;
        }
    }

    /// The last pause. The call is a reading too, because an expired timer may wake its task before
    /// that of [`Self::run`].
    pub(crate) fn last_pause(&self, now: Instant) -> Option<Pause> {
        let mut readings = self.0.lock();
        let length = now.saturating_duration_since(readings.last_time.unwrap_or(now));
        readings.last_time = readings.last_time.max(Some(now));

        if length >= PAUSE_MIN {
            info!(?length, "this process was paused or overloaded");
            readings.last_pause = Some(Pause { ended: now, length });
        }
        let length = now.saturating_duration_since(readings.heard.unwrap_or(now));
        if length >= UNHEARD_MIN {
            readings.last_pause = Some(Pause { ended: now, length });
        }
        readings.last_pause
    }

    /// Records when another voter got through; `None` for a node that leads no other voter.
    pub(crate) fn set_heard(&self, heard: Option<Instant>) {
        self.0.lock().heard = heard;
    }

    /// The time for which no other voter has got through to this leader.
    pub(crate) fn unheard_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.0.lock().heard.unwrap_or(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_reading_after_a_gap_finds_the_pause_and_later_ones_keep_it() {
        let detector = PauseDetector::default();
        let start = Instant::now();
        assert_eq!(detector.last_pause(start), None);
        assert_eq!(detector.last_pause(start + TICK), None);

        let length = Duration::from_secs(30);
        let ended = start + TICK + length;
        for now in [ended, ended + TICK] {
            assert_eq!(detector.last_pause(now), Some(Pause { ended, length }));
        }
    }
}
