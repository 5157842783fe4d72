//! Differences between clocks: how they are measured, which of them matter, and their wording.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How far a clock may be behind that of the CA. Certificates are backdated by this much.
pub const TOLERANCE: Duration = Duration::from_secs(3600);
/// The difference from which a clock counts as wrong, in seconds. A smaller one may be the delay of
/// a response.
const WRONG_FROM_S: u64 = 30;

/// Returns whether a clock that is ahead by so many seconds counts as wrong. A negative number means
/// that it is behind.
#[must_use]
pub fn is_wrong(ahead_s: i64) -> bool {
    ahead_s.unsigned_abs() >= WRONG_FROM_S
}

/// Returns by how many seconds `now` is ahead of the `Date` header of a response.
#[must_use]
pub fn ahead_of_date(date: &str, now: SystemTime) -> Option<i64> {
    Some(seconds(now)? - parse_date(date)?)
}

/// Returns the seconds since 1970 of a date such as `Sun, 06 Nov 1994 08:49:37 GMT` (RFC 9110,
/// section 5.6.7).
#[must_use]
pub fn parse_date(text: &str) -> Option<i64> {
    seconds(httpdate::parse_http_date(text).ok()?)
}

/// Describes a difference, to be followed by the other clock: `5 minutes behind`.
#[must_use]
pub fn difference(ahead_s: i64) -> String {
    let direction = if ahead_s > 0 { "ahead of" } else { "behind" };
    let (unit_s, unit) = match ahead_s.unsigned_abs() {
        ..120 => (1, "seconds"),
        120..7_100 => (60, "minutes"),
        7_100..172_000 => (3_600, "hours"),
        _ => (86_400, "days"),
    };
    let rounded = (ahead_s.unsigned_abs() + unit_s / 2) / unit_s;
    format!("{rounded} {unit} {direction}")
}

fn seconds(time: SystemTime) -> Option<i64> {
    time.duration_since(UNIX_EPOCH)
        .ok()?
        .as_secs()
        .try_into()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_compared_with_the_date_of_a_response() {
        let now = UNIX_EPOCH + Duration::from_secs(784_111_777 - 299);
        let ahead = ahead_of_date("Sun, 06 Nov 1994 08:49:37 GMT", now);
        assert_eq!(ahead, Some(-299));
        for wrong in [
            "",
            "now",
            "Sun, 06 Nov 1994",
            "Sun, 31 Feb 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49 GMT",
        ] {
            assert_eq!(parse_date(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_difference_is_rounded() {
        assert_eq!(difference(-299), "5 minutes behind");
        assert_eq!(difference(45), "45 seconds ahead of");
        assert_eq!(difference(7_199), "2 hours ahead of");
        assert!(difference(i64::MIN).ends_with("days behind"));
    }
}
