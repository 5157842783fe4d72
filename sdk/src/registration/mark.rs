//! The value of [`OWNER_META`], which tells a registration from all others.
//!
//! Of two processes that were given the same ID, the later one has the greater mark, and keeps the
//! ID. A mark begins as the time of day, and is raised above that of the row that it replaces, as a
//! Lamport clock is. So the order holds even if the clock was wrong at one of the starts.
//!
//! [`OWNER_META`]: callboard_proto::api::agent::OWNER_META

use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

/// The hexadecimal digits of the time, which comes first. The rest is random.
const TIME_DIGITS: usize = 14;

/// Clones are the same mark.
#[derive(Debug, Clone)]
pub(crate) struct Mark(Arc<Values>);

#[derive(Debug)]
struct Values {
    first: String,
    raised: OnceLock<String>,
}

impl Mark {
    pub(super) fn new() -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        Self(Arc::new(Values {
            first: text(since_epoch.unwrap_or_default().as_micros()),
            raised: OnceLock::new(),
        }))
    }

    pub(crate) fn as_str(&self) -> &str {
        self.0.raised.get().unwrap_or(&self.0.first)
    }

    /// Makes this mark greater than that of an earlier process.
    pub(super) fn follow(&self, earlier: &str) {
        // Another program may have written any text.
        let time = earlier.get(..TIME_DIGITS);
        if earlier > self.as_str()
            && let Some(time_us) = time.and_then(|time| u128::from_str_radix(time, 16).ok())
        {
            self.0.raised.get_or_init(|| text(time_us + 1));
        }
    }
}

fn text(time_us: u128) -> String {
    format!("{time_us:0TIME_DIGITS$x}{:04x}", fastrand::u16(..))
}
