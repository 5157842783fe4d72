//! The edges and workers that run or have vanished, and the applications that have crashed. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::api::traffic::{
    EdgeCertificate, EdgeRoute, EdgeState, ProcessExit, TrafficSummary,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of edges and workers, and that of crashes.
const PROCESSES_MAX: usize = 10_000;
/// How long a process is missed, unless another one replaces it.
const MISSED_FOR: Duration = Duration::from_secs(3600);
const CRASH_KEPT: Duration = Duration::from_secs(600);
/// A process that has run so long is no short job, and has not crashed at its start.
const STEADY_AFTER: Duration = Duration::from_secs(30);
/// The crashes that make a loop.
const LOOP_CRASHES: usize = 3;
/// The least time without a crash that ends a loop.
const LOOP_OVER_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Processes {
    /// By service and process.
    watched: BTreeMap<(String, String), Watched>,
    /// Oldest first.
    crashes: VecDeque<Crash>,
    swept: Option<Instant>,
}

#[derive(Debug)]
struct Watched {
    host: String,
    is_edge: bool,
    /// Those of its last summary.
    routes: Vec<EdgeRoute>,
    certificates: Vec<EdgeCertificate>,
    first_seen: Instant,
    last_seen: Instant,
    /// From when on its silence means that it is gone.
    due: Instant,
    /// Whether it has taken the place of one that is gone.
    is_successor: bool,
    /// When a process of its name last reported calls, as far as it has seen.
    called: Option<Instant>,
    /// Whether it is the last edge of its name, and was stopped while it had visitors.
    is_stopped: bool,
}

#[derive(Debug)]
struct Crash {
    service: String,
    host: String,
    exit: ProcessExit,
    at: Instant,
}

/// An edge or a worker.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct WatchedProcess {
    /// The service under whose name it calls.
    pub service: String,
    /// The name of its host; empty if it is unknown.
    pub host: String,
    /// False for a worker.
    pub edge: bool,
    /// The time since its last summary, if it is missed.
    pub missing_seconds: Option<u64>,
    /// Whether it is missed after a regular stop, as the last edge of its name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The last routes and certificates of an edge that is missed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_state: Option<EdgeState>,
}

/// The crashes of the applications of a service in the last ten minutes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCrashes {
    /// The service.
    pub service: String,
    /// Their number.
    pub times: usize,
    /// The host of the last one.
    pub host: String,
    /// How that one ended.
    pub exit: ProcessExit,
    /// The time since then.
    pub age_seconds: u64,
    /// Whether they go on, or have left the service down.
    pub looping: bool,
    /// Whether no process of the service stays up.
    pub down: bool,
}

impl ServiceCrashes {
    /// Such as `exited with 2 on h2, 9 times`.
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { exit, host, .. } = self;
        match self.times {
            1 => format!("{exit} on {host}"),
            times => format!("{exit} on {host}, {times} times"),
        }
    }
}

impl Watched {
    fn edge_state(&self) -> EdgeState {
        let mut state = EdgeState::default();
        state.host.clone_from(&self.host);
        state.routes.clone_from(&self.routes);
        state.certificates.clone_from(&self.certificates);
        state
    }
}

impl Processes {
    /// `interval` is the time until the next summary of the process.
    pub(super) fn note(&mut self, summary: &TrafficSummary, interval: Duration, now: Instant) {
        let Some(life) = &summary.life else { return };
        let key = (summary.caller.clone(), summary.process.clone());

        // A job that has succeeded is in order again, and so is an application that ran until its
        // stop.
        if life.exit.is_some_and(|exit| !exit.is_crash()) {
            self.crashes
                .retain(|it| it.service != summary.caller || it.host != life.host);
        }
        let crash = life.exit.filter(|exit| exit.is_crash());
        if let Some(exit) = crash {
            if self.crashes.len() == PROCESSES_MAX {
                self.crashes.pop_front();
            }
            self.crashes.push_back(Crash {
                service: summary.caller.clone(),
                host: life.host.clone(),
                exit,
                at: now,
            });
        }

        let known = self.watched.remove(&key);
        let first_seen = known.as_ref().map_or(now, |it| it.first_seen);
        // A worker that crashes after a long run is expected back. A failed job is not.
        let is_expected =
            life.exit.is_none() || (crash.is_some() && now >= first_seen + STEADY_AFTER);
        // The edge that stops last may not be the one that had the visitors.
        let has_calls = !summary.services.is_empty();
        let earlier = self.of(&summary.caller).map(|(_, it)| it).chain(&known);
        let called = has_calls
            .then_some(now)
            .or_else(|| earlier.filter_map(|it| it.called).max());
        let is_stopped = !is_expected
            && summary.edge.is_some()
            && called.is_some_and(|at| now < at + CRASH_KEPT)
            && self.of(&summary.caller).all(|(_, it)| now > it.due);

        self.forget_stopped(&summary.caller);
        let mut is_successor = known.is_some_and(|it| it.is_successor);
        is_successor =
            is_successor || self.replace_one(&summary.caller, &life.host, first_seen, now);

        if life.watched && (is_expected || is_stopped) && self.watched.len() < PROCESSES_MAX {
            let edge = summary.edge.clone().unwrap_or_default();
            let watched = Watched {
                host: life.host.clone(),
                is_edge: summary.edge.is_some(),
                routes: edge.routes,
                certificates: edge.certificates,
                first_seen,
                last_seen: now,
                due: now + 2 * interval,
                is_successor,
                called,
                is_stopped,
            };
            self.watched.insert(key, watched);
        }
    }

    fn forget_stopped(&mut self, service: &str) {
        let stopped = self.of(service).find(|(_, it)| it.is_stopped);
        if let Some(key) = stopped.map(|(key, _)| key.clone()) {
            self.watched.remove(&key);
        }
    }

    /// Forgets one process of a service that has been silent since another was `first_seen`, by
    /// preference one on the same host. If it still runs, its next summary brings it back.
    fn replace_one(
        &mut self,
        service: &str,
        host: &str,
        first_seen: Instant,
        now: Instant,
    ) -> bool {
        if now > first_seen + STEADY_AFTER {
            return false;
        }
        let is_late = |it: &Watched| now > it.last_seen + (it.due - it.last_seen) / 2;
        let gone = self
            .of(service)
            .filter(|(_, it)| it.last_seen < first_seen && is_late(it));
        let oldest = gone.min_by_key(|(_, it)| (it.host != host, it.last_seen));

        let Some(key) = oldest.map(|(key, _)| key.clone()) else {
            return false;
        };
        self.watched.remove(&key);
        true
    }

    fn of(&self, service: &str) -> impl Iterator<Item = (&(String, String), &Watched)> {
        let from = self.watched.range((service.to_owned(), String::new())..);
        from.take_while(move |((name, _), _)| name == service)
    }

    /// Forgets what is too old. It is called several times in each `interval`, so a longer gap is a
    /// pause of the leader, in which no process could report.
    pub(super) fn sweep(&mut self, interval: Duration, now: Instant) {
        let swept = *self.swept.get_or_insert(now);
        if now < swept + Duration::from_secs(1) {
            return;
        }
        self.swept = Some(now);

        if now > swept + interval {
            for process in self.watched.values_mut().filter(|it| it.due > swept) {
                process.due = now + 2 * interval;
            }
        }
        self.watched.retain(|_, it| now < it.due + MISSED_FOR);
        self.crashes.retain(|crash| now < crash.at + CRASH_KEPT);
    }

    pub(super) fn watched(&self, now: Instant) -> Vec<WatchedProcess> {
        let rows = self
            .watched
            .iter()
            .filter(|(_, it)| !it.is_stopped || now > it.due)
            .map(|((service, _), it)| WatchedProcess {
                service: service.clone(),
                host: it.host.clone(),
                edge: it.is_edge,
                missing_seconds: (now > it.due).then(|| (now - it.last_seen).as_secs()),
                stopped: it.is_stopped,
                last_state: (it.is_edge && now > it.due).then(|| it.edge_state()),
            });
        rows.collect()
    }

    /// The edges and the missed workers, by key. A worker that runs is left out, because a job may
    /// end regularly while no leader hears of it.
    pub(super) fn known(&self, now_s: u64, now: Instant) -> BTreeMap<String, KnownProcess> {
        let rows = self.watched.iter();
        let rows = rows.filter(|(_, it)| it.is_edge || now > it.due);
        rows.map(|((service, process), it)| {
            let is_missed = it.is_stopped || now > it.due;
            let silence_s = now.saturating_duration_since(it.last_seen).as_secs();
            let known = KnownProcess {
                service: service.clone(),
                host: it.host.clone(),
                is_edge: it.is_edge,
                missed_since: is_missed.then(|| now_s.saturating_sub(silence_s)),
                is_stopped: it.is_stopped,
                routes: it.routes.clone(),
                certificates: it.certificates.clone(),
            };
            (format!("{service}/{process}"), known)
        })
        .collect()
    }

    /// Watches a process that an earlier leader has known, unless it has reported already.
    pub(super) fn expect(
        &mut self,
        key: &str,
        known: &KnownProcess,
        interval: Duration,
        now_s: u64,
        now: Instant,
    ) {
        let ago = |time| now.checked_sub(time).unwrap_or(now);
        let silence = known.missed_since.map(|since| now_s.saturating_sub(since));
        let last_seen = ago(silence.map_or(interval, Duration::from_secs));
        let watched = Watched {
            host: known.host.clone(),
            is_edge: known.is_edge,
            routes: known.routes.clone(),
            certificates: known.certificates.clone(),
            first_seen: ago(STEADY_AFTER).min(last_seen),
            last_seen,
            // One that has run gets more time than usual, because it must first find the leader.
            due: silence.map_or(now + 4 * interval, |_| last_seen + 2 * interval),
            is_successor: true,
            called: None,
            is_stopped: known.is_stopped,
        };

        let process = key.get(known.service.len() + 1..).unwrap_or_default();
        let key = (known.service.clone(), process.to_owned());
        self.watched.entry(key).or_insert(watched);
    }

    /// `stays_up` says whether a service has a usable instance that is at least so old.
    pub(super) fn crashes(
        &self,
        stays_up: impl Fn(&str, Duration) -> bool,
        now: Instant,
    ) -> Vec<ServiceCrashes> {
        let mut by_service = BTreeMap::<&str, Vec<&Crash>>::new();
        for crash in &self.crashes {
            by_service.entry(&crash.service).or_default().push(crash);
        }

        let mut rows = Vec::new();
        for (service, crashes) in by_service {
            let first = crashes[0];
            let last = crashes[crashes.len() - 1];
            let gap = (last.at - first.at) / (crashes.len() as u32 - 1).max(1);

            // A process from before the first crash has not had any.
            let steady = STEADY_AFTER.min(now - first.at);
            let has_worker = self
                .of(service)
                .any(|(_, it)| !it.is_stopped && now <= it.due && now >= it.first_seen + steady);
            let down = !has_worker && !stays_up(service, steady);
            let goes_on = now < last.at + LOOP_OVER_AFTER.max(2 * gap);
            rows.push(ServiceCrashes {
                service: service.to_owned(),
                times: crashes.len(),
                host: last.host.clone(),
                exit: last.exit,
                age_seconds: (now - last.at).as_secs(),
                looping: crashes.len() >= LOOP_CRASHES && (goes_on || down),
                down,
            });
        }
        rows
    }
}
