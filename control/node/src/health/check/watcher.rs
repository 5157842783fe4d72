//! Follows the registry and runs what its checks need.
//!
//! One task per node compares successive states of the registry, which share most of their memory.
//! It keeps a probe for every check that this node runs, restarts TTL timers, evaluates alias
//! checks, and writes delayed outputs. At the leader, it also calls `expiry`.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::server::check::Context;
use callboard_cluster::ttl_timers::sleep_until;
use callboard_cluster::{Cluster, Error, LeaderTerm};
use callboard_common::child_process::TOKEN_VARIABLES;
use callboard_consensus::{Peer, Status};
use callboard_proto::api::query::Consistency;
use callboard_proto::check::SERF_HEALTH;
use callboard_proto::condition::Cause;
use callboard_proto::definition::Probe;
use callboard_proto::{Check, CheckDefinition, CheckStatus};
use callboard_registry::{CheckChange, Refusal, Registry, Topic};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use super::alias::alias_status;
use super::checks::Checks;
use super::expiry;
use super::finding::Finding;
use super::key::{Key, key_of, ttl_of};
use super::last_heartbeat;
use super::owner::Owners;
use super::probing::{ProbeTask, VERDICTS_MAX};
use super::reap::Reap;
use super::script_run::Script;

/// How long a script check that may not run keeps its status. A reload replaces the allowed scripts
/// before the registry has their new definitions.
const REFUSAL_DELAY: Duration = Duration::from_secs(5);
/// How often a server looks whether it must take over the checks of one that is cut off.
const CUT_OFF_LOOK: Duration = Duration::from_secs(2);
/// The shortest time between two searches for silent instances whose address is taken.
const DISPLACEMENT_LOOK: Duration = Duration::from_secs(1);

/// Runs the checks of a cluster until `stop` is cancelled.
pub async fn watch(checks: Checks, stop: CancellationToken) {
    watch_with(checks, None, Context::new(), stop).await;
}

/// Runs the health checks until `stop` is cancelled: starts the probes that belong to this node,
/// and as leader expires TTL checks and deregisters instances that stay critical.
///
/// In `file`, a single server keeps the time of the last heartbeat across restarts. `context` is
/// passed to the probes.
pub fn watch_with(
    checks: Checks,
    file: Option<PathBuf>,
    context: Context,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let cluster = checks.shared.cluster.clone();
        // `silence` is the time since the last heartbeat before this start. It is read before the
        // task that updates the file starts.
        let mut silence = file.as_deref().map(last_heartbeat::silence);
        if let Some(file) = file {
            let shared = checks.shared.clone();
            let keep =
                async move { last_heartbeat::keep(file, &shared.cluster, &shared.renewed).await };
            let keep = stop.clone().run_until_cancelled_owned(keep);
            cluster.tasks().job("time of the last heartbeat", keep);
        }

        let (results, found) = mpsc::channel(VERDICTS_MAX);
        let write = write_results(checks.clone(), found);
        cluster.tasks().job("check results", write);

        let mut members = cluster.gossip().subscribe();
        let mut status = cluster.subscribe();
        let mut voters = status.borrow().voters.clone();
        let mut watcher = Watcher {
            checks,
            seen: Arc::default(),
            owners: owners(&cluster),
            runners: HashMap::new(),
            refused_scripts: HashMap::new(),
            reaps: HashMap::new(),
            aliases: HashSet::new(),
            context,
            results,
        };

        // An alias check also depends on the instance that it follows, and on the permissions of
        // its token.
        let topics = [&[Topic::Checks, Topic::Services][..], &Topic::PERMISSIONS].concat();
        let mut subscription = cluster.hub().subscribe(&topics);
        let mut term = None;
        let mut reaping = tokio::time::interval(watcher.checks.shared.settings.reap_interval);
        reaping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // Nothing wakes this task when a server states that it is cut off.
        let mut cut_off = Vec::new();
        let mut cut_off_look = tokio::time::interval(CUT_OFF_LOOK);
        cut_off_look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut displacement_look = tokio::time::interval(DISPLACEMENT_LOOK);
        displacement_look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut has_changes = true;
        watcher.apply_changes(&stop).await;

        loop {
            let next = watcher.next_due(term.is_some());
            tokio::select! {
                () = stop.cancelled() => return,
                () = subscription.changed() => {
                    has_changes = true;
                    watcher.apply_changes(&stop).await;
                }
                _ = displacement_look.tick(), if has_changes && term.is_some() => {
                    has_changes = false;
                    if let Some(term) = &term {
                        expiry::end_displaced(term).await;
                    }
                }
                () = watcher.checks.shared.timer_moved.notified() => {}
                () = watcher.checks.shared.scripts.changed() => watcher.reassign(&stop),
                () = sleep_until(next) => watcher.write_due(term.as_ref()).await,
                _ = reaping.tick() => if let Some(term) = &term {
                    expiry::reap(term, &watcher.reaps).await;
                },
                is_running = cluster.term_change(&mut term) => {
                    if !is_running {
                        return;
                    }
                    // A new leader restarts all TTL timers. The silence shortens them only in the
                    // first leadership, and only if no other server could have received heartbeats.
                    if term.is_some() {
                        watcher.apply_changes(&stop).await;
                        let silence = silence.take().filter(|_| cluster.status().is_only_voter());
                        watcher.start_timers(silence.unwrap_or_default());
                    }
                }
                changed = members.changed() => match changed {
                    Ok(()) => watcher.reassign(&stop),
                    Err(_) => return,
                },
                true = other_voters(&mut status, &mut voters) => watcher.reassign(&stop),
                _ = cut_off_look.tick(), if voters.len() > 1 && cluster.is_server() => {
                    let before = std::mem::replace(&mut cut_off, cut_off_voters(&cluster));
                    if before != cut_off {
                        watcher.reassign(&stop);
                    }
                }
            }
        }
    })
}

/// Waits until the voters differ from the `known` ones, and updates those. Returns false when the
/// consensus engine has stopped.
async fn other_voters(status: &mut watch::Receiver<Status>, known: &mut Vec<Peer>) -> bool {
    let Ok(status) = status.wait_for(|status| status.voters != *known).await else {
        return false;
    };
    known.clone_from(&status.voters);
    true
}

fn owners(cluster: &Cluster) -> Owners {
    let local = cluster.local_member();
    let voters: Vec<u64> = cluster.status().voters.iter().map(|peer| peer.id).collect();
    Owners::new(&local.name, local.raft_id, cluster.members(), &voters)
        .without(&cut_off_voters(cluster))
}

/// The other voters that have no leader. While this node has none either, no result can be written
/// anywhere, so it takes over no checks.
fn cut_off_voters(cluster: &Cluster) -> Vec<u64> {
    if cluster.is_cut_off() {
        return Vec::new();
    }
    let voters = cluster.status().voters.into_iter().map(|voter| voter.id);
    voters
        .filter(|id| *id != cluster.node_id() && cluster.lacks_leader(*id))
        .collect()
}

struct Watcher {
    checks: Checks,
    /// The last processed state of the registry.
    seen: Arc<Registry>,
    owners: Owners,
    /// Dropping a guard stops the probe.
    runners: HashMap<Key, DropGuard>,
    /// The scripts that may not run. Dropping a guard keeps its check from failing for that.
    refused_scripts: HashMap<Key, DropGuard>,
    reaps: HashMap<Key, Reap>,
    /// The alias checks.
    aliases: HashSet<Key>,
    context: Context,
    results: mpsc::Sender<(Key, Finding)>,
}

impl Watcher {
    /// Starts, restarts and ends the probes and timers of the checks that have changed in the
    /// registry since the last call, and updates alias checks.
    async fn apply_changes(&mut self, stop: &CancellationToken) {
        let now = self.checks.shared.cluster.registry();
        let seen = std::mem::replace(&mut self.seen, now.clone());

        // A node has the check `SERF_HEALTH` if it has an agent, and that decides where its checks
        // run. So probes are reassigned when such a check comes or goes.
        let mut have_agents_changed = false;
        for change in now.checks_since(&seen) {
            if let CheckChange::Added(check) | CheckChange::Removed(check) = &change {
                have_agents_changed |= check.id.as_str() == SERF_HEALTH;
            }
            match change {
                CheckChange::Added(check) => self.start_check(check, stop),
                CheckChange::Updated { before, after } => {
                    // Only a new definition restarts a check; a new status does not.
                    if before.definition != after.definition {
                        self.end(before);
                        self.start_check(after, stop);
                    } else if let Some(reap) = self.reaps.get_mut(&key_of(after)) {
                        reap.note(after.status, Instant::now());
                    }
                    self.checks.restart_if_missed(after);
                }
                CheckChange::Removed(check) => self.end(check),
            }
        }

        if have_agents_changed {
            self.reassign(stop);
        }
        if !self.aliases.is_empty() {
            self.follow_aliases().await;
        }
    }

    /// Starts what a new check needs on this node. Every node keeps its timers, in case it leads.
    fn start_check(&mut self, check: &Check, stop: &CancellationToken) {
        let Some(definition) = check.definition.as_deref() else {
            return;
        };
        let key = key_of(check);
        if let Some(after) = definition.reap_after.filter(|_| !check.instance.is_none()) {
            self.reaps
                .insert(key.clone(), Reap::new(after, check.status, Instant::now()));
        }
        if matches!(definition.probe, Probe::Ttl { .. }) {
            self.checks.start_timer(check);
        } else if self.runs_here(&key) {
            self.take_over(key, check, stop);
        }
    }

    /// Whether this node runs a check.
    fn runs_here(&self, key: &Key) -> bool {
        self.owners.runs_here(key, &self.seen)
    }

    /// Starts the probes of checks that moved to this node, and stops those that moved away.
    fn reassign(&mut self, stop: &CancellationToken) {
        self.owners = owners(&self.checks.shared.cluster);
        let seen = self.seen.clone();
        for change in seen.checks_since(&Registry::default()) {
            let CheckChange::Added(check) = change else {
                continue;
            };
            let key = key_of(check);
            if !self.runs_here(&key) {
                self.aliases.remove(&key);
                self.runners.remove(&key);
                self.refused_scripts.remove(&key);
            } else if !self.checks.shared.scripts.allows(check) {
                self.runners.remove(&key);
                self.refuse_script(key, check, stop);
            } else if !self.runners.contains_key(&key) && !self.aliases.contains(&key) {
                self.take_over(key, check, stop);
            }
        }
    }

    /// Restarts every TTL timer: the former leader kept them in its memory. No server received a
    /// heartbeat during `silence`.
    fn start_timers(&self, silence: Duration) {
        let mut state = self.checks.shared.state.lock();
        let now = Instant::now();
        let heard = state.renewed_early.take().unwrap_or_default();
        for (key, ttl) in self
            .seen
            .checks()
            .filter_map(|check| Some((key_of(check), ttl_of(check)?)))
        {
            state.timers.start(key.clone(), ttl, now);
            if !heard.contains(&key) {
                state
                    .timers
                    .expire(&key, now + last_heartbeat::remaining(ttl, silence));
            }
        }
    }

    /// Begins to run a check that is assigned to this node.
    fn take_over(&mut self, key: Key, check: &Check, stop: &CancellationToken) {
        let Some(definition) = check.definition.as_deref() else {
            return;
        };
        match &definition.probe {
            Probe::Ttl { .. } => {}
            Probe::Alias { .. } => {
                self.aliases.insert(key);
            }
            Probe::Script { .. } if !self.checks.shared.scripts.allows(check) => {
                self.refuse_script(key, check, stop);
            }
            _ => self.run(key, check, definition.clone(), stop),
        }
    }

    /// Makes a script check critical that may not run, because nothing else would ever fail it.
    fn refuse_script(&mut self, key: Key, check: &Check, stop: &CancellationToken) {
        let cluster = self.checks.shared.cluster.clone();
        let runner = &cluster.local_member().name;
        let output = format!(
            "Not run: node {runner} runs only the scripts of its own configuration files; \
             enable_script_checks = true allows others"
        );
        let is_written = check.status == CheckStatus::Critical && *check.output == *output;
        if is_written || self.refused_scripts.contains_key(&key) {
            return;
        }

        let end = stop.child_token();
        self.refused_scripts
            .insert(key.clone(), end.clone().drop_guard());
        let finding = Finding::of_probe(CheckStatus::Critical, output.into(), Cause::Other);
        let write = async move {
            tokio::time::sleep(REFUSAL_DELAY).await;
            warn!(node = %key.0, check = %key.1, "script check not allowed by this node; it fails");
            let command = finding.update(key);
            while let Err(error) = cluster.propose(command.clone()).await {
                report(Err(error));
                tokio::time::sleep(REFUSAL_DELAY).await;
            }
        };
        let tasks = self.checks.shared.cluster.tasks();
        tasks.job("refusal of a script", async {
            end.run_until_cancelled_owned(write).await;
        });
    }

    fn run(
        &mut self,
        key: Key,
        check: &Check,
        definition: CheckDefinition,
        stop: &CancellationToken,
    ) {
        // A script that was registered through the API must not get this node's tokens.
        let hidden = if self.checks.shared.scripts.is_own(check) {
            &[]
        } else {
            TOKEN_VARIABLES
        };

        let cluster = &self.checks.shared.cluster;
        let registry = cluster.registry();
        let instance = registry.instance(&check.node, check.instance.as_str());
        let row = registry.check(&check.node, check.id.as_str());
        let end = stop.child_token();
        let probing = ProbeTask {
            key: key.clone(),
            script: Script::of(&definition, hidden),
            definition,
            context: self.context.clone(),
            status: check.status,
            output: check.output.clone(),
            cause: row
                .map(|row| row.details.condition.cause)
                .unwrap_or_default(),
            port: instance
                .map(|instance| instance.port)
                .filter(|port| *port > 0),
            results: self.results.clone(),
            end: end.clone(),
        };
        cluster
            .tasks()
            .restarting("health check", move || probing.clone().run());
        self.refused_scripts.remove(&key);
        self.runners.insert(key, end.drop_guard());
    }

    fn end(&mut self, check: &Check) {
        let key = key_of(check);
        self.aliases.remove(&key);
        self.runners.remove(&key);
        self.refused_scripts.remove(&key);
        self.reaps.remove(&key);
        self.checks.bind(&key, None);
        let mut state = self.checks.shared.state.lock();
        state.timers.remove(&key);
        state.outputs.remove(&key);
        state.qualities.remove(&key);
    }

    /// TTL timers count only at the leader, which receives the heartbeats.
    fn next_due(&self, leads: bool) -> Option<Instant> {
        let state = self.checks.shared.state.lock();
        [state.timers.next().filter(|_| leads), state.outputs.next()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Writes the expiries and the delayed outputs that are due.
    async fn write_due(&self, term: Option<&LeaderTerm>) {
        let shared = &self.checks.shared;
        if let Some(term) = term.filter(|term| !term.is_over()) {
            let fired = expiry::fail_silent_checks(term, &shared.state).await;

            // A timer fires once, so one whose check has not become critical must start again.
            let registry = term.registry();
            for (node, id) in &fired {
                if let Some(check) = registry.check(node, id.as_str()) {
                    self.checks.restart_if_missed(check);
                }
            }
        }
        self.write_delayed_outputs().await;
    }

    async fn write_delayed_outputs(&self) {
        let shared = &self.checks.shared;
        let now = Instant::now();
        if shared
            .state
            .lock()
            .outputs
            .next()
            .is_none_or(|due| due > now)
        {
            return;
        }

        // An output is written with the status of its check, and this node's copy of that is old
        // after a pause.
        let view = shared.cluster.query(Consistency::Leader).await;
        let outputs = shared.state.lock().outputs.due(now);
        let registry = match view {
            Ok(view) => view.registry,
            Err(error) => return report(Err(error)),
        };

        // Proposed together, so that they share one log entry.
        let writes = outputs.into_iter().filter_map(|(key, output)| {
            let known = registry.check(&key.0, key.1.as_str())?;
            let finding = Finding {
                status: known.status,
                output,
                condition: known.details.condition,
            };
            Some(shared.cluster.propose(finding.update(key)))
        });
        for result in futures_util::future::join_all(writes.collect::<Vec<_>>()).await {
            report(result.map(drop));
        }
    }

    /// Writes the alias checks whose targets give them another status or output.
    async fn follow_aliases(&self) {
        let registry = &self.seen;
        let followed: Vec<(Key, CheckStatus, String)> = self
            .aliases
            .iter()
            .filter_map(|key| {
                let check = registry.check(&key.0, key.1.as_str())?;
                let (status, output) =
                    alias_status(registry, check, &self.checks.reader(registry, check))?;
                (check.status != status || *check.output != *output)
                    .then(|| (key.clone(), status, output))
            })
            .collect();

        let cluster = &self.checks.shared.cluster;
        for (key, status, output) in followed {
            let finding = Finding::of_probe(status, output.into(), Cause::Other);
            let written = cluster.propose(finding.update(key)).await;
            report(written.map(|_| ()));
        }
    }
}

/// Logs a write that has failed.
fn report(result: Result<(), Error>) {
    match result {
        // The check was deregistered in the meantime.
        Ok(()) | Err(Error::Refused(Refusal::UnknownCheck(_))) => {}
        Err(error) => warn!(
            error = &error as &dyn std::error::Error,
            "could not write a check result"
        ),
    }
}

/// Writes the results of probes; results that arrive together share one proposal.
async fn write_results(checks: Checks, mut found: mpsc::Receiver<(Key, Finding)>) {
    let mut results = Vec::new();
    while found.recv_many(&mut results, VERDICTS_MAX).await > 0 {
        let registry = checks.shared.cluster.registry();
        let writes = results.drain(..).filter_map(|(key, finding)| {
            let known = registry.check(&key.0, key.1.as_str())?;
            if known.status != finding.status {
                let service = &known.service;
                let before = known.status;
                let now = finding.status;
                info!(
                    node = %key.0,
                    check = %key.1,
                    %service,
                    %before,
                    %now,
                    "the status of a check changed"
                );
            }
            Some(checks.record_result(key, Some(known), finding))
        });

        for result in futures_util::future::join_all(writes.collect::<Vec<_>>()).await {
            report(result);
        }
    }
}
