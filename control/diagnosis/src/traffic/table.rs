//! The last summary of each process, which has its present state, and the history of
//! them all. Both have a bound on memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_proto::api::traffic::{INTERVAL_MS, ServiceCalls, TrafficReceipt, TrafficSummary};
use imbl::OrdMap;
use tracing::warn;

use super::arrival::rows_mut;
use super::history::{Caller, History};
use super::rows::{OUTSIDE, rows, size};
use super::volume::Period;

/// The maximum memory of all summaries, in bytes.
const SIZE_MAX: usize = 64 << 20;
/// The interval grows by this for each process, so that the leader gets about 200 summaries a
/// second at most.
const MS_PER_PROCESS: usize = 5;
/// The longest interval that processes accept, in milliseconds.
const INTERVAL_MAX_MS: usize = 300_000;
/// How long a refused summary is reported.
const FULL_FOR: Duration = Duration::from_secs(60);

/// The summaries. A clone is cheap, so that a report is made without a lock.
#[derive(Debug, Clone, Default)]
pub struct TrafficTable {
    /// The calls that each process has made, by caller and process.
    pub(super) summaries: OrdMap<(String, String), StoredSummary>,
    /// The calls that it has served and no caller reports, by the same key. They are kept apart
    /// because they count later, and are no votes in verdicts.
    pub(super) served: OrdMap<(String, String), StoredSummary>,
    pub(super) history: History,
    /// When a summary was last refused for lack of memory, if that was lately.
    pub(super) full: Option<Instant>,
    size: usize,
    swept: Option<Instant>,
}

#[derive(Debug, Clone)]
pub(super) struct StoredSummary {
    pub(super) summary: Arc<TrafficSummary>,
    /// A bit for each of its services that its token may read.
    readable: u128,
    size: usize,
    /// When it began to count, and how long the ledger had held it back.
    pub(super) counted: Instant,
    pub(super) held: Duration,
    expires: Instant,
}

impl TrafficTable {
    /// Replaces the last summary of a process by a valid one. `may_read` tells which services its
    /// token may read.
    pub fn put(
        &mut self,
        summary: TrafficSummary,
        may_read: impl Fn(&str) -> bool,
        now: Instant,
    ) -> TrafficReceipt {
        self.expire(now);
        let key = (summary.caller.clone(), summary.process.clone());
        let last = self.summaries.remove(&key);

        let mut receipt = TrafficReceipt::default();
        receipt.next_ms = self.interval_ms();
        receipt.detailed = true;
        receipt.diagnoses = true;
        receipt.counts_good_calls = true;
        if let Some(mut stored) = self.admit(summary, last, &may_read, Duration::ZERO, now) {
            // Bit `n` is that of the `n`th service.
            stored.readable = stored.summary.services.iter().rfold(0, |bits, calls| {
                bits << 1 | u128::from(may_read(&calls.service))
            });
            self.summaries.insert(key, stored);
            receipt.stored = true;
        }
        receipt
    }

    /// Replaces the calls that a process has served, which the ledger has `held` back until now.
    pub(super) fn put_served(&mut self, summary: TrafficSummary, held: Duration, now: Instant) {
        let key = (summary.caller.clone(), summary.process.clone());
        let last = self.served.remove(&key);
        if summary.served.is_empty() {
            self.size -= last.map_or(0, |stored| stored.size);
        } else if let Some(stored) = self.admit(summary, last, |_| true, held, now) {
            self.served.insert(key, stored);
        }
    }

    /// Notes that calls were dropped for lack of memory.
    pub(super) fn note_full(&mut self, now: Instant) {
        if self.full.replace(now).is_none() {
            warn!(
                bytes_max = SIZE_MAX,
                "the table of traffic summaries is full; metrics are incomplete"
            );
        }
    }

    /// The time between two summaries that processes are asked to keep.
    #[must_use]
    pub fn interval_ms(&self) -> u32 {
        INTERVAL_MS.max((self.summaries.len() * MS_PER_PROCESS).min(INTERVAL_MAX_MS) as u32)
    }

    /// The table without what has expired.
    pub fn at(&mut self, now: Instant) -> Self {
        self.expire(now);
        self.clone()
    }

    /// The calls to those services that their reporter may read. A process cannot have called any
    /// other.
    pub(super) fn readable_calls(&self) -> impl Iterator<Item = &ServiceCalls> {
        self.summaries.values().flat_map(|stored| {
            let numbered = stored.summary.services.iter().zip(0..u128::BITS);
            numbered
                .filter(|(_, bit)| stored.readable >> bit & 1 == 1)
                .map(|(calls, _)| calls)
        })
    }

    /// Reserves the memory of a summary and adds it to the history; none if the table is full.
    /// It takes the place of the `last` one of its process.
    fn admit(
        &mut self,
        mut summary: TrafficSummary,
        last: Option<StoredSummary>,
        may_read: impl Fn(&str) -> bool,
        held: Duration,
        now: Instant,
    ) -> Option<StoredSummary> {
        self.size -= last.as_ref().map_or(0, |stored| stored.size);
        let fresh = last.map(|stored| now.saturating_duration_since(stored.counted));
        let period = Period {
            length_s: f64::from(summary.period_ms) / 1000.0,
            fresh_s: fresh.map_or(f64::INFINITY, |it| it.as_secs_f64()),
            held_s: held.as_secs_f64(),
        };

        for (name, calls) in rows(&summary) {
            let caller = Caller {
                name,
                is_credible: may_read(&calls.service),
                is_public: name == OUTSIDE || summary.edge.is_some(),
                period,
            };
            if !self.history.add(caller, calls, now) {
                self.note_full(now);
            }
        }
        // Only the history needs these.
        for calls in rows_mut(&mut summary) {
            calls.routes = Vec::new();
            calls.failures = Vec::new();
            calls.retried = Vec::new();
        }

        let size = size(&summary);
        if self.size + size > SIZE_MAX {
            self.note_full(now);
            return None;
        }
        self.size += size;

        Some(StoredSummary {
            summary: Arc::new(summary),
            readable: 0,
            size,
            counted: now,
            held,
            // Two and a half intervals, so that one summary may be lost.
            expires: now + Duration::from_millis(self.interval_ms().into()) * 5 / 2,
        })
    }

    /// Removes what is too old, at most once a second.
    fn expire(&mut self, now: Instant) {
        if self
            .swept
            .is_some_and(|swept| now < swept + Duration::from_secs(1))
        {
            return;
        }
        self.swept = Some(now);

        self.full.take_if(|refused| *refused + FULL_FOR <= now);

        // The clones share their nodes with the maps, and let the loops remove from them.
        for summaries in [&mut self.summaries, &mut self.served] {
            let all = summaries.clone();
            for (key, stored) in all.iter().filter(|(_, stored)| stored.expires <= now) {
                self.size -= stored.size;
                summaries.remove(key);
            }
        }
        self.history.expire(now);
    }
}
