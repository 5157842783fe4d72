//! The state that every user of the registry shares: the API, the limit on concurrent blocking
//! queries, and the shutdown.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::api::Api;
use super::presence::HeldPresence;
use crate::error::Error;
use crate::net::Tasks;
use crate::retry::Backoff;

/// Settings of the watches and sessions that follow the registry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RegistrySettings {
    /// How long a server may wait before it responds to a blocking query.
    pub(crate) wait: Duration,
    /// Whether any server may respond instead of the leader.
    pub(crate) stale_reads: bool,
    /// The wait between attempts after failures.
    pub(crate) backoff: Backoff,
    /// Maximum number of keys, entries and sessions followed at the same time.
    pub(crate) follow_max: usize,
}

/// The registry, as one client uses it. Clones share the limit and the shutdown.
#[derive(Clone)]
pub(crate) struct RegistryHandle {
    shared: Arc<Shared>,
    // Keeps the watches of the client running while one of its locks or sessions is in use.
    client: Option<Arc<dyn Owner>>,
}

/// The client that a handle belongs to.
pub(crate) trait Owner: Send + Sync {
    /// Returns a share of its presence for a session; none if its sessions depend on their TTL
    /// alone.
    fn session_presence(&self) -> Option<HeldPresence>;
}

struct Shared {
    api: Arc<Api>,
    settings: RegistrySettings,
    follow_permits: Arc<Semaphore>,
    tasks: Tasks,
    shutdown: CancellationToken,
}

impl RegistryHandle {
    pub(crate) fn new(api: Arc<Api>, settings: RegistrySettings, tasks: Tasks) -> Self {
        let follow_permits = Arc::new(Semaphore::new(settings.follow_max));
        let shutdown = CancellationToken::new();
        Self {
            shared: Arc::new(Shared {
                api,
                settings,
                follow_permits,
                tasks,
                shutdown,
            }),
            client: None,
        }
    }

    /// Returns a handle that keeps `client` alive as well.
    pub(crate) fn with_client(&self, client: Arc<dyn Owner>) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            client: Some(client),
        }
    }

    /// See [`Owner::session_presence`].
    pub(crate) fn session_presence(&self) -> Option<HeldPresence> {
        self.client.as_ref()?.session_presence()
    }

    pub(crate) fn api(&self) -> &Arc<Api> {
        &self.shared.api
    }

    pub(crate) fn settings(&self) -> RegistrySettings {
        self.shared.settings
    }

    /// Returns the wait after this many failures in a row.
    pub(crate) fn backoff(&self, failures: u32) -> Duration {
        self.shared
            .settings
            .backoff
            .delay(failures, fastrand::u32(..))
    }

    /// Returns the tasks that a shutdown waits for.
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// Returns the token that a shutdown cancels.
    pub(crate) fn shutdown(&self) -> &CancellationToken {
        &self.shared.shutdown
    }

    /// Reserves a place among the blocking queries. Returns it with the token that ends the query.
    ///
    /// # Errors
    /// [`Error::Closed`] after a shutdown, [`Error::Bound`] when the limit is reached.
    pub(crate) fn follow(&self) -> Result<(OwnedSemaphorePermit, CancellationToken), Error> {
        self.ensure_open()?;

        let permit = Arc::clone(&self.shared.follow_permits)
            .try_acquire_owned()
            .map_err(|_no_permits| Error::Bound {
                what: "keys, entries and sessions followed at the same time",
                max: self.shared.settings.follow_max,
            })?;
        Ok((permit, self.shared.shutdown.child_token()))
    }

    /// Checks that the client was not shut down.
    ///
    /// # Errors
    /// [`Error::Closed`] when it was.
    pub(crate) fn ensure_open(&self) -> Result<(), Error> {
        if self.shared.shutdown.is_cancelled() {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }
}

impl std::fmt::Debug for RegistryHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegistryHandle")
            .field("servers", &self.api().transport.servers())
            .finish_non_exhaustive()
    }
}
