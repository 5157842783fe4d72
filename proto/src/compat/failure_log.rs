//! The log in which earlier releases of the SDK counted failures. Programs may still use it.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Mutex, PoisonError};

use crate::api::traffic::{CallRoute, FailureCount};

/// The failures of a service since the last summary.
#[deprecated = "use `FailureCount::add_to`"]
#[derive(Debug)]
pub struct FailureLog<C>(Mutex<(Vec<FailureCount>, PhantomData<C>)>);

impl<C> Default for FailureLog<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C: PartialEq + fmt::Display> FailureLog<C> {
    /// Counts a call.
    pub fn add(&self, cause: C, route: &CallRoute) {
        let mut rows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        FailureCount::new(cause.to_string(), route.shortened().to_string(), 1).add_to(&mut rows.0);
    }

    /// Moves the counted calls into the table of a summary.
    pub fn drain_into(&self, table: &mut Vec<FailureCount>) {
        let mut rows = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for row in rows.0.drain(..) {
            row.add_to(table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_counts_by_cause_and_two_segments() {
        let log = FailureLog::default();
        log.add("timeout", &CallRoute::new("GET", "/users/7/orders"));
        log.add("timeout", &CallRoute::new("GET", "/users/8"));

        let mut rows = Vec::new();
        log.drain_into(&mut rows);
        let expected = FailureCount::new("timeout".into(), "GET /users/*".into(), 2);
        assert_eq!(rows, [expected]);
    }
}
