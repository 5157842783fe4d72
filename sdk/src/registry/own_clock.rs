//! Compares the clock of this host with the `Date` of the registry's responses.
//!
//! The result belongs to the process, as the clock does. It is logged, and sent with the traffic
//! summaries, because a host without an agent is no member that the cluster could ask.

use std::time::SystemTime;

use callboard_proto::api::traffic::{FAILURE_TEXT_MAX, WrongClock};
use callboard_proto::clock::{ahead_of_date, difference, is_wrong};
use http::HeaderMap;
use http::header::DATE;
use parking_lot::Mutex;
use tracing::{info, warn};

static COMPARISON: Mutex<Comparison> = Mutex::new(Comparison::Right);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Right,
    /// One response differs, which may only have been read late.
    Doubtful,
    Wrong {
        ahead_s: i64,
    },
}

impl Comparison {
    fn after(self, ahead_s: i64) -> Self {
        match self {
            _ if !is_wrong(ahead_s) => Self::Right,
            // No delay makes a response come from the future.
            Self::Right if ahead_s > 0 => Self::Doubtful,
            Self::Right | Self::Doubtful | Self::Wrong { .. } => Self::Wrong { ahead_s },
        }
    }

    fn wrong_by(self) -> Option<i64> {
        match self {
            Self::Wrong { ahead_s } => Some(ahead_s),
            Self::Right | Self::Doubtful => None,
        }
    }
}

/// Compares the clocks by the headers of a response that has just arrived.
pub(super) fn compare(headers: &HeaderMap) {
    let date = headers.get(DATE).and_then(|date| date.to_str().ok());
    let Some(ahead_s) = date.and_then(|date| ahead_of_date(date, SystemTime::now())) else {
        return;
    };

    let mut comparison = COMPARISON.lock();
    let before = comparison.wrong_by();
    *comparison = comparison.after(ahead_s);
    match (before, comparison.wrong_by()) {
        (None, Some(ahead_s)) => warn!(
            difference = format!("{} the control node", difference(ahead_s)),
            "the clock of this host is wrong, so TLS may fail; synchronize it with a time server"
        ),
        (Some(_), None) => info!("the clock of this host agrees with the control node again"),
        (None, None) | (Some(_), Some(_)) => {}
    }
}

/// Returns whether the last response agreed with the clock of this host.
pub(crate) fn is_clock_right() -> bool {
    *COMPARISON.lock() == Comparison::Right
}

/// Returns the difference for a traffic summary; none while the clocks agree.
pub(crate) fn wrong_clock() -> Option<WrongClock> {
    let mut clock = WrongClock::default();
    clock.ahead_seconds = COMPARISON.lock().wrong_by()?;
    clock.host = host_name();
    Some(clock)
}

/// Returns the name of this host for a traffic summary.
pub(crate) fn host_name() -> String {
    // If it is unknown, the name of the caller has to lead to the host.
    let host = crate::system::host_name().unwrap_or_default();
    let printable = host.chars().filter(char::is_ascii_graphic);
    printable.take(FAILURE_TEXT_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_response_does_not_make_the_clock_wrong() {
        let after = |differences: &[i64]| {
            let all = differences.iter().copied();
            all.fold(Comparison::Right, Comparison::after).wrong_by()
        };
        assert_eq!(after(&[90]), None);
        assert_eq!(after(&[90, 0, 90]), None);
        assert_eq!(after(&[90, 91]), Some(91));
        assert_eq!(after(&[-90]), Some(-90));
        assert_eq!(after(&[-90, 1]), None);
    }
}
