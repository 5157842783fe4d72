//! The registry's index, and the rules by which clients and servers use it.
//!
//! Every command that changes the registry increments the index. A reader sends the last index that
//! it saw, and the response waits until the data may have changed. Used by the registry (to stamp
//! rows), the HTTP API (to respond) and the SDK (to interpret responses).

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A position in the history of writes. It never decreases.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Index(pub u64);

impl Index {
    /// Before the first write.
    pub const ZERO: Index = Index(0);

    /// The following index.
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// The index as sent to clients: never 0, because they treat 0 as an error.
    #[must_use]
    pub fn on_wire(self) -> Index {
        Index(self.0.max(1))
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Index {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Index, Self::Err> {
        // Go's ParseUint takes no sign; Rust's parser would accept a leading plus.
        // A `ParseIntError` cannot be constructed, so a lone plus provokes one.
        let digits = if text.starts_with('+') { "+" } else { text };
        digits.parse().map(Index)
    }
}

/// How long a blocking query waits by default.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// The maximum time that a blocking query may wait.
pub const WAIT_MAX: Duration = Duration::from_secs(600);

/// How long a blocking query waits: the requested time within the limits, plus a random share of up
/// to a sixteenth, so that many clients do not return at the same time.
///
/// `random` is any random number. The result never exceeds `wait + wait/16`, which clients expect.
#[must_use]
pub fn wait_for(requested: Option<Duration>, random: u64) -> Duration {
    wait_within(requested, WAIT_DEFAULT, WAIT_MAX, random)
}

/// Like [`wait_for`], with limits set by the operator.
#[must_use]
pub fn wait_within(
    requested: Option<Duration>,
    default: Duration,
    max: Duration,
    random: u64,
) -> Duration {
    let wait = match requested {
        None | Some(Duration::ZERO) => default.min(max),
        Some(requested) => requested.min(max),
    };

    let jitter_max_ns = (wait / 16).as_nanos() as u64;
    wait + Duration::from_nanos(random % (jitter_max_ns + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_index_is_never_zero_on_the_wire() {
        assert_eq!(Index(0).on_wire(), Index(1));
        assert_eq!(Index(7).on_wire(), Index(7));
    }

    #[test]
    fn signs_and_fractions_are_not_indexes() {
        for text in ["+1", "-1", "1.5", "", "abc", "18446744073709551616"] {
            assert!(text.parse::<Index>().is_err(), "{text}");
        }
        assert_eq!("18446744073709551615".parse(), Ok(Index(u64::MAX)));
    }

    proptest! {
        #[test]
        fn a_wait_stays_within_a_sixteenth(millis in 1u64..700_000, dice: u64) {
            let wish = Duration::from_millis(millis);
            let wait = wait_for(Some(wish), dice);
            let bounded = wish.min(WAIT_MAX);
            prop_assert!(wait >= bounded && wait <= bounded + bounded / 16);
        }
    }

    #[test]
    fn no_wish_means_five_minutes() {
        assert_eq!(wait_for(None, 0), WAIT_DEFAULT);
        assert_eq!(wait_for(Some(Duration::ZERO), 0), WAIT_DEFAULT);
    }
}
