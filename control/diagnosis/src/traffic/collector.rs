//! Everything that the leader keeps of summaries, and the way of a summary into it.
//!
//! The calls that a process has made count at once. Those that it has served first wait in the
//! ledger, which takes out what their callers report too.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::api::known_process::KnownProcess;
use callboard_proto::api::traffic::{TrafficReceipt, TrafficSummary};

use super::arrival::{count_at_end, drop_release_details, rows_mut};
use super::ledger::Ledger;
use super::processes::{Processes, ServiceCrashes, WatchedProcess};
use super::refusals::{Refusals, RefusedReporter};
use super::rows::OUTSIDE;
use super::samples::{Samples, ServiceSamples};
use super::table::TrafficTable;
use super::timeline::{Timelines, Window};

/// How long a history needs to show a quiet problem.
const YOUNG_FOR: Duration = Duration::from_secs(120);

/// The traffic of a datacenter, as its leader knows it.
#[derive(Debug, Default)]
pub struct Traffic {
    table: TrafficTable,
    ledger: Ledger,
    timelines: Timelines,
    samples: Samples,
    refusals: Refusals,
    processes: Processes,
    term: u64,
}

impl Traffic {
    /// Starts again if this is a new term of the leader. The time under another leader would look
    /// like one without calls, in which all processes have vanished.
    pub fn in_term(&mut self, term: u64) -> &mut Self {
        if term > self.term {
            self.term = term;
            self.table = TrafficTable::default();
            self.processes = Processes::default();
        }
        self.timelines.in_term(term);
        self
    }

    /// Takes a valid summary whose token may write its caller and its served services. `may_read`
    /// tells which services that token may read.
    pub fn put(
        &mut self,
        mut summary: TrafficSummary,
        may_read: impl Fn(&str) -> bool,
        now: Instant,
    ) -> TrafficReceipt {
        self.settle(now);
        self.refusals.accepted(&summary, now);

        let interval = self.interval();
        self.processes.note(&summary, interval, now);
        drop_release_details(&mut summary);
        let has_room = self.ledger.enter(&mut summary, &may_read, interval, now);
        if !has_room {
            self.table.note_full(now);
        }

        self.record(&mut summary, now);
        let mut receipt = self.table.put(summary, may_read, now);
        receipt.stored &= has_room;
        receipt
    }

    /// Notes that the token of a summary may not write `reporter`. `services` are those of the
    /// summary that the token may read.
    pub fn refuse(&mut self, reporter: &str, process: &str, services: Vec<String>, now: Instant) {
        self.refusals.note(reporter, process, services, now);
    }

    /// The services whose processes have lately been refused a report.
    #[must_use]
    pub fn refused_reporters(&self, now: Instant) -> Vec<RefusedReporter> {
        self.refusals.list(now)
    }

    /// The edges and workers that run, or are missed.
    #[must_use]
    pub fn processes(&self, now: Instant) -> Vec<WatchedProcess> {
        self.processes.watched(now)
    }

    /// The processes that the next leader should expect, by key. `now_s` is in seconds since 1970.
    #[must_use]
    pub fn known(&self, now_s: u64, now: Instant) -> BTreeMap<String, KnownProcess> {
        self.processes.known(now_s, now)
    }

    /// Takes over one of those from an earlier leader.
    pub fn expect(&mut self, key: &str, known: &KnownProcess, now_s: u64, now: Instant) {
        self.processes
            .expect(key, known, self.interval(), now_s, now);
    }

    /// The services whose applications have lately crashed. `stays_up` says whether a service has a
    /// usable instance that is at least so old.
    pub fn crashes(
        &self,
        stays_up: impl Fn(&str, Duration) -> bool,
        now: Instant,
    ) -> Vec<ServiceCrashes> {
        self.processes.crashes(stays_up, now)
    }

    /// The age of the history in seconds, while it is young because there has been an election.
    #[must_use]
    pub fn young_seconds(&self, now: Instant) -> Option<u64> {
        let age = self.table.history.age(now)?;
        (self.term > 1 && age < YOUNG_FOR).then_some(age.as_secs())
    }

    /// The time between two summaries that processes are asked to keep.
    #[must_use]
    pub fn interval_ms(&self) -> u32 {
        self.table.interval_ms()
    }

    /// The last summaries, as a copy that needs no lock.
    pub fn at(&mut self, now: Instant) -> TrafficTable {
        self.settle(now);
        self.table.at(now)
    }

    /// The last hour of a service, or as much of it as is known.
    pub fn window(&mut self, service: &str, now: Instant) -> Window {
        self.settle(now);
        self.timelines.window(service, now)
    }

    /// The sampled calls to a service.
    pub fn samples(&mut self, service: &str, now: Instant) -> ServiceSamples {
        self.settle(now);
        self.samples.of(service, now)
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms().into())
    }

    /// Counts the served calls that have waited long enough.
    fn settle(&mut self, now: Instant) {
        while let Some(mut settled) = self.ledger.next_settled(now) {
            self.record(&mut settled.summary, settled.arrived);
            let held = settled.due - settled.arrived;
            self.table.put_served(settled.summary, held, settled.due);
        }
        self.processes.sweep(self.interval(), now);
        self.ledger.sweep(self.interval(), now);
    }

    /// Adds a summary to the timelines, and moves its sampled calls out of it into `samples`.
    fn record(&mut self, summary: &mut TrafficSummary, arrived: Instant) {
        for calls in rows_mut(summary) {
            count_at_end(calls);
        }

        let interval = self.interval();
        let complete_after = interval + self.ledger.delay(interval);
        self.timelines.add(summary, complete_after, arrived);

        for calls in &mut summary.services {
            self.samples.take(&summary.caller, calls, arrived);
        }
        for row in &mut summary.served {
            let caller = row.caller.as_deref().unwrap_or(OUTSIDE);
            self.samples.take(caller, &mut row.calls, arrived);
        }
    }
}
