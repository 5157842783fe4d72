//! Keeps the registry in line with the local state: writes what is missing or different, and
//! removes what was deregistered. A full sync also removes what this agent does not know, except
//! for what applications keep registered.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use callboard::check::schedule::Reap;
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

/// The interval while this node leaves the cluster.
const LEAVING: Duration = Duration::from_secs(60);
/// The interval while there is no leader.
const RETRY: Duration = Duration::from_millis(250);
/// The interval while the disk cannot be written.
const STORE_RETRY: Duration = Duration::from_secs(1);
/// How long changes of the registry are collected, and how much longer for each entry, because a
/// round may compare all.
const COLLECT: Duration = Duration::from_millis(100);
const COLLECT_PER_ENTRY: Duration = Duration::from_micros(100);
/// The first and the longest pause after the leader refused an entry.
const REFUSED: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// How much later than the leader this node may notice that an instance stayed critical for too
/// long.
const REAP_DELAY: Duration = Duration::from_secs(5);

/// Runs until `stop` is cancelled.
pub fn run(local: LocalState, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut subscription =
            local
                .shared
                .cluster
                .hub()
                .subscribe(&[Topic::Nodes, Topic::Services, Topic::Checks]);
        let mut members = local.shared.cluster.gossip().subscribe();
        let mut sync = Sync {
            local: local.clone(),
            current: false,
            compared: None,
            full: FullSync::new(Instant::now()),
            refused: HashMap::new(),
            kept: HashSet::new(),
            reaps: HashMap::new(),
        };
        loop {
            let mut pause = sync.round().await;
            if !local.store_again().await {
                pause = pause.min(STORE_RETRY);
            }
            let collect =
                COLLECT + COLLECT_PER_ENTRY.mul_f64(local.shared.entries.lock().len() as f64);
            tokio::select! {
                () = stop.cancelled() => {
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
    current: bool,
    /// The registry at the last comparison; `None` if the next one has to cover all entries.
    compared: Option<Arc<Registry>>,
    full: FullSync,
    refused: HashMap<Key, Refused>,
    /// Entries that this agent does not know and may not remove.
    kept: HashSet<Key>,
    reaps: HashMap<Key, HashMap<CheckId, Reap>>,
}

/// An entry that the leader refused.
struct Refused {
    reason: String,
    times: u32,
    until: Instant,
}

impl Sync {
    /// Compares once and writes what is missing. Returns the pause before the next round.
    async fn round(&mut self) -> Duration {
        let local = self.local.clone();
        let cluster = &local.shared.cluster;
        if cluster.is_leaving() {
            return LEAVING;
        }
        let members = cluster.members();
        let servers = members
            .iter()
            .filter(|member| member.is_up() && member.info.is_server());
        self.full.see_servers(
            servers.map(|member| member.info.raft_id).collect(),
            Instant::now(),
            fastrand::f64(),
        );
        let full = self.full.due() <= Instant::now();
        self.compared.take_if(|_| full);
        let registry = cluster.registry();
        let removes = {
            let entries = local.shared.entries.lock();
            entries.has_deregistered() || full && !entries.unknown_in(&registry).is_empty()
        };
        if self.current && !removes && self.compare(|| cluster.registry()).await.is_empty() {
            if full {
                self.full
                    .done(members.len(), Instant::now(), fastrand::f64());
            }
            return self.pause();
        }
        if !cluster
            .query(Consistency::Stale)
            .await
            .is_ok_and(|view| view.known_leader)
        {
            return RETRY;
        }
        let _turn = local.shared.turn.write().await;
        // No other write of this node is under way, so the registry is complete.
        let Ok(view) = cluster.query(Consistency::Leader).await else {
            return RETRY;
        };
        if !self.current && local.shared.killed {
            let newer = local.shared.entries.lock().take_over_newer(&view.registry);
            self.store(newer).await;
        }
        local.take_over_interrupted(&view.registry).await;
        if let Err(error) = local.complete(&view.registry).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not store the entries adopted from the registry"
            );
        }
        self.current = true;
        self.compared = None;
        self.forget_reaped(&view.registry).await;
        let gone = local.shared.entries.lock().forget_gone(&view.registry);
        self.store(gone).await;
        let missing = self.compare(|| view.registry.clone()).await;
        if cluster.is_leaving() {
            return LEAVING;
        }
        if full {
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
        let writes = missing.into_iter().map(async |(key, writer, commands)| {
            for command in commands {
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
                Err(error @ (Error::Refused(_) | Error::Forwarded(_))) => self.refuse(key, &error),
                Err(_) => pause = RETRY,
            }
        }
        pause
    }

    /// Removes what this agent does not know. Returns false if a later attempt may succeed.
    async fn remove_unknown(&mut self, registry: &Registry) -> bool {
        let unknown = self.local.shared.entries.lock().unknown_in(registry);
        self.kept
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
                    if self.kept.insert(key.clone()) {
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

    /// Adopts changes from the registry. Returns the writes that the registry lacks and that are
    /// due.
    async fn compare(
        &mut self,
        registry: impl Fn() -> Arc<Registry>,
    ) -> Vec<(Key, Writer, Vec<Command>)> {
        let shared = self.local.shared.clone();
        let (changed, missing) = {
            let mut entries = shared.entries.lock();
            // Within the lock: an earlier state would seem to lack the entries that were recorded
            // since.
            let registry = &registry();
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
        due.map_or(LEAVING, |due| due.saturating_duration_since(Instant::now()))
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
        let pause = backoff::doubling(REFUSED.0, REFUSED.1, times);
        self.refused.insert(
            key,
            Refused {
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

    /// Forgets services that the leader deregistered because they stayed critical.
    async fn forget_reaped(&mut self, registry: &Registry) {
        let late = Instant::now() + REAP_DELAY;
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
                if self
                    .reaps
                    .remove(key)
                    .unwrap_or_default()
                    .values()
                    .any(|reap| reap.is_due(late))
                {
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
