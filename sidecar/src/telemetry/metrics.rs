//! The counters behind the sidecar's metrics.
//!
//! They are plain atomics, one set for each upstream and worker, assigned when an upstream is
//! opened: a request writes only to memory of its own thread, without a lookup, a lock or a label
//! map. `scrape` adds them up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use callboard::call::CallCounts;
use callboard_proto::api::traffic::{BOUNDS_US, Durations};
use http::StatusCode;
use serde::Serialize;

use crate::outcome::{CallOutcome, Failure};

/// Status classes. The last one counts requests without a response from an instance.
pub(super) const CLASSES: [&str; 6] = ["1xx", "2xx", "3xx", "4xx", "5xx", "error"];

/// The counters of one worker for one upstream, on cache lines of their own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Counters {
    pub(super) classes: [AtomicU64; CLASSES.len()],
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    pub(super) duration_us: AtomicU64,
    pub(super) failures: [AtomicU64; Failure::ALL.len()],
    pub(super) outcomes: [AtomicU64; CallOutcome::ALL.len()],
    /// Tunnels and raw connections opened.
    pub(crate) tunnels: AtomicU64,
    /// Bytes copied from clients to instances.
    pub(crate) bytes_out: AtomicU64,
    /// Bytes copied from instances to clients.
    pub(crate) bytes_in: AtomicU64,
}

impl Counters {
    /// Counts a response of an instance by the class of its status.
    #[inline]
    pub(crate) fn responded(&self, status: StatusCode) {
        let class = usize::from((status.as_u16() / 100).clamp(1, 5)) - 1;
        self.classes[class].fetch_add(1, Relaxed);
    }

    /// Counts the time to the head of a response.
    #[inline]
    pub(crate) fn timed(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us);
        self.buckets[bucket].fetch_add(1, Relaxed);
        self.duration_us.fetch_add(us, Relaxed);
    }

    /// Counts a request or a raw connection at its end.
    #[inline]
    pub(crate) fn ended(&self, outcome: CallOutcome) {
        self.outcomes[outcome as usize].fetch_add(1, Relaxed);
    }

    /// Counts a request without a response from an instance.
    pub(crate) fn failed(&self, failure: Failure) {
        self.classes[CLASSES.len() - 1].fetch_add(1, Relaxed);
        self.failures[failure as usize].fetch_add(1, Relaxed);
    }
}

/// Adds up the responses of all workers by their duration.
pub(crate) fn durations(workers: &[Counters]) -> Durations {
    std::array::from_fn(|bucket| {
        workers
            .iter()
            .map(|counters| counters.buckets[bucket].load(Relaxed))
            .sum()
    })
}

/// Adds up the failures of one kind of all workers.
pub(crate) fn failures(workers: &[Counters], failure: Failure) -> u64 {
    workers
        .iter()
        .map(|counters| counters.failures[failure as usize].load(Relaxed))
        .sum()
}

/// The counters of one worker for all its connections.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct WorkerCounters {
    /// Client connections accepted.
    pub(crate) accepted: AtomicU64,
    /// Client connections open.
    pub(crate) open: AtomicU64,
    /// Failed accept calls.
    pub(crate) accept_errors: AtomicU64,
    /// Requests and TCP connections that only permissive mode has admitted.
    pub(crate) plaintext: AtomicU64,
    /// Connections that the edge has closed, because their client had too many.
    pub(crate) over_limit: AtomicU64,
    /// TLS handshakes at the edge that failed or took too long.
    pub(crate) failed_handshakes: AtomicU64,
    /// Requests refused before an upstream was selected.
    pub(super) failures: [AtomicU64; Failure::ALL.len()],
}

impl WorkerCounters {
    /// Counts a request that named no upstream.
    pub(crate) fn failed(&self, failure: Failure) {
        self.failures[failure as usize].fetch_add(1, Relaxed);
    }
}

/// One instance.
#[derive(Debug, Serialize)]
pub(crate) struct InstanceView {
    /// Its service, which differs from that of the upstream after a redirect or failover.
    pub(crate) service: String,
    pub(crate) id: String,
    /// An id is unique only on its node. Empty outside a registry.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    pub(crate) address: String,
    /// The health according to the registry.
    pub(crate) health: &'static str,
    /// Whether this process does not call it after failures.
    pub(crate) ejected: bool,
    pub(crate) failures_in_row: u32,
    pub(crate) in_flight: u64,
    pub(crate) requests: u64,
    pub(crate) failures: u64,
    pub(crate) unanswered: u64,
    /// The moving average, where the policy measures it.
    pub(crate) latency_ms: f64,
}

/// The values of one upstream for the metrics page.
#[derive(Debug)]
pub(crate) struct UpstreamView {
    /// The service, with tag and datacenter if given.
    pub(crate) service: String,
    /// One set for each worker.
    pub(crate) counters: Arc<[Counters]>,
    /// Endpoints that may be called.
    pub(crate) healthy: u64,
    /// Endpoints in the registry that may not be called.
    pub(crate) unhealthy: u64,
    /// Endpoints ejected by this process.
    pub(crate) ejected: u64,
    /// The number of ejections.
    pub(crate) ejections: u64,
    /// The state of each instance.
    pub(crate) instances: Vec<InstanceView>,
    /// The SDK's statistics, to be added up.
    pub(crate) calls: Vec<CallCounts>,
    /// Time since the catalog was last confirmed.
    pub(crate) age: Duration,
}
