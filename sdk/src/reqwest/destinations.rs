//! The destinations of the services that a middleware has called. Finding the balancer, the rules and
//! the counters of a name costs as much as the rest of a call.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::call::{Destination, PlaintextCall};
use crate::directory::Directory;
use crate::error::Error;
use crate::retry::RetryBudget;

pub(super) struct Destinations {
    pub(super) directory: Directory,
    budget: Arc<RetryBudget>,
    known: RwLock<Known>,
}

#[derive(Default)]
struct Known {
    /// The [generation](Directory::generation) of the directory before any of them was found.
    generation: u64,
    by_name: HashMap<Box<str>, Arc<Destination>>,
}

impl Destinations {
    pub(super) fn new(directory: Directory, budget: Arc<RetryBudget>) -> Self {
        Self {
            directory,
            budget,
            known: RwLock::default(),
        }
    }

    /// Returns the destination of a service.
    ///
    /// # Errors
    /// As [`Directory::balancer`].
    pub(super) fn of(&self, service: &str) -> Result<Arc<Destination>, Error> {
        let known = self.known.read();
        if known.generation == self.directory.generation()
            && let Some(destination) = known.by_name.get(service)
        {
            return Ok(Arc::clone(destination));
        }
        drop(known);
        self.find(service)
    }

    fn find(&self, service: &str) -> Result<Arc<Destination>, Error> {
        // The balancer of a forgotten service gets no updates, and its rules hold on to watches.
        let mut known = self.known.write();
        let generation = self.directory.generation();
        if known.generation != generation {
            known.generation = generation;
            known.by_name.clear();
        }

        let balancer = self.directory.balancer(service)?;
        let has_endpoints = !balancer.snapshot().members().is_empty();
        let budget = Arc::clone(&self.budget);
        let destination = Destination::of_adapter(PlaintextCall::Reqwest, balancer, budget);
        let destination = Arc::new(destination);

        // Unknown names from URLs must not fill the map.
        if has_endpoints {
            known
                .by_name
                .insert(service.into(), Arc::clone(&destination));
        }
        Ok(destination)
    }
}
