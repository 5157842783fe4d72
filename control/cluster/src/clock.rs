//! The time of day for whatever outlasts the moment, such as a certificate or a deletion.
//!
//! When the clock steps, this node cannot tell whether it was wrong before or is wrong now. So for
//! an hour both readings count, and the time of day is a span. What is to be valid covers the whole
//! span, and what is deleted has expired before it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use callboard_proto::clock::{difference, is_wrong};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

/// How long a clock must run without a step to count as right.
pub(crate) const SETTLING: Duration = Duration::from_secs(3600);

/// The time of day, since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeOfDay {
    /// As the clock shows it.
    pub shown: Duration,
    /// The earliest and the latest that it would show without its recent steps.
    pub earliest: Duration,
    /// See `earliest`.
    pub latest: Duration,
    /// How often the clock has stepped.
    pub steps: u64,
}

/// The clock of this process.
pub struct Clock {
    started: Instant,
    settings: Mutex<Settings>,
    steps: watch::Sender<u64>,
}

/// A setting of the clock is the time of day that it implies for the start of the process, in
/// seconds since 1970. It changes only slowly, unless the clock steps.
#[derive(Default)]
struct Settings {
    present: Option<i64>,
    /// The settings before the recent steps, oldest first, each with the uptime at which it ended.
    former: Vec<(i64, Duration)>,
    steps: u64,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock {
            started: Instant::now(),
            settings: Mutex::default(),
            steps: watch::Sender::new(0),
        }
    }
}

impl Clock {
    /// Reads the clock.
    pub fn now(&self) -> TimeOfDay {
        let mut settings = self.settings.lock();
        let shown = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = settings.read(shown.unwrap_or_default(), self.uptime());
        self.steps
            .send_if_modified(|steps| std::mem::replace(steps, now.steps) != now.steps);
        now
    }

    /// Waits until the clock has stepped more often than so many times.
    pub async fn stepped_since(&self, steps: u64) {
        // The channel cannot close, because `self` owns the sender.
        let _ = self.steps.subscribe().wait_for(|now| *now > steps).await;
    }

    /// The time since the start of the process. The clock may have been wrong from then on.
    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Settings {
    fn read(&mut self, shown: Duration, uptime: Duration) -> TimeOfDay {
        let setting = shown.as_secs().cast_signed() - uptime.as_secs().cast_signed();
        if let Some(before) = self.present.replace(setting)
            && is_wrong(setting - before)
        {
            let step = format!("{} its last reading", difference(setting - before));
            warn!(step, "the clock of this host has stepped");
            self.steps += 1;

            // A clock that returns to a former setting was wrong in between.
            let returned = self.former.iter().position(|it| !is_wrong(setting - it.0));
            match returned {
                Some(position) => self.former.truncate(position),
                None => self.former.push((before, uptime)),
            }
        }
        self.former.retain(|(_, ended)| uptime < *ended + SETTLING);

        let mut now = TimeOfDay {
            shown,
            earliest: shown,
            latest: shown,
            steps: self.steps,
        };
        for (former, _) in &self.former {
            let reading = shown.as_secs().saturating_add_signed(former - setting);
            now.earliest = now.earliest.min(Duration::from_secs(reading));
            now.latest = now.latest.max(Duration::from_secs(reading));
        }
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_readings_count_until_the_clock_returns_or_settles() {
        let mut settings = Settings::default();
        let mut read = |shown, uptime| {
            let now = settings.read(Duration::from_secs(shown), Duration::from_secs(uptime));
            (now.earliest.as_secs(), now.latest.as_secs(), now.steps)
        };

        assert_eq!(read(10_000, 0), (10_000, 10_000, 0));
        assert_eq!(read(10_015, 10), (10_015, 10_015, 0), "a small correction");
        assert_eq!(read(90_000, 20), (10_025, 90_000, 1));
        assert_eq!(read(10_030, 30), (10_030, 10_030, 2), "it has returned");
        assert_eq!(read(5_000, 40), (5_000, 10_040, 3));
        assert_eq!(read(8_599, 3639), (8_599, 13_639, 3));
        assert_eq!(read(8_600, 3640), (8_600, 8_600, 3), "it has settled");
    }
}
