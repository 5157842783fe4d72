//! Expires sessions that are not renewed.
//!
//! The leader keeps the timers in memory: a renewal never reaches the log, and a new leader
//! restarts every timer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::ttl_timers::{TtlTimers, sleep_until};
use callboard_cluster::{Cluster, Error, LeaderTerm, SessionHolder, SessionTimers};
use callboard_proto::api::query::Consistency;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_registry::{Command, Registry, SessionChange, Topic};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::health::check::Checks;
use crate::health::presence::{Dependent, Presences};

/// A session expires after this many times its TTL, as with Consul. A renewal may be on its way,
/// and clients configure half of the time that they need.
const TTL_FACTOR: u32 = 2;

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
    presences: Arc<Presences>,
}

struct Shared {
    cluster: Cluster,
    settings: SessionSettings,
    timers: Mutex<TtlTimers<Text>>,
    /// The sessions whose deletion may still be committed, each with the term that proposed it. The
    /// first entry of a later term settles the outcome.
    pending_deletions: Mutex<HashMap<Text, u64>>,
    /// The address of the holder of each session that has named a presence.
    hosts: Mutex<HashMap<Text, Text>>,
    /// Wakes [`watch`]: a timer fires earlier.
    timer_moved: Notify,
}

impl SessionTimers for Sessions {
    fn renew_session(&self, session: &str, holder: Option<SessionHolder>) -> bool {
        let Some(session) = self.renew_local(session) else {
            return false;
        };
        self.bind(&session.id, holder.filter(|_| session.ttl().is_some()));
        true
    }
}

impl Sessions {
    /// The sessions of a cluster; [`watch`] expires them.
    #[must_use]
    pub fn new(cluster: Cluster, settings: SessionSettings) -> Sessions {
        let shared = Shared {
            cluster,
            settings,
            timers: Mutex::default(),
            pending_deletions: Mutex::default(),
            hosts: Mutex::default(),
            timer_moved: Notify::new(),
        };
        Sessions {
            shared: Arc::new(shared),
            presences: Arc::default(),
        }
    }

    /// Lets sessions depend on the presences that checks depend on. Call it before the handle is
    /// cloned.
    #[must_use]
    pub fn with_presences_of(self, checks: &Checks) -> Sessions {
        Sessions {
            presences: checks.shared_presences().clone(),
            ..self
        }
    }

    fn bind(&self, id: &Text, holder: Option<SessionHolder>) {
        self.presences.bind(
            &Dependent::Session(id.clone()),
            holder.as_ref().map(|holder| holder.presence),
        );
        match holder {
            Some(holder) => self.shared.hosts.lock().insert(id.clone(), holder.host),
            None => self.shared.hosts.lock().remove(id),
        };
    }

    pub(crate) fn host_of(&self, id: &Text) -> Option<Text> {
        self.shared.hosts.lock().get(id).cloned()
    }

    /// Lets the TTL of a session run out now.
    pub(crate) fn process_ended(&self, id: &Text) {
        info!(session = %id, "the process of a session ended; ending the session");
        self.shared.timers.lock().expire(id, Instant::now());
        self.shared.timer_moved.notify_one();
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
        self.renew_for(id, None).await
    }

    /// As [`Self::renew`]. Until the next renewal, the session also ends with the presence of its
    /// holder.
    ///
    /// # Errors
    /// As [`Self::renew`].
    pub async fn renew_for(
        &self,
        id: &Text,
        holder: Option<SessionHolder>,
    ) -> Result<Option<Arc<SessionRow>>, Error> {
        let cluster = &self.shared.cluster;
        if !cluster.renew_session(self, id, holder).await? {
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
        if timers.has_fired(&session.id) || self.has_pending_deletion(&session.id) {
            return None;
        }
        timers.renew(&session.id, Instant::now());
        drop(timers);
        Some(session)
    }

    fn has_pending_deletion(&self, id: &Text) -> bool {
        let proposed_in = self.shared.pending_deletions.lock().get(id).copied();
        proposed_in.is_some_and(|term| term == self.shared.cluster.status().term)
    }

    /// Starts timers for new sessions and removes those of deleted ones.
    fn update_timers(&self, seen: &mut Arc<Registry>) {
        let now = self.shared.cluster.registry();
        let before = std::mem::replace(seen, now.clone());
        let mut timers = self.shared.timers.lock();
        for change in now.sessions_since(&before) {
            match change {
                SessionChange::Put(session) => start(&mut timers, session),
                SessionChange::Removed(session) => {
                    timers.remove(&session.id);
                    self.shared.pending_deletions.lock().remove(&session.id);
                    self.bind(&session.id, None);
                }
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
        for session in registry.sessions() {
            start(&mut timers, session);
        }
    }
}

/// Deletes the sessions whose timers have fired.
async fn delete_expired(term: &LeaderTerm, shared: &Shared) {
    let timers = &shared.timers;
    let now = Instant::now();
    let due = timers.lock().due_despite(term.last_pause(now), now);
    let commands: Vec<_> = due
        .iter()
        .map(|id| Command::SessionDestroy { id: id.clone() })
        .collect();
    let Err(error) = term.propose_all(&commands).await else {
        return;
    };

    if error.may_be_pending() {
        warn!(
            error = &error as &dyn std::error::Error,
            "an expired session may not have been deleted; this leader refuses to renew it"
        );
    } else {
        warn!(
            error = &error as &dyn std::error::Error,
            "could not delete an expired session; its TTL starts again"
        );
    }

    // A timer fires once. A session that was not deleted needs a new one, or it would never expire.
    let registry = term.registry();
    for session in due.iter().filter_map(|id| registry.session(id)) {
        if error.may_be_pending() {
            let mut pending = shared.pending_deletions.lock();
            pending.insert(session.id.clone(), term.number());
        }
        start(&mut timers.lock(), session);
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
    let mut term = None;
    loop {
        sessions.update_timers(&mut seen);
        let next = sessions.shared.timers.lock().next();
        let leads = term.is_some();
        tokio::select! {
            () = stop.cancelled() => return,
            () = subscription.changed() => {}
            () = sessions.shared.timer_moved.notified() => {}
            is_running = cluster.term_change(&mut term) => {
                if !is_running {
                    return;
                }
                if term.is_some() {
                    sessions.start_all(&seen);
                }
            }
            () = sleep_until(next), if leads => {
                if let Some(term) = term.as_ref().filter(|term| !term.is_over()) {
                    delete_expired(term, &sessions.shared).await;
                }
            }
        }
    }
}
