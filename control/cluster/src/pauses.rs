//! Notices that this process has not run for a while, as during the snapshot of a virtual machine.
//!
//! It has received no heartbeat or renewal in that time, so their absence proves nothing.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::info;

/// How often a running process reads the clock.
const TICK: Duration = Duration::from_millis(250);
/// The shortest gap between two readings that counts as a pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A time in which this process did not run.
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
}

impl PauseDetector {
    /// Reads the clock regularly, for ever.
    pub(crate) async fn run(&self) {
        loop {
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
        readings.last_pause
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
