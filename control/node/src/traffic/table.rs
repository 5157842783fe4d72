//! The last summary of each process, within a bound on memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_proto::ServiceName;
use callboard_proto::api::traffic::{
    ENDPOINTS_MAX, EndpointCalls, FAILURE_TEXT_MAX, FAILURES_MAX, FailureCount, INTERVAL_MS,
    SERVICES_MAX, ServiceCalls, TrafficReceipt, TrafficSummary,
};
use imbl::OrdMap;
use tracing::warn;

use super::counts::{Counts, LastCalls};

/// The maximum memory of all summaries, in bytes.
const SIZE_MAX: usize = 64 << 20;
/// The maximum number of pairs of caller and service that are remembered, and that a report lists.
pub(super) const PAIRS_MAX: usize = 20_000;
/// How long a pair without calls stays listed.
const PAIR_KEPT: Duration = Duration::from_secs(300);
/// The interval grows by this for each process, so that the leader gets about 200 summaries a
/// second at most.
const MS_PER_PROCESS: usize = 5;
/// The longest interval that processes accept, in milliseconds.
const INTERVAL_MAX_MS: usize = 300_000;
/// The longest name of a process, in bytes.
const PROCESS_MAX: usize = 64;
/// How long a refused summary is reported.
const FULL_FOR: Duration = Duration::from_secs(60);

/// The summaries. A clone is cheap, so that a report is made without a lock.
#[derive(Debug, Clone, Default)]
pub struct TrafficTable {
    /// By caller and process.
    pub(super) summaries: OrdMap<(String, String), Stored>,
    /// By caller and service.
    pub(super) pairs: OrdMap<(String, String), Pair>,
    /// When a summary was last refused for lack of memory, if that was lately.
    pub(super) full: Option<Instant>,
    size: usize,
    swept: Option<Instant>,
}

#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) summary: Arc<TrafficSummary>,
    /// A bit for each of its services that its token may read.
    readable: u128,
    size: usize,
    expires: Instant,
}

/// The recent calls of a caller to a service.
#[derive(Debug, Clone)]
pub(super) struct Pair {
    pub(super) last: LastCalls,
    /// The most frequent failure of the last summary that had one.
    pub(super) failure: Option<FailureCount>,
    reported: Instant,
}

/// Checks a summary.
///
/// # Errors
/// Names the invalid field and what is accepted.
pub fn validate(summary: &TrafficSummary) -> Result<(), String> {
    ServiceName::parse(&summary.caller).map_err(|error| format!("Invalid Caller: {error}"))?;
    if !(1..=PROCESS_MAX).contains(&summary.process.len()) {
        return Err(format!("Invalid Process: it has 1 to {PROCESS_MAX} bytes"));
    }
    if summary.period_ms == 0 {
        return Err("Invalid PeriodMs: it is at least 1".to_owned());
    }
    let endpoints: usize = summary
        .services
        .iter()
        .map(|calls| calls.endpoints.len())
        .sum();
    if summary.services.len() > SERVICES_MAX || endpoints > ENDPOINTS_MAX {
        return Err(format!(
            "Invalid Services: at most {SERVICES_MAX}, with {ENDPOINTS_MAX} endpoints together"
        ));
    }
    for calls in &summary.services {
        ServiceName::parse(&calls.service).map_err(|error| format!("Invalid Service: {error}"))?;
        let is_text = |text: &str| {
            text.len() <= FAILURE_TEXT_MAX && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        };
        if calls.failures.len() > FAILURES_MAX
            || !calls
                .failures
                .iter()
                .all(|row| is_text(&row.cause) && is_text(&row.route))
        {
            return Err(format!(
                "Invalid Failures: at most {FAILURES_MAX}, with texts of {FAILURE_TEXT_MAX} \
                 printable ASCII characters"
            ));
        }
    }
    Ok(())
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
        self.remove(&key);
        let size = size(&summary);
        let mut receipt = TrafficReceipt::default();
        receipt.next_ms = self.interval_ms();
        receipt.detailed = true;
        receipt.stored = self.size + size <= SIZE_MAX;
        if !receipt.stored {
            if self.full.replace(now).is_none() {
                warn!(
                    bytes_max = SIZE_MAX,
                    "the table of traffic summaries is full; metrics are incomplete"
                );
            }
            return receipt;
        }
        for calls in &summary.services {
            let pair = (summary.caller.clone(), calls.service.clone());
            if self.pairs.len() < PAIRS_MAX || self.pairs.contains_key(&pair) {
                let pair = self.pairs.entry(pair).or_insert_with(|| Pair {
                    last: LastCalls::default(),
                    failure: None,
                    reported: now,
                });
                pair.reported = now;
                pair.failure = calls
                    .failures
                    .iter()
                    .max_by_key(|row| row.calls)
                    .cloned()
                    .or(pair.failure.take());
                pair.last.push(
                    Counts::new(calls.calls, calls.errors, calls.unanswered),
                    now,
                );
            }
        }
        // One summary may be lost.
        let expires = now + Duration::from_millis(receipt.next_ms.into()) * 5 / 2;
        self.size += size;
        let readable = summary.services.iter().rfold(0, |bits, calls| {
            bits << 1 | u128::from(may_read(&calls.service))
        });
        self.summaries.insert(
            key,
            Stored {
                summary: Arc::new(summary),
                readable,
                size,
                expires,
            },
        );
        receipt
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

    fn remove(&mut self, key: &(String, String)) {
        self.size -= self.summaries.remove(key).map_or(0, |stored| stored.size);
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
        for (key, _) in self
            .summaries
            .clone()
            .iter()
            .filter(|(_, stored)| stored.expires <= now)
        {
            self.remove(key);
        }
        for (key, _) in self
            .pairs
            .clone()
            .iter()
            .filter(|(_, pair)| pair.reported + PAIR_KEPT <= now)
        {
            self.pairs.remove(key);
        }
    }
}

/// The approximate memory of a summary in the table.
fn size(summary: &TrafficSummary) -> usize {
    let of_service = |calls: &ServiceCalls| {
        let names: usize = calls
            .endpoints
            .iter()
            .map(|endpoint| endpoint.id.len() + endpoint.node.len())
            .sum();
        let failures =
            calls.failures.capacity() * (size_of::<FailureCount>() + 2 * FAILURE_TEXT_MAX);
        calls.service.len()
            + failures
            + calls.endpoints.capacity() * size_of::<EndpointCalls>()
            + names
    };
    let services = summary.services.capacity() * size_of::<ServiceCalls>();
    512 + 2 * summary.caller.len()
        + services
        + summary.services.iter().map(of_service).sum::<usize>()
}
