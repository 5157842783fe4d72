//! Follows which instance of a service owns each key: a [`Watch`] that yields [`Owners`].

use std::sync::Arc;

use parking_lot::Mutex;

use super::handle::Watch;
use crate::balance::Owners;
use crate::error::Error;

/// Follows which instance of a service owns each key. [`Watch::ownership`] returns it.
///
#[doc = page!("docs/shards.md")]
#[derive(Debug, Clone)]
pub struct Ownership {
    watch: Watch,
    /// The owners of the last snapshot that a clone has asked about.
    latest: Arc<Mutex<Owners>>,
    /// What [`Self::changed`] returned last.
    returned: Option<Owners>,
}

impl Watch {
    /// Follows which instance of this service owns each key, for instances that divide work among
    /// them. It keeps the watch running.
    #[must_use]
    pub fn ownership(&self) -> Ownership {
        Ownership {
            watch: self.clone(),
            latest: Arc::new(Mutex::new(Owners::new(self.snapshot()))),
            returned: None,
        }
    }
}

impl Ownership {
    /// Returns the present owners. No key has one before the instances are known.
    #[must_use]
    pub fn current(&self) -> Owners {
        let mut latest = self.latest.lock();
        let snapshot = self.watch.snapshot();
        if !Arc::ptr_eq(latest.snapshot(), &snapshot) {
            *latest = Owners::new(snapshot);
        }
        latest.clone()
    }

    /// Waits for owners that differ from those that this method returned last. The first call
    /// returns as soon as the instances are known, from the registry or from the cache file.
    ///
    /// Owners differ when an instance joins, leaves, restarts or changes its weight, not when its
    /// tags or metadata do. States in between are skipped. Cancelling the wait loses no change.
    ///
    /// # Errors
    /// [`Error::Closed`] when the client was shut down.
    pub async fn changed(&mut self) -> Result<Owners, Error> {
        loop {
            let owners = self.current();
            let is_news = match &self.returned {
                Some(returned) => !owners.agrees_with(returned),
                // Generation 0 is the empty snapshot with which a watch starts.
                None => owners.snapshot().generation() > 0,
            };

            if is_news {
                self.returned = Some(owners.clone());
                return Ok(owners);
            }
            self.watch.changed().await?;
        }
    }
}
