//! The guard of a registration by the blocking client.

use std::ops::Deref;
use std::sync::Arc;

use super::runtime::Runtime;
use crate::error::Error;
use crate::registration::{Drain, Drained, RegistrationState};

/// Keeps an instance registered. It also has the methods of [`crate::Registered`] that do not wait.
///
/// ```no_run
/// # fn example(client: &callboard::blocking::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let me = client.register(callboard::Service::new("db").port(5432))?;
/// me.set_tags(["primary"])?;
/// let drained = me.drain(callboard::Drain::default());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard deregisters the instance"]
pub struct Registered {
    pub(super) inner: crate::Registered,
    pub(super) runtime: Arc<Runtime>,
}

impl Registered {
    /// Waits until the state of the registration satisfies `wanted`, and returns it.
    pub fn wait_for(&self, wanted: impl FnMut(&RegistrationState) -> bool) -> RegistrationState {
        self.runtime.block_on(self.inner.wait_for(wanted))
    }

    /// Waits, without a time limit, until the control node has accepted the tags, metadata and
    /// weights set so far.
    ///
    /// # Errors
    /// As [`crate::Registered::synced`].
    pub fn synced(&self) -> Result<(), Error> {
        self.runtime.block_on(self.inner.synced())
    }

    /// Deregisters without losing a call: see [`crate::Registered::drain`].
    pub fn drain(self, drain: Drain) -> Drained {
        self.runtime.block_on(self.inner.drain(drain))
    }

    /// Waits for SIGTERM or Ctrl-C, and drains.
    pub fn run_until_drained(self, drain: Drain) -> Drained {
        self.runtime
            .block_on(async { crate::signal::shutdown().await });
        self.drain(drain)
    }
}

impl Deref for Registered {
    type Target = crate::Registered;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}
