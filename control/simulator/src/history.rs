//! The requests and responses of clients, and the check that they are linearizable.

use std::collections::BTreeMap;

use callboard_registry::Registry;
use tracing::debug;

use crate::checker::{Event, Model, is_linearizable};

pub(crate) const KEYS: [&str; 3] = ["a", "b", "c"];

/// The value of a key: a number that only one write has, or 0 before the first.
pub(crate) fn value(registry: &Registry, key: &str) -> u64 {
    registry.kv_get(key).map_or(0, |entry| entry.flags)
}

#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Read(u64),
    Write(u64),
    /// Check-and-set; `done` is unknown without a response.
    Swap {
        old: u64,
        new: u64,
        done: Option<bool>,
    },
}

impl Model for Operation {
    type State = u64;
    type Op = Self;

    fn step(state: &u64, operation: &Self) -> Option<u64> {
        match *operation {
            Self::Read(value) => (value == *state).then_some(value),
            Self::Write(value) => Some(value),
            Self::Swap {
                old,
                done: Some(false),
                ..
            } => (old != *state).then_some(*state),
            Self::Swap { old, new, .. } => (old == *state).then_some(new),
        }
    }
}

#[derive(Default)]
pub(crate) struct History {
    clock: u64,
    /// The clock at the last recovery, after which a key may have any earlier value.
    pub(crate) recovered: u64,
    events: BTreeMap<&'static str, Vec<Event<Operation>>>,
}

impl History {
    /// A number that is higher than all before.
    pub(crate) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// The empty history that follows a recovery.
    pub(crate) fn after_recovery(&self) -> History {
        History {
            clock: self.clock,
            recovered: self.clock,
            events: BTreeMap::new(),
        }
    }

    pub(crate) fn record(
        &mut self,
        key: &'static str,
        sent: u64,
        op: Operation,
        is_answered: bool,
    ) {
        let event = Event {
            sent,
            answered: is_answered.then(|| self.tick()),
            op,
        };
        debug!(key, ?event);
        self.events.entry(key).or_default().push(event);
    }

    /// Returns the number of requests that got a response.
    pub(crate) fn check(&self) -> usize {
        for (key, events) in &self.events {
            let first = events.iter().find_map(|event| match event.op {
                Operation::Read(value) if value <= self.recovered => Some(value),
                _ => None,
            });
            assert!(
                is_linearizable::<Operation>(first.unwrap_or(0), events),
                "the history of key {key} is not linearizable"
            );
        }
        self.events
            .values()
            .flatten()
            .filter(|event| event.answered.is_some())
            .count()
    }
}
