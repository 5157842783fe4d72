//! Decides which results of a watch's query are changes, and when to ask again. Pure.
//!
//! As with Consul's clients, the first request has no index, a lower index restarts the query, and
//! an unchanged index or result is no change.

use std::time::Duration;

use serde_json::Value;

use super::{Found, Type};

/// The pause after the first failure. It grows with the square of the number of failures.
const RETRY: Duration = Duration::from_secs(5);
/// The longest pause.
const RETRY_MAX: Duration = Duration::from_secs(180);
/// The shortest time between two requests.
pub const ROUND_MIN: Duration = Duration::from_millis(50);

/// The last known result.
pub struct Progress {
    kind: Type,
    index: u64,
    value: Option<Value>,
}

impl Progress {
    /// The progress of a watch that has no result yet.
    pub fn new(kind: Type) -> Progress {
        Progress {
            kind,
            index: 0,
            value: None,
        }
    }

    /// The index for the next request; 0 for none.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Stores a result, and returns it if it is a change. Of events, only the new ones are
    /// returned.
    pub fn advance(&mut self, mut found: Found) -> Option<Found> {
        if found.index == self.index {
            return None;
        }
        // A lower index means that the registry was restored: start again.
        self.index = if found.index < self.index {
            0
        } else {
            found.index
        };

        if self.value.as_ref() == Some(&found.value) {
            return None;
        }

        let before = self.value.replace(found.value.clone());
        if let (Type::Event, Some(Value::Array(known)), Value::Array(events)) =
            (self.kind, before, &mut found.value)
        {
            events.retain(|event| known.iter().all(|old| old["ID"] != event["ID"]));
            if events.is_empty() {
                return None;
            }
        }
        Some(found)
    }
}

/// The pause after a number of consecutive failures.
pub fn pause(failures: u32) -> Duration {
    RETRY
        .saturating_mul(failures.saturating_mul(failures))
        .min(RETRY_MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_changes_are_reported() {
        let mut progress = Progress::new(Type::Key);
        let mut advance = |index: u64, value: u64| {
            (
                progress
                    .advance(Found {
                        index,
                        value: json!(value),
                    })
                    .is_some(),
                progress.index,
            )
        };
        assert_eq!(advance(5, 1), (true, 5));
        assert_eq!(advance(5, 2), (false, 5), "the time was over");
        assert_eq!(advance(7, 1), (false, 7), "a change of another key");
        assert_eq!(advance(8, 2), (true, 8));
        assert_eq!(advance(3, 3), (true, 0), "another history");
        assert_eq!(advance(3, 3), (false, 3));
    }

    #[test]
    fn each_event_is_reported_once() {
        let events = |ids: &str| ids.chars().map(|id| json!({"ID": id})).collect::<Value>();
        let mut progress = Progress::new(Type::Event);
        let mut advance = |index, ids| {
            progress
                .advance(Found {
                    index,
                    value: events(ids),
                })
                .map(|found| found.value)
        };
        // The index of events is a hash.
        assert_eq!(advance(50, "a"), Some(events("a")));
        assert_eq!(advance(20, "abc"), Some(events("bc")));
        assert_eq!(advance(20, "abc"), None);
        assert_eq!(advance(70, "cd"), Some(events("d")));
        assert_eq!(advance(1, ""), None, "old events were dropped");
    }

    #[test]
    fn pauses_grow_to_three_minutes() {
        let seconds: Vec<u64> = [1, 2, 3, 6, 7, 70_000]
            .map(|failures| pause(failures).as_secs())
            .to_vec();
        assert_eq!(seconds, [5, 20, 45, 180, 180, 180]);
    }
}
