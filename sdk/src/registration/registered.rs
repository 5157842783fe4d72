//! The guard of a registration, and the order in which an instance leaves.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::definition::Figures;
use tokio_util::sync::CancellationToken;

use super::in_flight::InFlight;
use super::mark::Mark;
use super::own_instance::OwnInstance;
use super::own_row::OwnRow;
use super::state::{Phase, RegistrationState, SharedState};
use crate::balance::Owners;
use crate::error::Error;
use crate::registry::Api;

/// The longest time that a drain waits for the registry to confirm the critical status.
const CRITICAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// How an instance leaves.
#[derive(Debug, Clone, Copy)]
pub struct Drain {
    /// How long the instance serves on after it turned critical, so that callers notice: 2 s by
    /// default. Callers with a watch notice in milliseconds; those that poll or use DNS need
    /// longer.
    pub settle: Duration,
    /// How long requests in flight may take to finish, 30 s by default.
    pub grace: Duration,
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            settle: Duration::from_secs(2),
            grace: Duration::from_secs(30),
        }
    }
}

/// The result of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drained {
    /// Whether all requests in flight finished within the grace time.
    pub finished: bool,
    /// Whether the registry confirmed the deregistration. Otherwise the instance turns critical
    /// when its heartbeats are missing.
    pub deregistered: bool,
}

/// Keeps an instance registered. [`Self::drain`] leaves without losing a call. Dropping the guard
/// deregisters in the background, as far as the runtime still runs.
#[derive(Debug)]
#[must_use = "dropping the guard deregisters the instance"]
pub struct Registered {
    state: Arc<SharedState>,
    own_row: OwnRow,
    api: Arc<Api>,
    end: CancellationToken,
}

impl Registered {
    pub(super) fn new(
        state: Arc<SharedState>,
        own_row: OwnRow,
        api: Arc<Api>,
        end: CancellationToken,
    ) -> Self {
        Self {
            state,
            own_row,
            api,
            end,
        }
    }

    /// Returns the ID of the instance. It changes when another process on the node has the same
    /// one.
    #[must_use]
    pub fn id(&self) -> &str {
        self.state.instance()
    }

    /// Reports whether this instance owns a key. See [`crate::watch::Ownership`].
    ///
    /// A process with an ID from [`super::Service::id`] has the keys of the earlier process with
    /// that ID even before the registry has confirmed it, unless several nodes use the ID.
    #[must_use]
    pub fn owns(&self, owners: &Owners, key: impl AsRef<[u8]>) -> bool {
        let owner = owners.of(key);
        owner.is_some_and(|owner| self.own_row.is(owner, &self.state, owners.snapshot()))
    }

    /// Returns the value in its metadata that tells this registration from all others.
    pub(crate) fn mark(&self) -> &Mark {
        &self.own_row.mark
    }

    /// Returns the means to name the instance as the catalog does.
    pub(crate) fn own_instance(&self) -> OwnInstance {
        let OwnRow { service, mark, .. } = &self.own_row;
        OwnInstance::new(Arc::clone(&self.state), service.clone(), mark.clone())
    }

    /// Asks whether the callers of this draining instance have no other. It outlives the guard, and
    /// asks when it is first polled.
    pub(crate) fn is_last(&self) -> impl Future<Output = bool> + Send + use<> {
        let instance = self.own_instance();
        let api = Arc::clone(&self.api);
        async move { Box::pin(instance.is_last(&api)).await }
    }

    /// Returns the state of the registration.
    #[must_use]
    pub fn state(&self) -> RegistrationState {
        self.state.published.borrow().clone()
    }

    /// Waits until the state of the registration satisfies `wanted`, and returns it.
    pub async fn wait_for(
        &self,
        mut wanted: impl FnMut(&RegistrationState) -> bool,
    ) -> RegistrationState {
        let mut states = self.state.published.subscribe();
        match states.wait_for(|state| wanted(state)).await {
            Ok(state) => state.clone(),
            // The sender is in `state`, which this guard holds.
            Err(_) => self.state(),
        }
    }

    /// Returns a receiver of the registration's state that may outlive the guard.
    #[cfg(feature = "axum")]
    pub(crate) fn subscribe(&self) -> tokio::sync::watch::Receiver<RegistrationState> {
        self.state.published.subscribe()
    }

    /// Waits until the registry has confirmed or refused the registration.
    pub(crate) async fn confirmed(&self) -> Result<(), Error> {
        let state = self
            .wait_for(|state| state.phase != Phase::Registering)
            .await;

        match state.phase {
            Phase::Registered | Phase::Registering => Ok(()),
            Phase::Gone | Phase::Abandoned => Err(Error::Closed),
            Phase::Refused => {
                // The error can leave its `Arc` only when both copies of the state are gone.
                drop(state);
                let without_error = RegistrationState::new(Phase::Refused);
                let refused = self.state.published.send_replace(without_error);
                let error = refused.error.and_then(Arc::into_inner);
                Err(error.unwrap_or(Error::Closed))
            }
        }
    }

    /// Ends the reconciler, and returns its final phase.
    async fn stop(&self) -> Phase {
        self.end.cancel();
        let ended = self.wait_for(|state| matches!(state.phase, Phase::Gone | Phase::Abandoned));
        ended.await.phase
    }

    /// Sets the status of the instance; a changed status is sent immediately. The registry receives
    /// the worst of this status and the results of the checks in this process.
    pub fn set_status(&self, status: CheckStatus, output: impl Into<String>) {
        self.state.set_reported(status, output.into());
    }

    /// Has the drain say that it follows a crash, so that callers do not wait for a restart.
    pub(crate) fn note_crash(&self) {
        self.state.set_crashed();
    }

    /// Replaces the tags. Like changes of metadata and weights, this is sent in the background
    /// until the registry has it; the status, the checks and maintenance mode stay as they are.
    ///
    /// ```no_run
    /// # async fn example(me: callboard::Registered) -> Result<(), callboard::Error> {
    /// me.set_tags(["primary"])?;
    /// me.set_weight(10)?;
    /// me.synced().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Config`] for a value that the registry does not accept. Nothing is changed then.
    pub fn set_tags(&self, tags: impl IntoIterator<Item = impl Into<String>>) -> Result<(), Error> {
        let tags = tags.into_iter().map(Into::into).collect();
        self.state
            .attributes
            .change("tags", |attributes| attributes.tags = tags)
    }

    /// Adds or replaces a metadata pair.
    ///
    /// # Errors
    /// As [`Self::set_tags`].
    pub fn set_meta(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), Error> {
        self.state.attributes.change("meta", |attributes| {
            attributes.meta.insert(key.into(), value.into());
        })
    }

    /// Removes a metadata pair.
    ///
    /// # Errors
    /// As [`Self::set_tags`].
    pub fn remove_meta(&self, key: &str) -> Result<(), Error> {
        self.state
            .attributes
            .change("meta", |attributes| drop(attributes.meta.remove(key)))
    }

    /// Sets the weight while the instance is passing, 1 to 65535.
    ///
    /// # Errors
    /// As [`Self::set_tags`].
    pub fn set_weight(&self, weight: u16) -> Result<(), Error> {
        self.state.attributes.change("weight", |new| {
            new.weights.get_or_insert_default().passing = weight.into();
        })
    }

    /// Sets the weight while the instance is in status warning, 0 to 65535.
    ///
    /// # Errors
    /// As [`Self::set_tags`].
    pub fn set_warning_weight(&self, weight: u16) -> Result<(), Error> {
        self.state.attributes.change("weight", |new| {
            new.weights.get_or_insert_default().warning = weight.into();
        })
    }

    /// Waits, without a time limit, until the control node has accepted the tags, metadata and
    /// weights set so far.
    ///
    /// # Errors
    /// [`Error::Closed`] when the client was shut down.
    pub async fn synced(&self) -> Result<(), Error> {
        self.end
            .run_until_cancelled(self.state.attributes.confirmed())
            .await
            .ok_or(Error::Closed)
    }

    /// Sets metrics that are sent with the next heartbeats, instead of those that
    /// [`Self::in_flight`] measures. Omitted metrics are taken from there, and the memory from
    /// the system.
    pub fn report(&self, figures: Figures) {
        self.state.set_figures(figures);
    }

    /// Returns how long the application's runtime took to run a new task, measured about once a
    /// second; none before the first measurement, and when heartbeats do not have their own
    /// thread.
    #[must_use]
    pub fn lag(&self) -> Option<Duration> {
        self.state.lag()
    }

    /// Returns the counter of requests in flight, for which a drain waits.
    #[must_use]
    pub fn in_flight(&self) -> InFlight {
        self.state.in_flight.clone()
    }

    /// Deregisters without losing a call: makes the instance critical, gives callers time to
    /// notice, waits for the requests in flight, and deregisters.
    pub async fn drain(self, drain: Drain) -> Drained {
        let in_flight = self.in_flight();
        self.drain_with(drain, in_flight.idle()).await
    }

    /// Ends the heartbeats without deregistering, for a process that continues in place of this
    /// one: it registers the same instance, with the same address and port, after this returns
    /// and before the TTL expires.
    pub async fn hand_over(self) {
        // The flag comes first, or the reconciler could deregister before it sees it.
        self.state.set_handed_over();
        self.stop().await;
    }

    /// Waits for `shutdown`, such as [`crate::signal::shutdown`], and leaves as [`Self::drain`]
    /// does.
    pub async fn run_until_drained(
        self,
        shutdown: impl Future<Output = ()>,
        drain: Drain,
    ) -> Drained {
        shutdown.await;
        self.drain(drain).await
    }

    /// Leaves as [`Self::drain`] does, but waits for `finished` instead of the requests in flight.
    /// `finished` is first polled when callers have had time to notice, so it may stop
    /// accepting connections.
    pub async fn drain_with(self, drain: Drain, finished: impl Future<Output = ()>) -> Drained {
        // First the callers have to stop: the instance turns critical, and serves on. Their time to
        // notice starts when the registry has that status.
        self.state.set_draining();
        let callers_noticed = async {
            if self.state().phase == Phase::Registered {
                self.state.drain_confirmed.cancelled().await;
            }
            tokio::time::sleep(drain.settle).await;
        };
        // An unreachable registry must not keep the process from ending.
        let notice_timeout = drain.settle + drain.grace.min(CRITICAL_WAIT_MAX);
        let _ = tokio::time::timeout(notice_timeout, callers_noticed).await;

        // Only now is `finished` polled, because it may close the listener.
        let finished = tokio::time::timeout(drain.grace, finished).await.is_ok();

        // The reconciler deregisters when it ends.
        let phase = self.stop().await;
        Drained {
            finished,
            deregistered: phase == Phase::Gone,
        }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.end.cancel();
    }
}
