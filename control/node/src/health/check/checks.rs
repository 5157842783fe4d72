//! The checks of this node: takes heartbeats and results, and writes what changed to the registry.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::internal::check::{Quality, clip};
use callboard_cluster::acl::Acl;
use callboard_cluster::ttl_timers::{self, TtlTimers};
use callboard_cluster::{CheckTimers, Cluster, Error, HeartbeatOutcome, PresenceId};
use callboard_proto::api::query::Consistency;
use callboard_proto::api::valid::InvalidRequest;
use callboard_proto::condition::Condition;
use callboard_proto::definition::{Figures, Probe};
use callboard_proto::text::Text;
use callboard_proto::text_facts::condition_of;
use callboard_proto::{Check, CheckDefinition, CheckId, CheckStatus, NodeName};
use callboard_registry::{CheckRow, Refusal, Registry};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;

use super::alias::Reader;
use super::finding::Finding;
use super::key::{Key, key_of, ttl_of};
use super::outputs::DelayedOutputs;
use super::scripts::Scripts;
use crate::health::presence::{Dependent, Presences};

/// Settings for checks on this node.
#[derive(Debug, Clone, Copy)]
pub struct CheckSettings {
    /// Whether this node runs the scripts of every source, and not only those of its own
    /// configuration files.
    pub scripts: bool,
    /// How long a change of the output alone is delayed; each is written after 50 to 150 % of this
    /// time.
    pub update_interval: Duration,
    /// The largest stored output, in bytes, whatever a check asks for; 0 stores none.
    pub output_max: usize,
    /// How often instances that stay critical are checked for deregistration.
    pub reap_interval: Duration,
}

impl Default for CheckSettings {
    fn default() -> CheckSettings {
        CheckSettings {
            scripts: false,
            update_interval: Duration::from_secs(300),
            output_max: callboard_proto::definition::OUTPUT_MAX,
            reap_interval: Duration::from_secs(30),
        }
    }
}

/// A heartbeat: the result that an application reports for its own TTL check.
#[derive(Debug, Clone, PartialEq)]
pub struct Heartbeat {
    /// The node of the check.
    pub node: NodeName,
    /// The check's id.
    pub id: CheckId,
    /// The status that the application reports.
    pub status: CheckStatus,
    /// The output that the application reports.
    pub output: String,
    /// The phase and the cause, if the application states them.
    pub condition: Option<Condition>,
    /// Measurements, which the check's limits are applied to.
    pub figures: Option<Figures>,
    /// The presence that the check depends on until the next heartbeat.
    pub presence: Option<PresenceId>,
}

/// Why a heartbeat was rejected.
#[derive(Debug, thiserror::Error)]
pub enum HeartbeatError {
    /// The check has no TTL.
    #[error("CheckID {0:?} does not have associated TTL")]
    NotTtl(CheckId),
    /// The check is unknown, or the registry could not be written.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// The handle; clones share one set of checks.
#[derive(Clone)]
pub struct Checks {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) settings: CheckSettings,
    pub(super) acl: Arc<Acl>,
    pub(super) scripts: Scripts,
    pub(super) state: Mutex<State>,
    presences: Arc<Presences>,
    /// Wakes the watcher: the next timer may now be earlier.
    pub(super) timer_moved: Notify,
    /// Notified whenever a TTL starts again.
    pub(super) renewed: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) timers: TtlTimers<Key>,
    /// The checks whose timers are about to fire because their process has ended.
    pub(super) ended: HashSet<Key>,
    pub(super) outputs: DelayedOutputs,
    /// The checks with a heartbeat or registration since the start, until the watcher has first
    /// seen this node lead.
    pub(super) renewed_early: Option<HashSet<Key>>,
    /// Recent measurements of TTL checks with limits.
    pub(super) qualities: HashMap<Key, Quality>,
}

impl CheckTimers for Checks {
    fn renew_check(
        &self,
        node: &NodeName,
        check: &CheckId,
        presence: Option<PresenceId>,
    ) -> HeartbeatOutcome {
        self.renew_local(&(node.folded(), check.clone()), presence)
    }

    fn lose_presence(&self, presence: PresenceId) {
        self.presence_lost(presence);
    }

    fn checks_registered(&self, node: &NodeName, checks: &[CheckId]) {
        self.start_timers(node, checks);
    }
}

impl Checks {
    /// The checks of a cluster; `watch` runs them.
    #[must_use]
    pub fn new(cluster: Cluster, settings: CheckSettings, acl: Arc<Acl>) -> Checks {
        let state = State {
            renewed_early: Some(HashSet::new()),
            ..State::default()
        };
        let scripts = Scripts::new(settings.scripts);
        let state = Mutex::new(state);
        let timer_moved = Notify::new();
        Checks {
            shared: Arc::new(Shared {
                cluster,
                settings,
                acl,
                scripts,
                state,
                timer_moved,
                renewed: Notify::new(),
                presences: Arc::default(),
            }),
        }
    }

    /// Sets the checks of this node's configuration files: their scripts are run even if others are
    /// not.
    pub fn set_own<'a>(&self, checks: impl Iterator<Item = &'a Check>) {
        self.shared.scripts.set_own(checks);
    }

    /// The permissions of an alias check.
    pub(super) fn reader(&self, registry: &Registry, alias: &CheckRow) -> Reader {
        let acl = &self.shared.acl;
        match &alias.details.reader {
            None => Reader {
                access: acl.definitions_access(registry),
                has_token: false,
            },
            Some(accessor) => Reader {
                access: acl.access_of(registry, accessor),
                has_token: true,
            },
        }
    }

    /// Checks that this node would run a check.
    ///
    /// # Errors
    /// For a script check, if scripts are disabled.
    pub fn allows(&self, check: &Check) -> Result<(), InvalidRequest> {
        let script = matches!(
            check.definition.as_deref(),
            Some(CheckDefinition {
                probe: Probe::Script { .. },
                ..
            })
        );
        if script && !self.shared.settings.scripts {
            let text = "Scripts are disabled on this agent from remote calls; to enable, \
                        configure 'enable_script_checks' to true";
            return Err(InvalidRequest(text.to_owned()));
        }
        Ok(())
    }

    /// Restarts the TTL timers of checks that were just registered.
    pub async fn registered(&self, node: &NodeName, ids: Vec<CheckId>) {
        let cluster = &self.shared.cluster;
        if cluster.is_leader() {
            self.start_timers(node, &ids);
        } else if !ids.is_empty()
            && let Err(error) = cluster.checks_registered(self, node.clone(), ids).await
        {
            // The registration is written. The next leader restarts every timer.
            debug!(
                error = &error as &dyn std::error::Error,
                "could not restart the check's TTL timer on the leader"
            );
        }
    }

    /// Restarts the TTL timers of checks, on the leader.
    pub fn start_timers(&self, node: &NodeName, ids: &[CheckId]) {
        let registry = self.shared.cluster.registry();
        for id in ids {
            if let Some(check) = registry.check(node, id.as_str()) {
                // The registration may come from a new process, so the old presence no longer
                // applies.
                self.bind(&key_of(check), None);
                self.shared.state.lock().note_renewed(&key_of(check));
                self.start_timer(check);
            }
        }
    }

    pub(super) fn start_timer(&self, check: &Check) {
        if let Some(ttl) = ttl_of(check) {
            let is_sooner =
                self.shared
                    .state
                    .lock()
                    .timers
                    .start(key_of(check), ttl, Instant::now());
            self.shared.renewed.notify_one();
            if is_sooner {
                self.shared.timer_moved.notify_one();
            }
        }
    }

    /// Restarts a timer that has fired without making its check critical: a heartbeat was being
    /// written, or the expiry could not be written. It would never fire again otherwise.
    pub(super) fn restart_if_missed(&self, check: &Check) {
        if check.status != CheckStatus::Critical
            && self.shared.state.lock().timers.has_fired(&key_of(check))
        {
            self.start_timer(check);
        }
    }

    /// Records a heartbeat of a TTL check: restarts its timer at the leader, and records the status
    /// and output that result from it.
    ///
    /// # Errors
    /// If the check is unknown (the application should register again), has no TTL, or the registry
    /// cannot be written.
    pub async fn heartbeat(&self, beat: Heartbeat) -> Result<(), HeartbeatError> {
        let cluster = &self.shared.cluster;
        let mut registry = cluster.registry();
        if registry.check(&beat.node, beat.id.as_str()).is_none() && !cluster.is_leader() {
            // The check may have been registered through another node a moment ago.
            registry = cluster.query(Consistency::Leader).await?.registry;
        }
        let Some(check) = registry.check(&beat.node, beat.id.as_str()) else {
            return Err(Error::Refused(Refusal::UnknownCheck(beat.id)).into());
        };
        if ttl_of(check).is_none() {
            return Err(HeartbeatError::NotTtl(beat.id));
        }

        // The timer is renewed before the status is written, so that a slow write does not let the
        // TTL expire. With a presence, an open request of the application, the leader also fails
        // the check as soon as that request ends.
        let key = key_of(check);
        let renewal = if cluster.is_leader() {
            self.renew_local(&key, beat.presence)
        } else {
            cluster
                .heartbeat(self, key.0.clone(), key.1.clone(), beat.presence)
                .await?
        };

        let finding = self.judge(&registry, &beat)?;
        // The write is skipped if the result equals this stored state.
        let stored = match renewal {
            // The expiry may be about to be written. So the heartbeat is written even if the
            // registry still shows the same status.
            HeartbeatOutcome::Late => None,
            // With `Unknown`, the leader has no timer for the check, so none can have expired.
            HeartbeatOutcome::InTime | HeartbeatOutcome::Unknown => Some(&**check),
        };
        self.record_result(key, stored, finding).await?;
        Ok(())
    }

    /// The status and output that a heartbeat results in.
    ///
    /// # Errors
    /// If the check is unknown or has no TTL.
    pub fn judge(&self, registry: &Registry, beat: &Heartbeat) -> Result<Finding, HeartbeatError> {
        let unknown = || Error::Refused(Refusal::UnknownCheck(beat.id.clone()));
        let check = registry
            .check(&beat.node, beat.id.as_str())
            .ok_or_else(unknown)?;
        let Some(definition) = check
            .definition
            .as_deref()
            .filter(|_| ttl_of(check).is_some())
        else {
            return Err(HeartbeatError::NotTtl(beat.id.clone()));
        };

        let output = truncate_output(beat.output.clone(), definition.output_max);
        let mut state = self.shared.state.lock();
        let (status, output) = state.assess(
            &key_of(check),
            definition,
            beat.figures,
            beat.status,
            output,
        );
        Ok(Finding {
            status,
            output: output.into(),
            condition: beat.condition.unwrap_or_else(|| condition_of(&beat.output)),
        })
    }

    /// Renews the TTL timer of a check, on the leader.
    pub fn renew_local(&self, key: &Key, presence: Option<PresenceId>) -> HeartbeatOutcome {
        let mut state = self.shared.state.lock();
        state.note_renewed(key);
        let Some(renewal) = state.timers.renew(key, Instant::now()) else {
            return HeartbeatOutcome::Unknown;
        };
        self.bind(key, presence);
        self.shared.renewed.notify_one();
        match renewal {
            ttl_timers::Renewal::InTime => HeartbeatOutcome::InTime,
            ttl_timers::Renewal::Late => {
                // The timer had left the queue, so the watcher does not wait for it.
                self.shared.timer_moved.notify_one();
                HeartbeatOutcome::Late
            }
        }
    }

    /// Records that the connection of a presence has ended, on the leader.
    pub fn presence_lost(&self, presence: PresenceId) {
        self.shared.presences.lose(presence);
    }

    pub(crate) fn shared_presences(&self) -> &Arc<Presences> {
        &self.shared.presences
    }

    pub(super) fn bind(&self, key: &Key, presence: Option<PresenceId>) {
        self.shared
            .presences
            .bind(&Dependent::Check(key.clone()), presence);
    }

    /// Lets the TTL of a check run out now.
    pub(crate) fn process_ended(&self, key: Key) {
        let mut state = self.shared.state.lock();
        state.timers.expire(&key, Instant::now());
        state.ended.insert(key);
        self.shared.timer_moved.notify_one();
    }

    /// Records the result of a check in the registry. A new status is written at once, a new output
    /// alone is usually delayed, and an unchanged result is dropped. `known` is the check's present
    /// row in the registry, if it can be relied on.
    pub(super) async fn record_result(
        &self,
        key: Key,
        known: Option<&CheckRow>,
        finding: Finding,
    ) -> Result<(), Error> {
        let Finding {
            status,
            output,
            condition,
        } = finding;
        let output = match self.shared.settings.output_max {
            0 => Text::default(),
            max if output.len() > max => clip(output.to_string(), max).into(),
            _ => output,
        };

        match known {
            Some(known) if known.status == status && known.output == output => {
                self.shared.state.lock().outputs.remove(&key);
                return Ok(());
            }
            // A check begins as critical, so its first failure changes no status; operators need
            // the reason at once.
            Some(known) if known.output.is_empty() && status != CheckStatus::Passing => {}
            // A failure that needs another remedy must not show the earlier one for minutes. And
            // callers still use an instance that only times out, so they must learn when that ends.
            Some(known) if known.details.condition != condition => {}
            // Only the output has changed. The random delay spreads the writes of many checks.
            Some(known) if known.status == status => {
                let interval = self.shared.settings.update_interval;
                let due = Instant::now() + interval.mul_f64(0.5 + fastrand::f64());
                self.shared.state.lock().outputs.put(key, output, due);
                self.shared.timer_moved.notify_one();
                return Ok(());
            }
            _ => {}
        }

        // A delayed output is older than this one, and must not overwrite it later.
        self.shared.state.lock().outputs.remove(&key);
        let finding = Finding {
            status,
            output,
            condition,
        };
        self.shared.cluster.propose(finding.update(key)).await?;
        Ok(())
    }

    /// The latest output of a check, if it is not in the registry yet.
    #[must_use]
    pub fn newest_output(&self, check: &Check) -> Option<Text> {
        self.shared.state.lock().outputs.newest(&key_of(check))
    }

    /// The number of presences that checks or sessions depend on; 0 unless this node leads.
    #[must_use]
    pub fn presences(&self) -> usize {
        self.shared.presences.table.lock().len()
    }
}

impl State {
    fn note_renewed(&mut self, key: &Key) {
        if let Some(heard) = &mut self.renewed_early {
            heard.insert(key.clone());
        }
    }

    /// Applies the limits of a check, if it has any, to the measurements of a heartbeat.
    fn assess(
        &mut self,
        key: &Key,
        definition: &CheckDefinition,
        figures: Option<Figures>,
        status: CheckStatus,
        output: String,
    ) -> (CheckStatus, String) {
        if definition.limits.is_empty() {
            return (status, output);
        }

        let figures = figures.unwrap_or_default();
        let quality = self
            .qualities
            .entry(key.clone())
            .or_insert_with(|| Quality::new(definition.limits.clone()));
        if *quality.limits() != definition.limits {
            *quality = Quality::new(definition.limits.clone());
        }

        if let Some(latency) = figures.latency {
            quality.observe(latency);
        }
        quality.judge(&figures, status, output)
    }
}

/// Truncates the output of a heartbeat and appends a note about it.
fn truncate_output(output: String, max: usize) -> String {
    let length = output.len();
    if length <= max {
        return output;
    }
    let kept = clip(output, max);
    format!("{kept} ... (captured {} of {length} bytes)", kept.len())
}
