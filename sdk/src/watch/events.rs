//! New user events, found by comparing each list of events with the previous one.
//!
//! The index of an event list only shows whether the list is the same, and after a failure another
//! server may respond with another list. So events are recognized by their IDs. Created by
//! [`crate::client::EventApi::watch`].

use std::collections::HashSet;

use callboard_proto::api::event::UserEvent;

use super::query_loop::{QueryLoop, Update};
use crate::error::Error;

/// Watches the events with a name. A server remembers 256 events; a watch that falls further behind
/// misses some.
pub struct EventWatch {
    query: QueryLoop<Vec<UserEvent>>,
    seen: HashSet<String>,
}

impl EventWatch {
    /// Begins after the events that the server remembers now.
    pub(crate) async fn begin(mut query: QueryLoop<Vec<UserEvent>>) -> Result<Self, Error> {
        loop {
            match query.next().await {
                Update::Changed(events) => {
                    let events = events.unwrap_or_default();
                    let seen = events.into_iter().map(|event| event.id).collect();
                    return Ok(Self { query, seen });
                }
                Update::Unchanged => {}
                Update::Failed(error) => return Err(error),
            }
        }
    }

    /// Waits for events that were not returned yet, and returns them in the server's order. Keeps
    /// waiting while no server responds. The future may be dropped and the method called again
    /// without missing an event.
    ///
    /// # Errors
    /// When the registry refuses the query. The method may be called again.
    pub async fn next(&mut self) -> Result<Vec<UserEvent>, Error> {
        loop {
            let mut events = match self.query.next().await {
                Update::Changed(events) => events.unwrap_or_default(),
                Update::Failed(error) if !error.is_retryable() => return Err(error),
                Update::Unchanged | Update::Failed(_) => continue,
            };

            // Only the IDs of the latest list are remembered, which bounds the set.
            let ids = events.iter().map(|event| event.id.clone()).collect();
            let seen_before = std::mem::replace(&mut self.seen, ids);
            events.retain(|event| !seen_before.contains(&event.id));
            if !events.is_empty() {
                return Ok(events);
            }
        }
    }
}

impl std::fmt::Debug for EventWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventWatch")
            .field("seen", &self.seen.len())
            .finish_non_exhaustive()
    }
}
