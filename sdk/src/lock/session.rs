//! A session of the registry that one task renews, and whose end is reported to its holders.
//!
//! The task also watches with a blocking query whether the session still exists, and ends it when
//! the last handle is dropped. `session_lease` decides how long the session can be trusted. Used by
//! locks and semaphores, and by applications that lock keys themselves.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::query::escape;
use callboard_proto::api::session::{
    LockDelay, ServiceCheck, Session as SessionShown, SessionRequest, TTL_MAX, TTL_MIN,
};
use callboard_proto::duration::GoDuration;
use callboard_proto::session::SessionBehavior;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use super::read_failures::ReadFailures;
use super::session_lease::{Renewal, SessionLease};
use crate::error::{Error, chain};
use crate::registry::{Api, HeldPresence, KvPut, KvRemove, RegistryHandle};
use crate::retry::Backoff;
use crate::watch::{BlockingQuery, QueryLoop, Update, leader_only};

/// How often the task tries to end the session in the registry.
const END_ATTEMPTS: usize = 2;
/// The pause after a failure to report a presence. It is short, because the registry ends a session
/// 400 ms after the end of its presence.
const PRESENCE_RETRY: Backoff = Backoff {
    base: Duration::from_millis(50),
    max: Duration::from_secs(2),
};

/// Settings of a [`Session`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SessionSettings {
    /// The name, for operators.
    pub name: String,
    /// How long the session lives without a renewal: 10 s to 24 h, 15 s by default. It is renewed
    /// at a third of that.
    pub ttl: Duration,
    /// How long its keys cannot be locked after the session was lost: at most 60 s, 15 s by
    /// default. It gives the holder time to finish. A released key can be locked immediately.
    pub lock_delay: Duration,
    /// What happens to its keys when the session ends. By default they are released and stay.
    pub behavior: SessionBehavior,
    /// Checks of the server's own node on which the session depends. None by default, so that only
    /// the TTL counts.
    pub node_checks: Vec<String>,
    /// Checks of instances on that node on which the session depends, such as `service:web-1`.
    pub service_checks: Vec<String>,
}

impl Default for SessionSettings {
    fn default() -> Self {
        Self {
            name: String::new(),
            ttl: Duration::from_secs(15),
            lock_delay: Duration::from_secs(15),
            behavior: SessionBehavior::Release,
            node_checks: Vec::new(),
            service_checks: Vec::new(),
        }
    }
}

impl SessionSettings {
    /// Sets [`name`](field@Self::name).
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets [`ttl`](field@Self::ttl).
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets [`lock_delay`](field@Self::lock_delay).
    #[must_use]
    pub fn lock_delay(mut self, lock_delay: Duration) -> Self {
        self.lock_delay = lock_delay;
        self
    }

    /// Sets [`behavior`](field@Self::behavior).
    #[must_use]
    pub fn behavior(mut self, behavior: SessionBehavior) -> Self {
        self.behavior = behavior;
        self
    }

    /// Sets [`node_checks`](field@Self::node_checks).
    #[must_use]
    pub fn node_checks(mut self, node_checks: Vec<String>) -> Self {
        self.node_checks = node_checks;
        self
    }

    /// Sets [`service_checks`](field@Self::service_checks).
    #[must_use]
    pub fn service_checks(mut self, service_checks: Vec<String>) -> Self {
        self.service_checks = service_checks;
        self
    }

    /// Validates the settings, and builds the request that creates the session.
    fn request(&self) -> Result<SessionRequest, Error> {
        if !(TTL_MIN..=TTL_MAX).contains(&self.ttl) {
            return Err(Error::Config {
                setting: "session.ttl",
                reason: "must be 10 s to 24 h".into(),
            });
        }

        let behavior = match self.behavior {
            SessionBehavior::Release => "release",
            SessionBehavior::Delete => "delete",
        };
        let service_checks = self.service_checks.iter().map(|id| ServiceCheck {
            id: id.clone(),
            ..ServiceCheck::default()
        });

        Ok(SessionRequest {
            name: self.name.clone(),
            ttl: GoDuration::from(self.ttl).to_string(),
            lock_delay: Some(LockDelay(self.lock_delay)),
            behavior: behavior.into(),
            // An empty list is sent too: without one, the session would depend on `serfHealth`.
            node_checks: Some(self.node_checks.clone()),
            service_checks: Some(service_checks.collect()),
            ..SessionRequest::default()
        })
    }
}

/// How a session, or what it held, was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// The registry ended the session, or no longer knows it.
    Ended,
    /// The session was not renewed in time. The registry ends it after its TTL.
    Expired,
    /// The session exists, but no longer holds the key: another client deleted or unlocked it.
    Taken,
    /// The key could not be read so often in a row that the holder's limit was reached. The session
    /// continues until the guard is dropped, so that no other client acquires the lock while
    /// the holder stops.
    Unwatched,
    /// This process ended the session.
    Closed,
}

/// A key that is released before the session ends, so that others need not wait for the lock delay.
#[derive(Debug, Clone)]
pub(super) enum HeldKey {
    /// The key of a lock, which stays with this value.
    Lock {
        key: String,
        value: Bytes,
        flags: u64,
    },
    /// The key of a semaphore's contender, which no other session needs. It is deleted.
    Contender(String),
}

struct Shared {
    id: String,
    lease: Mutex<SessionLease>,
    lost: watch::Sender<Option<Lost>>,
    release_at_end: Mutex<Option<HeldKey>>,
}

/// A session that is renewed automatically. Clones are the same session; it ends in the background
/// when the last one is dropped.
#[derive(Clone)]
pub struct Session {
    shared: Arc<Shared>,
    registry: RegistryHandle,
    end: CancellationToken,
    // Cancelled when the task has finished.
    done: CancellationToken,
    _end: Arc<DropGuard>,
}

impl Session {
    /// Creates a session in the registry, and starts the task that renews it. The task destroys the
    /// session when the last clone of the result is dropped.
    pub(crate) async fn create(
        registry: RegistryHandle,
        settings: &SessionSettings,
    ) -> Result<Self, Error> {
        let request = settings.request()?;
        // While `permit` is held, the session counts against the client's limit on blocking
        // queries. Cancelling `end`, as a shutdown of the client does, ends the session.
        let (permit, end) = registry.follow()?;

        // The lease is how long this process trusts the session. It counts from before the request,
        // so that it ends before the server's TTL does.
        let sent = Instant::now();
        let id = registry.api().session_create(&request).await?;
        debug!(
            session = id,
            ttl_ms = settings.ttl.as_millis() as u64,
            "session created"
        );

        let shared = Arc::new(Shared {
            id,
            lease: Mutex::new(SessionLease::new(settings.ttl, sent)),
            lost: watch::Sender::new(None),
            release_at_end: Mutex::new(None),
        });
        let task = SessionTask {
            registry: registry.clone(),
            shared: shared.clone(),
            presence: registry.session_presence(),
        };

        // A presence is an open request by which the registry notices the death of this process.
        // Keep reporting it until the session's task has finished its cleanup (`done`), which is
        // later than `end`.
        let done = CancellationToken::new();
        let done_guard = done.clone().drop_guard();
        if let Some(presence) = &task.presence {
            let follow = follow_presence(presence.clone(), shared.clone());
            presence.tasks.spawn_until(&done, follow);
        }

        // Renewals run on the application's runtime: an application that is stuck must lose its
        // locks.
        let task_end = end.clone();
        registry.tasks().on_current_runtime().spawn(async move {
            task.run(task_end).await;
            drop((permit, done_guard));
        });

        Ok(Self {
            shared,
            registry,
            end: end.clone(),
            done,
            _end: Arc::new(end.drop_guard()),
        })
    }

    /// Returns the ID.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.shared.id
    }

    /// Returns whether the session can be trusted, by the current time. Correct even right after
    /// the process was suspended.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Returns how long the session can be trusted if the registry stops responding; zero once it
    /// is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let lost = self.shared.lost.borrow();
        if lost.is_some() {
            return Duration::ZERO;
        }
        let deadline = self.shared.deadline();
        deadline.saturating_duration_since(Instant::now())
    }

    /// Waits until the session can no longer be trusted, and returns the reason.
    pub async fn lost(&self) -> Lost {
        self.shared.lost().await
    }

    /// Reports the session as lost when `query` shows that it no longer holds the key, or fails too
    /// often. Stops when the returned guard is dropped, or when the session is lost or ended.
    pub(super) fn monitor<T: Send + 'static>(
        &self,
        key: String,
        query: QueryLoop<T>,
        failures: ReadFailures,
        is_held: impl Fn(Option<T>) -> bool + Send + Sync + 'static,
    ) -> DropGuard {
        let stopped = CancellationToken::new();
        let stop = stopped.clone();
        let session = self.clone();

        self.registry.tasks().spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                _ = session.lost() => {}
                lost = until_taken(query, failures, is_held) => {
                    warn!(key, reason = ?lost, "lock or semaphore slot lost");
                    session.shared.report(lost);
                }
            }
        });
        stopped.drop_guard()
    }

    /// Sets the key that is released when the session ends.
    pub(super) fn release_at_end(&self, key: Option<HeldKey>) {
        *self.shared.release_at_end.lock() = key;
    }

    /// Ends the session, which unlocks its keys. Returns when the registry has confirmed it or
    /// cannot be reached; then the session ends by its TTL.
    pub async fn end(self) {
        self.end.cancel();
        self.done.cancelled().await;
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.shared.id)
            .field("remaining", &self.remaining())
            .finish()
    }
}

impl Shared {
    fn deadline(&self) -> Instant {
        self.lease.lock().deadline()
    }

    /// Splits the timeout across servers, so that one that hangs leaves time for the others.
    fn renewal_timeout(&self, api: &Api) -> Duration {
        self.lease.lock().timeout()
            / u32::try_from(api.transport.servers().len()).unwrap_or(u32::MAX)
    }

    /// Reports a loss. The first reason stays.
    fn report(&self, lost: Lost) {
        self.lost.send_if_modified(|reason| {
            let is_first = reason.is_none();
            reason.get_or_insert(lost);
            is_first
        });
    }

    /// Waits for a loss. Every waiter watches the deadline itself, so that an expiry is noticed
    /// even if the session's task does not run.
    async fn lost(&self) -> Lost {
        let mut changed = self.lost.subscribe();
        loop {
            if let Some(lost) = *changed.borrow_and_update() {
                return lost;
            }

            // The next round returns the reason, which may be an earlier one than this.
            let deadline = self.deadline();
            if Instant::now() >= deadline {
                self.report(Lost::Expired);
                continue;
            }

            // Returns with the reason, or at the deadline, which a renewal may have moved
            // meanwhile.
            let _ = tokio::time::timeout_at(deadline, changed.changed()).await;
        }
    }
}

/// Returns when a query shows that a key is no longer held, or fails too often.
async fn until_taken<T>(
    mut query: QueryLoop<T>,
    mut failures: ReadFailures,
    is_held: impl Fn(Option<T>) -> bool,
) -> Lost {
    loop {
        match query.next().await {
            Update::Changed(value) => {
                if !is_held(value) {
                    return Lost::Taken;
                }
                failures.reset();
            }
            Update::Unchanged => failures.reset(),
            // The session's TTL continues to run meanwhile.
            Update::Failed(_) => {
                if !failures.allow_another() {
                    return Lost::Unwatched;
                }
            }
        }
    }
}

/// Keeps a session tied to this process's current presence: an open request whose end tells the
/// registry that the process has died. Whenever the presence opens or ends, this sends a renewal
/// with its ID, or without one.
///
/// With a heartbeat thread, this works even while the application's runtime is busy. It does not
/// extend the local lease, so a holder whose runtime is stuck still loses its session.
async fn follow_presence(mut presence: HeldPresence, shared: Arc<Shared>) {
    let mut reported = None;
    let mut failures = 0;
    loop {
        // Wait until the ID changes. After a failure and its backoff, send again even without a
        // change: the failed renewal may have taken effect, so the registry's state is unknown.
        let due = presence.id.wait_for(|id| failures > 0 || *id != reported);
        let Ok(id) = due.await.map(|id| *id) else {
            return;
        };

        // Once the lease has expired, the holder has given up its locks. Stop, because a renewal
        // would keep its keys locked.
        let timeout = shared.renewal_timeout(&presence.api);
        if Instant::now() >= shared.deadline() {
            return;
        }

        match presence.api.session_renew(&shared.id, id, timeout).await {
            Ok(_) => {
                reported = id;
                failures = 0;
            }
            Err(error) => {
                debug!(
                    session = shared.id,
                    error = chain(&error),
                    "could not name the presence of a session; retrying"
                );
                failures += 1;
                tokio::time::sleep(PRESENCE_RETRY.delay(failures, fastrand::u32(..))).await;
            }
        }
    }
}

struct SessionTask {
    /// Held until the session is ended, so that a release does not look like the end of the
    /// process.
    presence: Option<HeldPresence>,
    registry: RegistryHandle,
    shared: Arc<Shared>,
}

impl SessionTask {
    /// Runs the life of a session. Its holders are the code in this process that relies on it, such
    /// as the owner of a lock's guard.
    ///
    /// 1. Renews the session until it is lost or `end` is cancelled. Other tasks report a loss
    ///    through `self.shared`, as when the key of a lock was taken or cannot be read.
    /// 2. Tells the holders the reason.
    /// 3. If the key merely cannot be read, keeps renewing until `end` or a real loss.
    /// 4. Destroys the session, unless the registry has already ended it.
    async fn run(self, end: CancellationToken) {
        let mut lost = tokio::select! {
            biased;
            () = end.cancelled() => Lost::Closed,
            lost = self.shared.lost() => lost,
            lost = self.renew() => lost,
            () = self.until_gone() => Lost::Ended,
        };

        // Tell the holders first, so that they stop relying on the session before it is destroyed.
        self.shared.report(lost);
        if lost == Lost::Closed {
            debug!(session = self.shared.id, "ending session");
        } else {
            warn!(session = self.shared.id, reason = ?lost, "session lost");
        }

        // `Unwatched` means that the lock's key could not be read, so it may still be locked. Keep
        // renewing until the holder drops its guard, so that no other client acquires the key
        // before the holder has stopped.
        if lost == Lost::Unwatched {
            lost = tokio::select! {
                biased;
                () = end.cancelled() => Lost::Closed,
                lost = self.renew() => lost,
                () = self.until_gone() => Lost::Ended,
            };
        }

        let key_to_release = self.shared.release_at_end.lock().take();
        match lost {
            // The registry has already ended the session.
            Lost::Ended => {}
            // This process ended it. A released key is free for other clients at once.
            Lost::Closed => self.destroy(key_to_release).await,
            // The holder may still be at work. A key that is still locked when its session ends
            // stays unavailable for the lock delay, which gives the holder time to finish.
            Lost::Expired | Lost::Taken | Lost::Unwatched => self.destroy(None).await,
        }
    }

    /// Renews the session periodically, and returns only when it is lost: the registry does not
    /// know it, or the lease has run out. The lease is the time for which this process trusts the
    /// session after a successful renewal.
    async fn renew(&self) -> Lost {
        loop {
            let (renew_at, deadline) = {
                let lease = self.shared.lease.lock();
                (lease.renew_at(), lease.deadline())
            };
            tokio::time::sleep_until(renew_at).await;

            // The lease counts from before the request, so that it ends before the server's TTL.
            let sent = Instant::now();
            if sent >= deadline {
                return Lost::Expired;
            }

            let api = self.registry.api();
            // The ID of the presence, an open request, lets the registry notice if this process
            // dies.
            let presence = self.presence.as_ref().and_then(|held| *held.id.borrow());
            let timeout = self.shared.renewal_timeout(api);
            let renewal = match api.session_renew(&self.shared.id, presence, timeout).await {
                Ok(Some(_)) => Renewal::Done,
                // The registry does not know the session.
                Ok(None) => return Lost::Ended,
                Err(error) => {
                    warn!(
                        session = self.shared.id,
                        error = chain(&error),
                        "could not renew session; retrying"
                    );
                    Renewal::Failed
                }
            };

            let mut lease = self.shared.lease.lock();
            // This schedules the next renewal or retry. The random number is for jitter.
            lease.record(renewal, sent, Instant::now(), fastrand::u32(..));
        }
    }

    /// Returns when the registry reports that the session does not exist.
    async fn until_gone(&self) {
        let path = format!("/v1/session/info/{}", escape(&self.shared.id));
        let query = BlockingQuery::new(leader_only(&self.registry));
        let mut query = QueryLoop::<SessionShown>::row(&self.registry, path, query);
        while !matches!(query.next().await, Update::Changed(None)) {}
    }

    /// Ends the session in the registry, after releasing the lock `held` if there is one. Best
    /// effort: if all attempts fail, the session expires by its TTL.
    async fn destroy(&self, held: Option<HeldKey>) {
        for _ in 0..END_ATTEMPTS {
            // If a session ends while it locks a key, other clients must wait for the lock delay.
            // So release the key first, and repeat that after a retryable error.
            if let Some(held) = &held
                && let Err(error) = self.release(held).await
            {
                debug!(
                    session = self.shared.id,
                    error = chain(&error),
                    "could not release lock"
                );
                if error.is_retryable() {
                    continue;
                }
            }

            match self.registry.api().session_destroy(&self.shared.id).await {
                Ok(()) => return,
                Err(error) => debug!(
                    session = self.shared.id,
                    error = chain(&error),
                    "could not end session"
                ),
            }
        }

        warn!(
            session = self.shared.id,
            "could not end session; it expires after its TTL"
        );
    }

    async fn release(&self, held: &HeldKey) -> Result<bool, Error> {
        let api = self.registry.api();
        match held {
            HeldKey::Lock { key, value, flags } => {
                let release = KvPut {
                    flags: *flags,
                    release: Some(self.shared.id.clone()),
                    ..KvPut::default()
                };
                api.kv_put(key, value.clone(), &release).await
            }
            HeldKey::Contender(key) => api.kv_delete(key, KvRemove::One).await,
        }
    }
}
