//! The value of [`OWNER_META`], which tells a registration from all others.
//!
//! Of two processes that were given the same ID, the later one has the greater mark, and keeps the
//! ID. A mark begins as the time of day, and is raised above that of the row that it replaces, as a
//! Lamport clock is. So the order holds even if the clock was wrong at one of the starts.
//!
//! [`OWNER_META`]: callboard_proto::api::agent::OWNER_META

use std::sync::{Arc, OnceLock, Weak};
use std::time::{SystemTime, UNIX_EPOCH};

use callboard_proto::api::agent::OWNER_META;
use parking_lot::Mutex;

use crate::endpoint::Endpoint;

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

/// The marks of the registrations that one client has.
#[derive(Debug, Default)]
pub(crate) struct OwnMarks(Mutex<Vec<Weak<Values>>>);

impl OwnMarks {
    pub(crate) fn add(&self, mark: &Mark) {
        let mut marks = self.0.lock();
        marks.retain(|mark| mark.strong_count() > 0);
        marks.push(Arc::downgrade(&mark.0));
    }

    /// Returns whether an endpoint is one of these registrations.
    pub(crate) fn has(&self, endpoint: &Endpoint) -> bool {
        let listed = endpoint.meta().get(OWNER_META).map(String::as_str);
        let marks = self.0.lock();
        let mut live = marks.iter().filter_map(Weak::upgrade).map(Mark);
        live.any(|mark| listed == Some(mark.as_str()))
    }
}

fn text(time_us: u128) -> String {
    format!("{time_us:0TIME_DIGITS$x}{:04x}", fastrand::u16(..))
}
