//! Keeps the registry in line with the local state: writes what is missing or different, and
//! removes what was deregistered. A full sync also removes what this agent does not know, except
//! for what applications keep registered.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use callboard_cluster::Error;
use callboard_proto::CheckId;
use callboard_proto::api::query::Consistency;
use callboard_proto::backoff;
use callboard_registry::{Command, Registry, Topic};
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::entries::Entries;
use super::entry::{Entry, Key, Writer};
use super::full_sync::FullSync;
use super::handle::{LocalState, is_final};
use super::journal::Space;
use crate::health::check::Reap;

/// The interval while this node leaves the cluster.
const LEAVING_PAUSE: Duration = Duration::from_secs(60);
/// The interval while there is no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The interval while the disk cannot be written.
const STORE_RETRY: Duration = Duration::from_secs(1);
/// How long changes of the registry are collected, and how much longer for each entry, because a
/// round may compare all.
const COLLECT: Duration = Duration::from_millis(100);
const COLLECT_PER_ENTRY: Duration = Duration::from_micros(100);
/// The first and the longest pause after the leader refused an entry.
const REFUSED_PAUSE_FIRST: Duration = Duration::from_secs(5);
const REFUSED_PAUSE_LAST: Duration = Duration::from_secs(20);
/// How much later than the leader this node may notice that an instance stayed critical for too
/// long.
const REAP_DELAY: Duration = Duration::from_secs(5);

/// Keeps the registry in line with the services and checks that are registered with this agent
/// (Consul's anti-entropy), until `stop` is cancelled.
pub fn run(local: LocalState, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let topics = [Topic::Nodes, Topic::Services, Topic::Checks];
        let mut subscription = local.shared.cluster.hub().subscribe(&topics);
        let mut members = local.shared.cluster.gossip().subscribe();
        let mut sync = Sync {
            local: local.clone(),
            has_caught_up: false,
            compared: None,
            full: FullSync::new(Instant::now()),
            refused: HashMap::new(),
            unremovable: HashSet::new(),
            reaps: HashMap::new(),
        };

        let mut stated_refusals = 0;
        loop {
            let mut pause = sync.round().await;
            // The catalog lacks these entries, so `status` learns of them by gossip.
            if sync.refused.len() != stated_refusals {
                stated_refusals = sync.refused.len();
                let gossip = local.shared.cluster.gossip();
                gossip.state_refused_entries(stated_refusals).await;
            }

            // Changes that could not be stored, as on a full disk, are tried again after each
            // round.
            if !local.store_again().await {
                pause = pause.min(STORE_RETRY);
            }

            // Changes of the registry are collected for a while, since a round may compare all.
            let collect =
                COLLECT + COLLECT_PER_ENTRY.mul_f64(local.shared.entries.lock().len() as f64);
            tokio::select! {
                () = stop.cancelled() => {
                    // The last chance for changes that a full disk has kept in memory.
                    local.store_again().await;
                    return;
                }
                () = local.shared.wake.notified() => {}
                () = subscription.changed() => tokio::time::sleep(collect.min(pause)).await,
                changed = members.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    })
}

struct Sync {
    local: LocalState,
    /// Whether the registry on this node has caught up with the leader since the start.
    has_caught_up: bool,
    /// The registry at the last comparison; `None` if the next one has to cover all entries.
    compared: Option<Arc<Registry>>,
    full: FullSync,
    refused: HashMap<Key, RefusedEntry>,
    /// Entries that this agent does not know and may not remove.
    unremovable: HashSet<Key>,
    /// Since when the checks are critical that deregister their service after a while.
    reaps: HashMap<Key, HashMap<CheckId, Reap>>,
}

/// The commands that the registry lacks for an entry, and the permissions to write them with.
type MissingWrites = Vec<(Key, Writer, Vec<Command>)>;

/// An entry that the leader refused.
struct RefusedEntry {
    reason: String,
    times: u32,
    until: Instant,
}

impl Sync {
    /// Runs one round of anti-entropy: compares this agent's services and checks with the registry,
    /// and writes what differs. Returns the pause before the next round.
    async fn round(&mut self) -> Duration {
        let local = self.local.clone();
        let cluster = &local.shared.cluster;
        if cluster.is_leaving() {
            return LEAVING_PAUSE;
        }

        // A full sync compares all entries, and also removes the rows that this agent does not
        // know. It is periodic, and also due soon after a server has appeared.
        let members = cluster.members();
        let servers = members
            .iter()
            .filter(|member| member.is_up() && member.info.is_server());
        self.full.see_servers(
            servers.map(|member| member.info.raft_id).collect(),
            Instant::now(),
            fastrand::f64(),
        );
        let is_full_sync = self.full.due() <= Instant::now();
        // Without the state of the last comparison, the next one covers all entries.
        self.compared.take_if(|_| is_full_sync);

        // Usually this node's copy of the registry shows that there is nothing to do.
        let registry = cluster.registry();
        let has_removals = {
            let entries = local.shared.entries.lock();
            entries.has_deregistered() || is_full_sync && !entries.unknown_in(&registry).is_empty()
        };
        if self.has_caught_up
            && !has_removals
            && self.compare(|| cluster.registry()).await.is_empty()
        {
            if is_full_sync {
                self.full
                    .done(members.len(), Instant::now(), fastrand::f64());
            }
            return self.pause();
        }

        // Without a leader, taking the lock below would only block the writes of clients.
        let stale = cluster.query(Consistency::Stale).await;
        if !stale.is_ok_and(|view| view.known_leader) {
            return RETRY_PAUSE;
        }

        // The lock comes before the read. With no other write of this node under way, the leader's
        // registry has all of them, and no command below can undo a newer one.
        let _exclusive = local.shared.write_lock.write().await;
        let Ok(view) = cluster.query(Consistency::Leader).await else {
            return RETRY_PAUSE;
        };
        self.catch_up(&view.registry).await;
        let missing = self.compare(|| view.registry.clone()).await;

        // A write after the leave would bring this node back.
        if cluster.is_leaving() {
            return LEAVING_PAUSE;
        }
        if is_full_sync {
            if self.remove_unknown(&view.registry).await {
                self.full
                    .done(members.len(), Instant::now(), fastrand::f64());
            } else {
                self.full.failed(Instant::now());
            }
        }
        if missing.is_empty() {
            return self.pause();
        }
        self.write_missing(missing).await
    }

    /// Updates the entries from the leader's registry, before they are written to it: adopts what
    /// a kill or an upgrade has kept from them, and forgets what is gone for good.
    async fn catch_up(&mut self, registry: &Registry) {
        let local = self.local.clone();
        if !self.has_caught_up && local.shared.killed {
            let newer = local.shared.entries.lock().take_over_newer(registry);
            self.store(newer).await;
        }
        local.take_over_interrupted(registry).await;
        if let Err(error) = local.complete(registry).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not store the entries adopted from the registry"
            );
        }
        self.has_caught_up = true;
        self.compared = None;

        self.forget_reaped(registry).await;
        let gone = local.shared.entries.lock().forget_gone(registry);
        self.store(gone).await;
    }

    /// Writes all entries at once, and the commands of each in order. Returns the pause before the
    /// next round.
    async fn write_missing(&mut self, missing: MissingWrites) -> Duration {
        let local = self.local.clone();
        let writes = missing.into_iter().map(async |(key, writer, commands)| {
            for command in commands {
                if let Err(error) = local.check_not_revoked(&writer, &command) {
                    return (key, Err(error));
                }
                if let Err(error) = local.propose(&writer, command).await {
                    return (key, Err(error));
                }
            }
            (key, Ok(()))
        });

        let mut pause = COLLECT;
        for (key, result) in futures_util::future::join_all(writes).await {
            match result {
                Ok(()) => drop(self.refused.remove(&key)),
                Err(error @ (Error::Refused(_) | Error::Denied(_) | Error::Forwarded(_))) => {
                    self.refuse(key, &error);
                }
                Err(_) => pause = RETRY_PAUSE,
            }
        }
        pause
    }

    /// Deregisters the services and checks that the registry has on this node, but that were not
    /// registered with this agent. Returns false if one failed in a way that a retry may mend.
    async fn remove_unknown(&mut self, registry: &Registry) -> bool {
        let unknown = self.local.shared.entries.lock().unknown_in(registry);
        self.unremovable
            .retain(|key| unknown.iter().any(|(other, _)| other == key));

        let writes = unknown.into_iter().map(async |(key, command)| {
            let result = self.local.propose(&Writer::Node, command).await;
            (key, result)
        });
        let results = futures_util::future::join_all(writes).await;

        let mut complete = true;
        for (key, result) in results {
            match result {
                Ok(_) => {
                    info!(
                        entry = key.to_string(),
                        "deregistered an entry of this node that its agent does not know"
                    );
                }
                Err(error) if is_final(&error) => {
                    let error = &error as &dyn std::error::Error;
                    // A refusal repeats at each full sync, and is logged once.
                    if self.unremovable.insert(key.clone()) {
                        warn!(
                            entry = key.to_string(),
                            error,
                            "could not deregister an entry that this agent does not know; \
                             retrying at each full sync"
                        );
                    }
                }
                Err(error) => {
                    complete = false;
                    let error = &error as &dyn std::error::Error;
                    debug!(
                        entry = key.to_string(),
                        error,
                        "deregistering an entry that this agent does not know failed; retrying"
                    );
                }
            }
        }
        complete
    }

    /// Compares this agent's services and checks with the registry, and returns the writes that the
    /// registry lacks, except those that wait after a refusal.
    ///
    /// In the other direction, it adopts and stores what the registry decides: the status of
    /// checks, and tags that other clients may change.
    async fn compare(&mut self, registry: impl Fn() -> Arc<Registry>) -> MissingWrites {
        let shared = self.local.shared.clone();
        let (changed, missing) = {
            let mut entries = shared.entries.lock();
            // The registry is read within the lock: an earlier state would seem to lack the entries
            // that were recorded since.
            let registry = &registry();

            // `ahead` says that the registry may lack something of the local state. Without it,
            // only the entries that have changed since the last comparison need another one.
            let mut keys = match self.compared.replace(registry.clone()) {
                Some(before) if !shared.ahead.load(Ordering::Acquire) => {
                    entries.keys_changed(&before, registry)
                }
                _ => entries
                    .keys()
                    .into_iter()
                    .chain(self.reaps.keys().cloned())
                    .collect(),
            };
            keys.extend(entries.take_written());
            self.note_critical(&entries, &keys, registry);

            let changed = entries.follow(&keys, registry);
            let missing = entries.missing_of(&keys, registry, || shared.identity.node());
            shared.ahead.store(!missing.is_empty(), Ordering::Release);

            let missing: Vec<_> = missing
                .into_iter()
                .filter_map(|(key, commands)| {
                    let writer = match entries.get(&key)? {
                        Entry::Registered(registered) => registered.writer.clone(),
                        Entry::Deregistered(writer) => writer.clone(),
                    };
                    Some((key, writer, commands))
                })
                .collect();
            (changed, missing)
        };
        self.store(changed).await;

        // An entry that the leader has refused waits until its pause is over.
        self.refused
            .retain(|key, _| missing.iter().any(|(other, ..)| other == key));
        let now = Instant::now();
        let due = |key: &Key| {
            self.refused
                .get(key)
                .is_none_or(|refused| refused.until <= now)
        };
        missing.into_iter().filter(|(key, ..)| due(key)).collect()
    }

    async fn store(&self, keys: Vec<Key>) {
        self.local.store(&keys, &[], Space::Spare).await;
    }

    /// The pause until the next full sync, or until a refused entry is due.
    fn pause(&self) -> Duration {
        let due = self
            .refused
            .values()
            .map(|refused| refused.until)
            .chain([self.full.due()])
            .min();
        due.map_or(LEAVING_PAUSE, |due| {
            due.saturating_duration_since(Instant::now())
        })
    }

    fn refuse(&mut self, key: Key, error: &Error) {
        let reason = error.to_string();
        let known = self.refused.get(&key);
        if known.is_none_or(|known| known.reason != reason) {
            warn!(
                entry = key.to_string(),
                reason,
                "the registry refused a registration of this agent; retrying with growing pauses"
            );
        }

        let times = known.map_or(1, |known| known.times + 1);
        let pause = backoff::doubling(REFUSED_PAUSE_FIRST, REFUSED_PAUSE_LAST, times);
        self.refused.insert(
            key,
            RefusedEntry {
                reason,
                times,
                until: Instant::now() + pause,
            },
        );
    }

    /// Notes since when checks are critical that deregister their service after a while.
    fn note_critical(&mut self, entries: &Entries, keys: &BTreeSet<Key>, registry: &Registry) {
        let now = Instant::now();
        for key in keys {
            let mut before = self.reaps.remove(key).unwrap_or_default();
            let Some(Entry::Registered(registered)) = entries.get(key) else {
                continue;
            };

            // A check whose row is gone keeps its time, which `forget_reaped` needs then.
            let reaps = registered.checks.iter().filter_map(|check| {
                let after = check.definition.as_deref()?.reap_after?;
                let mut reap = before.remove(&check.id);
                if let Some(row) = registry.check(&check.node, check.id.as_str()) {
                    reap.get_or_insert_with(|| Reap::new(after, row.status, now))
                        .note(row.status, now);
                }
                Some((check.id.clone(), reap?))
            });
            let reaps: HashMap<_, _> = reaps.collect();
            if !reaps.is_empty() {
                self.reaps.insert(key.clone(), reaps);
            }
        }
    }

    /// Forgets services that the leader deregistered because they stayed critical. They would be
    /// registered again otherwise.
    async fn forget_reaped(&mut self, registry: &Registry) {
        // This node's timers start a little after the leader's, so one that is due within
        // `REAP_DELAY` counts as due.
        let soon = Instant::now() + REAP_DELAY;
        let mut reaped = Vec::new();
        {
            let mut entries = self.local.shared.entries.lock();
            for (key, registered) in entries.registered() {
                let Some(instance) = &registered.instance else {
                    continue;
                };
                let Some(node) = registered.checks.first().map(|check| &check.node) else {
                    continue;
                };
                if registry.instance(node, instance.id.as_str()).is_some() {
                    continue;
                }

                // The service is missing. Whether it was reaped or lost shows only in how long it
                // had been critical.
                let reaps = self.reaps.remove(key).unwrap_or_default();
                if reaps.values().any(|reap| reap.is_due(soon)) {
                    info!(
                        instance = %instance.id,
                        "forgetting a service that was deregistered because it stayed critical"
                    );
                    reaped.push(key.clone());
                }
            }

            for key in &reaped {
                entries.remove(key);
            }
        }
        self.store(reaped).await;
    }
}
