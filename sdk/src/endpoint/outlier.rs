//! The settings of outlier detection, which compares an endpoint with its peers (`recent_calls`).

use std::time::Duration;

/// Holds the settings of outlier detection. While it is on, an endpoint is compared with its peers
/// after each call that was not good, and the registry's verdicts are followed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Outliers {
    /// The time without an ejection that halves the next one.
    pub interval: Duration,
    /// The duration of the first ejection; doubled with each further one, and halved again by each
    /// interval without one.
    pub pause_base: Duration,
    /// The maximum ejection.
    pub pause_max: Duration,
}

impl Default for Outliers {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(10),
            pause_base: Duration::from_secs(5),
            pause_max: Duration::from_secs(30),
        }
    }
}

impl Outliers {
    /// Sets [`interval`](field@Self::interval).
    #[must_use]
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets [`pause_base`](field@Self::pause_base).
    #[must_use]
    pub fn pause_base(mut self, pause_base: Duration) -> Self {
        self.pause_base = pause_base;
        self
    }

    /// Sets [`pause_max`](field@Self::pause_max).
    #[must_use]
    pub fn pause_max(mut self, pause_max: Duration) -> Self {
        self.pause_max = pause_max;
        self
    }

    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        if self.interval.is_zero() {
            return Err(("ejection.outliers.interval", "must be more than 0".into()));
        }
        if self.pause_base.is_zero() || self.pause_max < self.pause_base {
            let reason = "must be more than 0 and at most pause_max";
            return Err(("ejection.outliers.pause_base", reason.into()));
        }
        Ok(())
    }
}
