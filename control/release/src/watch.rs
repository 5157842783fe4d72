//! Collects the evidence of each release, from traffic summaries and from the checks of its
//! instances.
//!
//! The evidence is only in memory. A new leader collects it again, so the present step starts over.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use callboard_diagnosis::traffic::{Flow, RefusedReporter};
use callboard_proto::api::agent::OWNER_META;
use callboard_proto::api::traffic::{ComparedService, ProcessLife, ServiceCalls, TrafficSummary};
use callboard_proto::check::SERVICE_MAINTENANCE;
use callboard_proto::condition::Phase;
use callboard_proto::{CheckStatus, Instance, InstanceId, NodeName, ports};
use callboard_registry::Registry;
use parking_lot::Mutex;

use crate::changed_routes::ChangedRoutes;
use crate::crashes::{Crashes, Health, InstanceKey, InstanceStatus};
use crate::evidence::{Evidence, Side, Source, WINDOW};
use crate::fleet::{Fleet, Group};
use crate::neighbors::{self, Neighbors};
use crate::release::{Release, ReleaseState};
use crate::summary;

/// How long the report of a caller that does not mark its requests keeps out those of servers.
const UNMARKED: Duration = WINDOW.saturating_mul(3);

/// The releases in effect, by the lower-case name of their service.
#[derive(Default)]
pub(crate) struct Watches(Mutex<HashMap<String, ReleaseWatch>>);

/// A release as the leader saw it last.
pub(crate) struct ReleaseWatch {
    pub(crate) release: Release,
    pub(crate) fleet: Fleet,
    pub(crate) evidence: Evidence,
    pub(crate) neighbors: Neighbors,
    /// The callers whose calls the servers report too, each with the time of its last summary.
    unmarked: HashMap<String, Instant>,
}

impl Watches {
    /// Updates what the leader keeps in memory about a release: its present step, its instances,
    /// and which of them have crashed or keep failing calls.
    pub(crate) fn follow(&self, registry: &Registry, release: &Release, now: Instant) {
        let mut fresh = ReleaseWatch::new(registry, release, now);
        let key = release.service.folded().to_string();
        let mut watches = self.0.lock();

        // What was collected for this same release is carried over.
        if let Some(last) = watches
            .remove(&key)
            .filter(|it| it.release.id == release.id)
        {
            fresh.unmarked = last.unmarked;
            // The evidence starts afresh when the release begins or ceases to be judged, so that
            // one that is resumed after a failure gets a new chance.
            if last.release.state.is_guarded() == release.state.is_guarded() {
                fresh.neighbors = last.neighbors;
                let started = std::mem::replace(&mut fresh.evidence, last.evidence).started;
                if last.release.started_ms != release.started_ms {
                    fresh.evidence.started = started;
                }
            } else {
                fresh.neighbors.baseline = last.neighbors.baseline;
            }
        }

        // The instances are compared with the last look, which shows their crashes.
        let ReleaseWatch {
            fleet,
            evidence,
            neighbors,
            ..
        } = &mut fresh;
        if evidence.step.percent != release.percent {
            neighbors.begin_step(evidence.step.percent, release.percent, now);
            evidence.begin_step(release.percent, now);
        }
        observe_crashes(registry, &fleet.old, &mut evidence.old_crashes, now);
        observe_crashes(registry, &fleet.new, &mut evidence.new_crashes, now);
        for (group, failing) in [
            (&fleet.old, &mut evidence.old_failing),
            (&fleet.new, &mut evidence.new_failing),
        ] {
            failing.retain(|key| group.keys.contains(key) && is_usable(registry, key));
        }
        // Failing instances that callers have stopped trying are forgotten, but only new ones: at
        // 100 % callers try no old instance at all.
        evidence.new_failing.forget_untried(now);
        watches.insert(key, fresh);
    }

    /// Shows a release the calls around its service, if it needs them.
    pub(crate) fn look_around(
        &self,
        service: &str,
        flows: impl FnOnce() -> Vec<Flow>,
        now: Instant,
    ) {
        let is_needed = self.with(service, |watched| {
            watched.is_some_and(|it| match it.release.state {
                ReleaseState::Prepared => it.neighbors.needs_baseline(&it.release, now),
                state => state.is_guarded(),
            })
        });
        if !is_needed {
            return;
        }

        // They are read without the lock, for which every summary would wait.
        let flows = flows();
        if let Some(watched) = self.0.lock().get_mut(&key_of(service)) {
            neighbors::look(
                &watched.release,
                &watched.evidence,
                &mut watched.neighbors,
                &flows,
                now,
            );
        }
    }

    /// Counts the calls that a process has served, and its calls to the services that it may read.
    /// Returns those of these services whose versions are being compared, or soon will be.
    pub(crate) fn observe(
        &self,
        summary: &TrafficSummary,
        may_read: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Vec<ComparedService> {
        let mut watches = self.0.lock();
        if watches.is_empty() {
            return Vec::new();
        }

        if let Some(ProcessLife {
            owner: Some(owner),
            exit: Some(exit),
            ..
        }) = &summary.life
            && let Some(watched) = watches.get_mut(&key_of(&summary.caller))
        {
            watched.evidence.old_crashes.exited(owner, *exit, now);
            watched.evidence.new_crashes.exited(owner, *exit, now);
        }

        for calls in &summary.services {
            if let Some(watched) = watches.get_mut(&key_of(&calls.service))
                && may_read(&calls.service)
            {
                watched.note_caller(summary, calls, now);
                watched.count(Source::Callers, calls, now);
            }
        }
        for served in &summary.served {
            if let Some(watched) = watches.get_mut(&key_of(&served.calls.service))
                && !watched.is_reported_by(served.caller.as_deref(), now)
            {
                watched.count(Source::Servers, &served.calls, now);
            }
        }

        let served = summary.served.iter().map(|row| &row.calls);
        let services = summary
            .services
            .iter()
            .chain(served)
            .map(|calls| &calls.service);
        services
            .filter(|service| may_read(service))
            .filter_map(|service| watches.get(&key_of(service))?.compared(service))
            .collect()
    }

    /// Takes the reporters whose summaries the leader refuses at present.
    pub(crate) fn set_refused(&self, refused: &[RefusedReporter]) {
        for (key, watched) in self.0.lock().iter_mut() {
            watched.evidence.refused_reporters = refused
                .iter()
                .filter(|it| it.services.iter().any(|service| key_of(service) == *key))
                .map(|it| it.reporter.clone())
                .collect();
        }
    }

    /// Reads what is known about the release of a service.
    pub(crate) fn with<T>(
        &self,
        service: &str,
        read: impl FnOnce(Option<&ReleaseWatch>) -> T,
    ) -> T {
        read(self.0.lock().get(&key_of(service)))
    }

    /// Drops the evidence of all services but these.
    pub(crate) fn retain(&self, services: &[String]) {
        self.0.lock().retain(|key, _| {
            services
                .iter()
                .any(|service| service.eq_ignore_ascii_case(key))
        });
    }
}

impl ReleaseWatch {
    /// A release without evidence.
    pub(crate) fn new(registry: &Registry, release: &Release, now: Instant) -> Self {
        // A stored release may lack the time of its start.
        let age = match release.started_ms {
            0 => Duration::ZERO,
            started_ms => Duration::from_millis(now_ms().saturating_sub(started_ms)),
        };
        Self {
            release: release.clone(),
            fleet: Fleet::read(registry, release),
            evidence: Evidence {
                started: now.checked_sub(age).unwrap_or(now),
                changed: ChangedRoutes(release.details.changed_routes.clone()),
                ..Evidence::new(release.percent, now)
            },
            neighbors: Neighbors::new(now),
            unmarked: HashMap::new(),
        }
    }

    fn compared(&self, service: &str) -> Option<ComparedService> {
        let Release { state, details, .. } = &self.release;
        if !state.is_guarded() && *state != ReleaseState::Prepared {
            return None;
        }

        let mut compared = ComparedService::default();
        service.clone_into(&mut compared.service);
        compared.changed_routes.clone_from(&details.changed_routes);
        Some(compared)
    }

    fn note_caller(&mut self, summary: &TrafficSummary, calls: &ServiceCalls, now: Instant) {
        if !calls.marked {
            self.unmarked.retain(|_, last| now < *last + UNMARKED);
            self.unmarked.insert(summary.caller.clone(), now);
        }
    }

    /// Whether calls that a server has seen may be in the summaries of their caller too. Outside
    /// the mesh, a server does not know which caller that is.
    ///
    /// The figures of `top` subtract such calls instead. That keeps the totals right, but only
    /// estimates which of the calls were bad, and a release must not be aborted by an estimate.
    fn is_reported_by(&self, caller: Option<&str>, now: Instant) -> bool {
        self.unmarked
            .iter()
            .any(|(name, last)| now < *last + UNMARKED && caller.is_none_or(|it| it == name))
    }

    /// Adds the calls that one caller or server has reported for the service to the evidence of the
    /// release, each under the version of the instance that it reached.
    pub(crate) fn count(&mut self, source: Source, calls: &ServiceCalls, now: Instant) {
        // At 0 % there is nothing to compare, and a decided release needs no evidence.
        let Release { state, percent, .. } = self.release;
        if percent == 0 || !state.is_guarded() && state != ReleaseState::Held {
            return;
        }

        // Calls to an instance of neither version do not count.
        let mut old = Side::default();
        let mut new = Side::default();
        for row in &calls.endpoints {
            let key = (row.node.clone(), row.id.clone());
            let evidence = &mut self.evidence;
            let is_new = self.fleet.new.keys.contains(&key);
            if is_new {
                evidence.moves.add(summary::moves(row));
            }
            let row = &summary::without_intended(row, evidence);

            let (side, crashes, failing) = if is_new {
                (
                    &mut new,
                    &mut evidence.new_crashes,
                    &mut evidence.new_failing,
                )
            } else if self.fleet.old.keys.contains(&key) {
                (
                    &mut old,
                    &mut evidence.old_crashes,
                    &mut evidence.old_failing,
                )
            } else {
                continue;
            };

            side.add(summary::side(row, &calls.routes));
            // Callers soon avoid a broken instance, so it hardly shows in its version's totals. The
            // failures of each instance are therefore tracked too.
            failing.note(&key, row, now);
            if summary::was_refused(row) {
                crashes.refused_at(&key, now);
            }
        }
        if old.calls.all + new.calls.all > 0.0 {
            self.evidence.add(source, old, new, now);
        }
    }
}

/// Calls to a named port belong to the release of their service.
fn key_of(service: &str) -> String {
    ports::split(service).0.to_ascii_lowercase()
}

/// The time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(callboard_cluster::acl::now().as_millis()).unwrap_or(u64::MAX)
}

fn observe_crashes(registry: &Registry, group: &Group, crashes: &mut Crashes, now: Instant) {
    let present: Vec<_> = group
        .instances
        .iter()
        .filter_map(|key| status_of(registry, key))
        .collect();
    crashes.observe(&present, |key| status_of(registry, key).is_some(), now);
}

fn is_usable(registry: &Registry, key: &InstanceKey) -> bool {
    status_of(registry, key).is_some_and(|it| it.health == Health::Usable)
}

/// Returns none for an instance that is not registered.
fn status_of(registry: &Registry, key: &InstanceKey) -> Option<InstanceStatus> {
    let (node, id) = key;
    let node = NodeName::parse(node).ok()?;
    let instance = registry.instance(&node, id)?;
    Some(InstanceStatus {
        key: key.clone(),
        created: instance.created.0,
        owner: instance.meta.get(OWNER_META).map(ToString::to_string),
        health: health(registry, &node, instance),
    })
}

fn health(registry: &Registry, node: &NodeName, instance: &Instance) -> Health {
    let checks = registry
        .checks_of(node, &InstanceId::none())
        .chain(registry.checks_of(node, &instance.id))
        .filter(|check| !check.is_hold());

    let mut health = Health::Usable;
    for check in checks {
        let is_critical = check.status == CheckStatus::Critical;
        if is_critical
            && (check.id.as_str().starts_with(SERVICE_MAINTENANCE) || check.instance.is_none())
        {
            return Health::Excused;
        }

        if check.details.condition.phase == Phase::Draining {
            health = Health::Draining;
        } else if is_critical && health == Health::Usable {
            health = Health::Failing;
        }
    }
    health
}
