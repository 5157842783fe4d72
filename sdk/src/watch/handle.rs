//! The handles of a watched service: [`Watch`] for applications, [`WatchHandle`] for the client.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::service_state::{Origin, ServiceState, WithheldUpdate};
use crate::balance::{Balancer, BalancerSettings};
use crate::error::Error;
use crate::load::{ProbeBudget, Prober, ProberSettings};
use crate::net::Tasks;
use crate::snapshot::Snapshot;

/// Ends the tasks of a watch when it is dropped.
pub(crate) struct WatchHandle {
    pub(crate) shared: Arc<ServiceState>,
    // Cancelled when the client is shut down.
    pub(crate) ended: CancellationToken,
    pub(crate) _end: Option<DropGuard>,
    // None in a catalog that the program fills: it has no registry to wait for, and its endpoints
    // are not probed.
    pub(crate) probing: Option<Probing>,
}

/// The state that the load probers of a client share.
#[derive(Clone)]
pub(crate) struct Probing {
    pub(crate) tasks: Tasks,
    pub(crate) budget: Arc<ProbeBudget>,
}

impl WatchHandle {
    /// Returns the balancer with these settings, and starts a load prober if its policy needs one.
    pub(crate) fn balancer(&self, settings: BalancerSettings) -> Balancer {
        let balancer = self.shared.balancer(settings);
        let Some(Probing { tasks, budget }) = &self.probing else {
            return balancer;
        };

        // Weak, because the state owns the balancer.
        let source: Weak<ServiceState> = Arc::downgrade(&self.shared);
        balancer.set_source(source);

        let settings = ProberSettings::default();
        if let Some(prober) = Prober::new(balancer.clone(), settings, Arc::clone(budget)) {
            tasks.spawn_until(&self.ended, prober.run());
        }
        balancer
    }
}

/// Watches one service. Clones share the watch; it ends when the last one is dropped.
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut users = client.watch("users")?;
/// while let Ok(snapshot) = users.changed().await {
///     for member in snapshot.members().iter() {
///         println!("{} is {:?}", member.endpoint().authority(), member.endpoint().health());
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Watch {
    handle: Arc<WatchHandle>,
    receiver: watch::Receiver<Arc<Snapshot>>,
}

impl Watch {
    pub(crate) fn new(handle: Arc<WatchHandle>) -> Self {
        Self {
            receiver: handle.shared.snapshot.subscribe(),
            handle,
        }
    }

    /// Returns whether the service is in a datacenter whose link is down.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.handle.shared.is_cut_off()
    }

    /// Returns the latest snapshot. It is empty with index 0 before anything is known.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.receiver.borrow())
    }

    /// Waits for a snapshot that this handle has not returned yet, and returns the latest.
    /// Snapshots in between are skipped; [`crate::watch::Change::between`] compares two.
    ///
    /// # Errors
    /// [`Error::Closed`] when the client was shut down.
    pub async fn changed(&mut self) -> Result<Arc<Snapshot>, Error> {
        let changed = self.receiver.changed();
        match self.handle.ended.run_until_cancelled(changed).await {
            Some(Ok(())) => Ok(Arc::clone(&self.receiver.borrow_and_update())),
            Some(Err(_)) | None => Err(Error::Closed),
        }
    }

    /// Waits until at least `min` endpoints may be called, and returns that snapshot.
    ///
    /// # Errors
    /// [`Error::NotReady`] when there are too few in time. The watch continues.
    pub async fn ready(&mut self, min: usize, timeout: Duration) -> Result<Arc<Snapshot>, Error> {
        let waiting = async {
            // Generation 0 is the empty snapshot with which a watch starts, not a response.
            let ready = self.receiver.wait_for(|snapshot| {
                snapshot.eligible_len() as usize >= min && snapshot.generation() > 0
            });
            ready.await.map(|snapshot| Arc::clone(&snapshot))
        };
        let waiting = self.handle.ended.run_until_cancelled(waiting);

        match tokio::time::timeout(timeout, waiting).await {
            Ok(Some(Ok(snapshot))) => Ok(snapshot),
            Ok(Some(Err(_)) | None) => Err(Error::Closed),
            Err(_elapsed) => {
                let snapshot = self.snapshot();
                Err(Error::NotReady {
                    service: snapshot.service().to_string(),
                    known: snapshot.eligible_len() as usize,
                    wanted: min,
                    after: timeout,
                })
            }
        }
    }

    /// Returns the time since the registry last confirmed the snapshot; none while nothing is
    /// known. A snapshot from the cache file has the age of the file, one from DNS that of the
    /// DNS response, and static endpoints have none.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.handle.shared.view().age
    }

    /// Returns where the snapshot came from.
    #[must_use]
    pub fn origin(&self) -> Origin {
        self.handle.shared.origin()
    }

    /// Returns the update that is withheld, if there is one: it removes nearly all endpoints while
    /// some of them still accept connections. [`Self::error`] describes it. It is withheld for
    /// at most [`super::MassRemovalSettings::hold`].
    #[must_use]
    pub fn held(&self) -> Option<WithheldUpdate> {
        self.handle.shared.view().held
    }

    /// Returns the error of the last query, if it failed; the snapshot stays then. Otherwise returns
    /// [`Error::Hidden`] while access control hides instances.
    #[must_use]
    pub fn error(&self) -> Option<Arc<Error>> {
        self.handle.shared.view().error
    }

    /// Returns the balancer of this service with a policy or complete settings; the same one for
    /// equal settings. It keeps the watch running.
    #[must_use]
    pub fn balancer(&self, settings: impl Into<BalancerSettings>) -> Balancer {
        self.handle
            .balancer(settings.into())
            .keeping(self.handle.clone())
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let snapshot = self.receiver.borrow();
        f.debug_struct("Watch")
            .field("service", snapshot.service())
            .field("index", &snapshot.index())
            .field("known", &snapshot.members().len())
            .finish_non_exhaustive()
    }
}
