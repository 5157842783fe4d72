//! What a traffic summary says about single calls: their routes, their causes of failure, samples,
//! and raw connections. Callers have one log for each watched service, and servers one for each
//! caller.
//!
//! A call that ends is appended to a batch of its thread, without an allocation or a contended
//! lock. A full batch is added to the `tally`, which `client::traffic` takes for each summary.

mod deferred_call;
mod ended_call;
mod endpoint_times;
mod route_row;
mod route_tree;
mod samples;
mod tally;
mod usual_routes;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use callboard_proto::api::traffic::{ComparedService, Connections, route_matches};

pub(crate) use deferred_call::DeferredCall;
pub(crate) use ended_call::{CallRecord, EndedCall};
pub(crate) use endpoint_times::PendingCall;
pub use route_tree::RouteTree;
pub(crate) use tally::Period;
use tally::Tally;

use super::clock::Clock;
use super::failure::{Class, Failure};
use crate::thread_index::thread_index;

/// The number of batches. Further threads share them.
const BATCHES: usize = 32;
/// The number of calls in a full batch.
const BATCH_LEN: usize = 32;

/// The calls to one service since the last summary.
#[derive(Debug, Default)]
pub(crate) struct CallLog {
    batches: [OnceLock<Box<Batch>>; BATCHES],
    tally: Mutex<Tally>,
    /// Whether the tally has times by endpoint, to be read without its lock.
    is_compared: AtomicBool,
    changed_routes: Mutex<Vec<String>>,
    /// Only servers count here. Callers count in the statistics of their endpoints.
    begun: AtomicU64,
    open: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    responses: AtomicU64,
    waited_us: AtomicU64,
    waiting: AtomicU64,
}

/// The calls of one thread, on a cache line of their own.
#[derive(Debug)]
#[repr(align(128))]
struct Batch(Mutex<Vec<EndedCall>>);

impl CallLog {
    /// Counts a call that a server has received.
    #[inline]
    pub(crate) fn begin(&self) {
        self.begun.fetch_add(1, Relaxed);
    }

    /// Says whether a release compares the endpoints, and so needs their times by route.
    pub(crate) fn set_compared(&self, compared: Option<&ComparedService>) {
        *lock(&self.changed_routes) = compared
            .map(|it| it.changed_routes.clone())
            .unwrap_or_default();

        let is_compared = compared.is_some();
        if self.is_compared.swap(is_compared, Relaxed) != is_compared {
            lock(&self.tally).times = is_compared.then(Default::default);
        }
    }

    /// Returns whether a response is one by which the versions of a release may differ. If callers
    /// avoided the new version for it, the release would never get its calls.
    pub(crate) fn is_intended(&self, failure: Failure, record: &CallRecord) -> bool {
        if failure == Failure::Status(404) && record.is_old_asset {
            return true;
        }
        let is_doubtful = failure.class().is_some_and(|class| class < Class::Silent);
        if !is_doubtful || !self.is_compared.load(Relaxed) {
            return false;
        }

        let route = record.route.to_string();
        matches!(failure, Failure::Status(301 | 308))
            || lock(&self.changed_routes)
                .iter()
                .any(|pattern| route_matches(pattern, &route))
    }

    /// During a release, notes that a request waits for its response until the result is dropped.
    #[inline]
    pub(crate) fn pending(
        &self,
        endpoint: u32,
        record: &CallRecord,
        clock: &Clock,
    ) -> Option<Arc<PendingCall>> {
        if !self.is_compared.load(Relaxed) || record.route.is_empty() {
            return None;
        }

        let call = Arc::new(PendingCall {
            endpoint,
            route: record.route,
            begun_ms: clock.exact(),
        });
        lock(&self.tally).times.as_mut()?.begin(&call);
        Some(call)
    }

    /// Logs a call that has ended.
    pub(crate) fn add(&self, call: EndedCall) {
        let batch = self.batches[thread_index() % BATCHES]
            .get_or_init(|| Box::new(Batch(Mutex::new(Vec::with_capacity(BATCH_LEN)))));

        let mut calls = lock(&batch.0);
        calls.push(call);
        if calls.len() == BATCH_LEN {
            self.add_up(&mut calls);
        }
    }

    /// Takes what was logged since the last time. `now_ms` is of the clock of the calls.
    pub(crate) fn take(&self, now_ms: u64) -> Period {
        for batch in self.batches.iter().filter_map(OnceLock::get) {
            self.add_up(&mut lock(&batch.0));
        }
        let mut period = lock(&self.tally).take(now_ms);
        period.begun = self.begun.swap(0, Relaxed);

        let mut connections = Connections::default();
        connections.open = self.open.load(Relaxed);
        connections.sent_bytes = self.sent_bytes.swap(0, Relaxed);
        connections.received_bytes = self.received_bytes.swap(0, Relaxed);
        connections.responses = self.responses.swap(0, Relaxed);
        connections.waited_us = self.waited_us.swap(0, Relaxed);
        connections.waiting = self.waiting.load(Relaxed);
        period.connections = (connections != Connections::default()).then_some(connections);
        period
    }

    fn add_up(&self, calls: &mut Vec<EndedCall>) {
        let mut tally = lock(&self.tally);
        for call in calls.drain(..) {
            tally.add(call);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Counts a raw connection as open until it is dropped, and counts its bytes.
#[derive(Debug)]
pub struct OpenConnection {
    log: Arc<CallLog>,
    /// Whether the connection is counted as a call.
    is_call: AtomicBool,
    /// Since when a caller waits for bytes, or 0. None at a server, because only callers report that.
    waits_since_us: Option<AtomicU64>,
    clock: Clock,
}

impl OpenConnection {
    /// A connection of a caller, whose pick has counted it as a call.
    pub(crate) fn of_caller(log: &Arc<CallLog>, clock: &Clock) -> Self {
        let mut connection = Self::of_server(Arc::clone(log));
        connection.clock = clock.clone();
        *connection.is_call.get_mut() = true;
        connection.waits_since_us = Some(AtomicU64::new(0));
        connection
    }

    /// A connection at a server. It becomes a call with the first byte of its caller, because a TCP
    /// health check sends none.
    pub(crate) fn of_server(log: Arc<CallLog>) -> Self {
        log.open.fetch_add(1, Relaxed);
        Self {
            log,
            is_call: AtomicBool::new(false),
            waits_since_us: None,
            clock: Clock::process(),
        }
    }

    /// Counts bytes from the caller to the service.
    #[inline]
    pub fn sent(&self, bytes: usize) {
        self.count_as_call();
        self.log.sent_bytes.fetch_add(bytes as u64, Relaxed);

        if let Some(since_us) = &self.waits_since_us
            && since_us.load(Relaxed) == 0
            && bytes > 0
        {
            self.log.waiting.fetch_add(1, Relaxed);
            since_us.store(self.clock.micros().max(1), Relaxed);
        }
    }

    /// Counts bytes from the service to the caller.
    #[inline]
    pub fn received(&self, bytes: usize) {
        self.log.received_bytes.fetch_add(bytes as u64, Relaxed);
        if bytes > 0 && self.stop_waiting() {
            self.log.responses.fetch_add(1, Relaxed);
        }
    }

    /// Returns whether the caller was waiting.
    fn stop_waiting(&self) -> bool {
        let since_us = self
            .waits_since_us
            .as_ref()
            .map_or(0, |it| it.swap(0, Relaxed));
        if since_us == 0 {
            return false;
        }

        let waited_us = self.clock.micros().saturating_sub(since_us);
        self.log.waited_us.fetch_add(waited_us, Relaxed);
        self.log.waiting.fetch_sub(1, Relaxed);
        true
    }

    /// Logs the failure of a connection at a server.
    pub(crate) fn end(&self, failed: EndedCall) {
        self.count_as_call();
        self.log.add(failed);
    }

    #[inline]
    fn count_as_call(&self) {
        if !self.is_call.load(Relaxed) && !self.is_call.swap(true, Relaxed) {
            self.log.begin();
        }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.stop_waiting();
        self.log.open.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
