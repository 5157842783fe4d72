//! The time at which this process first registered, for callers with slow start.
//!
//! It is kept by the monotonic clock, so a time of day that was wrong at the start is corrected.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use callboard_proto::clock::is_wrong;
use parking_lot::Mutex;

use crate::registry::is_clock_right;

static START: Mutex<Option<Start>> = Mutex::new(None);

struct Start {
    at: Instant,
    since_1970_s: u64,
}

/// Returns the time in seconds since 1970. It changes only after a step of the clock, and only while
/// that agrees with the registry.
pub(super) fn start_time_s() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_s = since_epoch.unwrap_or_default().as_secs();
    let mut start = START.lock();
    let start = start.get_or_insert_with(|| Start {
        at: Instant::now(),
        since_1970_s: now_s,
    });

    let by_clock_s = now_s.saturating_sub(start.at.elapsed().as_secs());
    let step_s = by_clock_s.cast_signed() - start.since_1970_s.cast_signed();
    if is_wrong(step_s) && is_clock_right() {
        start.since_1970_s = by_clock_s;
    }
    start.since_1970_s
}
