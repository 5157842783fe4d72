//! The time of day as the CA uses it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use callboard_cluster::TimeOfDay;
use time::OffsetDateTime;

/// The time of day.
#[must_use]
pub fn now() -> OffsetDateTime {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    OffsetDateTime::UNIX_EPOCH + since
}

/// When a certificate begins and how long it lasts, so that it is valid for `ttl` whichever reading
/// of the clock is right.
pub(super) fn covering(now: TimeOfDay, ttl: Duration) -> (OffsetDateTime, Duration) {
    let begin = OffsetDateTime::UNIX_EPOCH + now.earliest;
    (begin, ttl + (now.latest - now.earliest))
}

pub(crate) fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX / 2)
}
