//! Expires sessions that are not renewed.
//!
//! The leader keeps the timers in memory: a renewal never reaches the log, and a new leader restarts every timer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::ttl_timers::TtlTimers;
use callboard_cluster::{Cluster, Error, SessionTimers};
use callboard_proto::api::query::Consistency;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_registry::{Command, Registry, SessionChange, Topic};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// A session expires after this many times its TTL, as with Consul. A renewal may be on its way, and clients configure
/// half of the time that they need.
const TTL_FACTOR: u32 = 2;
/// The maximum number of expiries in one log entry.
const EXPIRIES_MAX: usize = 512;

/// Limits on sessions.
#[derive(Debug, Clone, Copy)]
pub struct SessionSettings {
    /// The shortest TTL that a session may have.
    pub ttl_min: Duration,
}

/// The handle; clones share one set of timers.
#[derive(Clone)]
pub struct Sessions {
    shared: Arc<Shared>,
}

struct Shared {
    cluster: Cluster,
    settings: SessionSettings,
    timers: Mutex<TtlTimers<Text>>,
}

impl SessionTimers for Sessions {
    fn renew_session(&self, session: &str) -> bool {
        self.renew_local(session).is_some()
    }
}

impl Sessions {
    /// The sessions of a cluster; [`watch`] expires them.
    #[must_use]
    pub fn new(cluster: Cluster, settings: SessionSettings) -> Sessions {
        Sessions { shared: Arc::new(Shared { cluster, settings, timers: Mutex::default() }) }
    }

    /// The shortest TTL that a session may have.
    #[must_use]
    pub fn ttl_min(&self) -> Duration {
        self.shared.settings.ttl_min
    }

    /// Renews a session; `None` if it is unknown, has expired or is about to.
    ///
    /// # Errors
    /// If no leader can be reached, or it has lost its quorum.
    pub async fn renew(&self, id: &Text) -> Result<Option<Arc<SessionRow>>, Error> {
        let cluster = &self.shared.cluster;
        if !cluster.renew_session(self, id).await? {
            return Ok(None);
        }
        // The session may have been created through another node a moment ago.
        let view = cluster.query(Consistency::Leader).await?;
        Ok(view.registry.session(id).cloned())
    }

    /// Renews a session on the leader.
    #[must_use]
    pub fn renew_local(&self, id: &str) -> Option<Arc<SessionRow>> {
        let session = self.shared.cluster.registry().session(id)?.clone();
        let mut timers = self.shared.timers.lock();
        // The expiry is on its way to the log: the client must not believe that the session lives.
        if timers.has_fired(&session.id) {
            return None;
        }
        timers.renew(&session.id, Instant::now());
        drop(timers);
        Some(session)
    }

    /// Starts timers for new sessions and removes those of deleted ones.
    fn update_timers(&self, seen: &mut Arc<Registry>) {
        let now = self.shared.cluster.registry();
        let before = std::mem::replace(seen, now.clone());
        let mut timers = self.shared.timers.lock();
        for change in now.sessions_since(&before) {
            match change {
                SessionChange::Put(session) => start(&mut timers, session),
                SessionChange::Removed(session) => timers.remove(&session.id),
            }
        }
    }

    /// Restarts the timer of every session.
    fn start_all(&self, registry: &Registry) {
        #[cfg(feature = "bugs")]
        if callboard_consensus::bugs::Bug::EarlyExpiry.is_on() {
            return;
        }
        let mut timers = self.shared.timers.lock();
        registry.sessions().for_each(|session| start(&mut timers, session));
    }

    /// Deletes expired sessions.
    async fn delete_expired(&self, leads: bool) {
        let due = self.shared.timers.lock().due(Instant::now());
        let cluster = &self.shared.cluster;
        // Proposed together, so that many expiries share one log entry.
        let ends = due.chunks(EXPIRIES_MAX).map(|ids| async move {
            let commands: Vec<_> = ids.iter().map(|id| Command::SessionDestroy { id: id.clone() }).collect();
            (ids, if leads { cluster.propose_as_leader(&commands).await } else { Err(Error::NoLeader) })
        });
        for (ids, ended) in futures_util::future::join_all(ends).await {
            let Err(error) = ended else { continue };
            if leads {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "could not delete an expired session; its TTL starts again"
                );
            }
            let registry = cluster.registry();
            for session in ids.iter().filter_map(|id| registry.session(id)) {
                start(&mut self.shared.timers.lock(), session);
            }
        }
    }
}

fn start(timers: &mut TtlTimers<Text>, session: &SessionRow) {
    if let Some(ttl) = session.ttl() {
        timers.start(session.id.clone(), ttl * TTL_FACTOR, Instant::now());
    }
}

/// Expires sessions until `stop` is cancelled.
pub async fn watch(sessions: Sessions, stop: CancellationToken) {
    let cluster = sessions.shared.cluster.clone();
    let mut subscription = cluster.hub().subscribe(&[Topic::Sessions]);
    let mut seen = Arc::default();
    let mut leads = false;
    loop {
        sessions.update_timers(&mut seen);
        let next = sessions.shared.timers.lock().next();
        tokio::select! {
            () = stop.cancelled() => return,
            () = subscription.changed() => {}
            changed = cluster.leadership_change(leads) => {
                let Some(changed) = changed else { return };
                leads = changed;
                if leads {
                    sessions.start_all(&seen);
                }
            }
            () = sleep_until(next) => sessions.delete_expired(leads).await,
        }
    }
}

async fn sleep_until(next: Option<Instant>) {
    match next {
        Some(next) => tokio::time::sleep_until(next.into()).await,
        None => std::future::pending().await,
    }
}
