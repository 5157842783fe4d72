//! Watches of services and keys for the blocking client.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::runtime::Runtime;
use crate::balance::{Balancer, BalancerSettings, Owners};
use crate::error::Error;
use crate::snapshot::Snapshot;
use crate::watch::{Value, Values};

/// Watches one service. It also has the methods of [`crate::watch::Watch`] that do not wait.
///
/// ```no_run
/// # fn example(client: &callboard::blocking::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut users = client.watch("users")?;
/// while let Ok(snapshot) = users.changed() {
///     println!("{} instances", snapshot.members().len());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Watch {
    pub(super) inner: crate::watch::Watch,
    pub(super) runtime: Arc<Runtime>,
}

impl Watch {
    /// Waits for a version that this handle has not returned yet, and returns the latest.
    ///
    /// # Errors
    /// As [`crate::watch::Watch::changed`].
    pub fn changed(&mut self) -> Result<Arc<Snapshot>, Error> {
        self.runtime.block_on(self.inner.changed())
    }

    /// Waits as [`Self::changed`] does; none after the timeout.
    ///
    /// # Errors
    /// As [`crate::watch::Watch::changed`].
    pub fn changed_within(&mut self, timeout: Duration) -> Result<Option<Arc<Snapshot>>, Error> {
        self.runtime
            .block_within(timeout, self.inner.changed())
            .transpose()
    }

    /// Waits until at least `min` endpoints may be called, and returns that snapshot.
    ///
    /// # Errors
    /// As [`crate::watch::Watch::ready`].
    pub fn ready(&mut self, min: usize, timeout: Duration) -> Result<Arc<Snapshot>, Error> {
        self.runtime.block_on(self.inner.ready(min, timeout))
    }

    /// Returns a balancer of this service, which keeps the watch running.
    #[must_use]
    pub fn balancer(&self, settings: impl Into<BalancerSettings>) -> Balancer {
        self.runtime
            .enter(|_| self.inner.balancer(settings))
            .keeping(Arc::new(self.clone()))
    }

    /// Follows which instance of this service owns each key. It keeps the watch running.
    #[must_use]
    pub fn ownership(&self) -> Ownership {
        Ownership {
            inner: self.inner.ownership(),
            runtime: Arc::clone(&self.runtime),
        }
    }
}

impl Deref for Watch {
    type Target = crate::watch::Watch;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

/// Follows which instance of a service owns each key, as [`crate::watch::Ownership`] does.
#[derive(Debug, Clone)]
pub struct Ownership {
    inner: crate::watch::Ownership,
    runtime: Arc<Runtime>,
}

impl Ownership {
    /// Returns the present owners. No key has one before the instances are known.
    #[must_use]
    pub fn current(&self) -> Owners {
        self.inner.current()
    }

    /// Waits for owners that differ from those that this method returned last.
    ///
    /// # Errors
    /// As [`crate::watch::Ownership::changed`].
    pub fn changed(&mut self) -> Result<Owners, Error> {
        self.runtime.block_on(self.inner.changed())
    }

    /// Waits as [`Self::changed`] does; none after the timeout.
    ///
    /// # Errors
    /// As [`crate::watch::Ownership::changed`].
    pub fn changed_within(&mut self, timeout: Duration) -> Result<Option<Owners>, Error> {
        self.runtime
            .block_within(timeout, self.inner.changed())
            .transpose()
    }
}

/// A live value of the registry.
///
/// ```no_run
/// # fn example(client: &callboard::blocking::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut limit = client.kv().watch::<u32>("app/limit")?;
/// println!("{}", limit.ready(std::time::Duration::from_secs(10))?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct WatchedValue<S> {
    pub(super) inner: crate::watch::WatchedValue<S>,
    pub(super) runtime: Arc<Runtime>,
}

impl<S: Send + Sync + 'static> WatchedValue<S> {
    /// Returns the latest value.
    #[must_use]
    pub fn current(&self) -> Arc<S> {
        self.inner.current()
    }

    /// Waits for a version that this handle has not returned yet, and returns the latest.
    ///
    /// # Errors
    /// As [`crate::watch::WatchedValue::changed`].
    pub fn changed(&mut self) -> Result<Arc<S>, Error> {
        self.runtime.block_on(self.inner.changed())
    }

    /// Waits as [`Self::changed`] does; none after the timeout.
    ///
    /// # Errors
    /// As [`crate::watch::WatchedValue::changed`].
    pub fn changed_within(&mut self, timeout: Duration) -> Result<Option<Arc<S>>, Error> {
        self.runtime
            .block_within(timeout, self.inner.changed())
            .transpose()
    }

    /// Waits until the value satisfies `wanted`, and returns it.
    ///
    /// # Errors
    /// As [`crate::watch::WatchedValue::wait_for`].
    pub fn wait_for(&mut self, wanted: impl FnMut(&S) -> bool) -> Result<Arc<S>, Error> {
        self.runtime.block_on(self.inner.wait_for(wanted))
    }
}

impl<T: Send + Sync + 'static> WatchedValue<Value<T>> {
    /// Waits until the key has a good value, from the registry or the cache file, and returns it.
    ///
    /// # Errors
    /// [`Error::NoValue`] after the timeout, [`Error::Closed`] when the client was shut down.
    pub fn ready(&mut self, timeout: Duration) -> Result<Arc<T>, Error> {
        self.runtime.block_on(self.inner.ready(timeout))
    }
}

impl<T: Send + Sync + 'static> WatchedValue<Values<T>> {
    /// Waits until the keys are known, from the registry or the cache file, and returns them.
    ///
    /// # Errors
    /// [`Error::NoValue`] after the timeout, [`Error::Closed`] when the client was shut down.
    pub fn ready(&mut self, timeout: Duration) -> Result<Arc<Values<T>>, Error> {
        self.runtime.block_on(self.inner.ready(timeout))
    }
}

impl<S> Clone for WatchedValue<S> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            runtime: Arc::clone(&self.runtime),
        }
    }
}
