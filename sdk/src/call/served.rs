//! The calls that a server reports, because their callers do not. Filled by the SDK's servers and
//! by the sidecar's inbound port, and taken by `client::traffic`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use callboard_proto::api::traffic::{CallRoute, ComparedService, SERVICES_MAX};
use http::{HeaderMap, Request, Response};
use parking_lot::RwLock;

use super::classify::{awaits_grpc_status, grpc_end, head_failure, route_of};
use super::health_paths::{HealthPaths, is_from_checker};
use super::reported;
use super::trace_context::trace_id;
use crate::endpoint::{
    CallLog, CallRecord, Class, Clock, EndedCall, Failure, OpenConnection, PendingCall, Period,
};
use crate::net::is_grpc;
use crate::registration::{OwnInstance, Registered};

/// The number under which the logs of a server know its only endpoint.
pub(crate) const ITSELF: u32 = 0;

/// The calls that one instance has served since the last summary, by caller.
#[derive(Debug)]
pub struct ServedLog {
    service: String,
    health_paths: HealthPaths,
    instance: OnceLock<OwnInstance>,
    outside: Arc<CallLog>,
    /// By the service in the caller's certificate.
    callers: RwLock<HashMap<String, Arc<CallLog>>>,
    /// Whether a caller found no room since the last summary.
    has_omitted: AtomicBool,
}

impl ServedLog {
    pub(crate) fn new(service: &str, health_paths: HealthPaths) -> Self {
        Self {
            service: service.to_owned(),
            health_paths,
            instance: OnceLock::new(),
            outside: Arc::default(),
            callers: RwLock::default(),
            has_omitted: AtomicBool::new(false),
        }
    }

    /// Names the instance. Its calls are reported from now on.
    pub fn registered_as(&self, registered: &Registered) {
        self.instance.get_or_init(|| registered.own_instance());
    }

    /// Takes the caller's mark off a request, and begins to follow the request if the server has to
    /// report it. `caller` is the service in a verified certificate.
    #[inline]
    pub fn begin<B>(&self, request: &mut Request<B>, caller: Option<&str>) -> Option<ServedCall> {
        if reported::take(request.headers_mut(), &self.service) || self.is_probe(request) {
            return None;
        }

        let log = self.log_of(caller)?;
        log.begin();
        let record = CallRecord {
            route: route_of(request.method(), request.uri(), request.headers()),
            trace_id: trace_id(request.headers()).unwrap_or_default(),
            ..CallRecord::default()
        };
        Some(ServedCall {
            pending: log.pending(ITSELF, &record, &Clock::process()),
            log,
            record,
            begun_us: Clock::process().micros(),
            // This stays if the call is dropped before its response.
            failure: Some(Failure::Cancelled),
            progress: Progress::Waiting,
        })
    }

    /// Begins to follow a raw connection.
    #[must_use]
    pub fn connection(&self, caller: Option<&str>) -> Option<OpenConnection> {
        self.log_of(caller).map(OpenConnection::of_server)
    }

    /// Counts a connection that was refused before any request.
    pub fn refuse_connection(&self, caller: Option<&str>, cause: Failure) {
        if let Some(connection) = self.connection(caller) {
            connection.fail(cause);
        }
    }

    /// Returns whether a request is a health check or a probe, and so no call.
    pub(crate) fn is_probe<B>(&self, request: &Request<B>) -> bool {
        self.health_paths.is_check(request) || is_from_checker(request)
    }

    pub(crate) fn service(&self) -> &str {
        &self.service
    }

    pub(crate) fn instance(&self) -> Option<&OwnInstance> {
        self.instance.get()
    }

    /// See [`CallLog::set_compared`].
    pub(crate) fn set_compared(&self, compared: Option<&ComparedService>) {
        for log in self.callers.read().values().chain([&self.outside]) {
            log.set_compared(compared);
        }
    }

    /// Takes the calls of each caller, and whether callers were left out.
    pub(crate) fn take(&self) -> (Vec<(Option<String>, Period)>, bool) {
        let now_ms = Clock::process().exact();
        let mut periods = vec![(None, self.outside.take(now_ms))];

        // An idle caller stays while there is room, because its log has learned its routes.
        let has_omitted = self.has_omitted.swap(false, Relaxed);
        self.callers.write().retain(|caller, log| {
            let is_in_use = Arc::strong_count(log) > 1;
            let period = log.take(now_ms);
            let is_kept = !has_omitted || is_in_use || period.begun > 0;
            periods.push((Some(caller.clone()), period));
            is_kept
        });
        (periods, has_omitted)
    }

    fn log_of(&self, caller: Option<&str>) -> Option<Arc<CallLog>> {
        let Some(caller) = caller else {
            return Some(Arc::clone(&self.outside));
        };
        if let Some(log) = self.callers.read().get(caller) {
            return Some(Arc::clone(log));
        }

        let mut callers = self.callers.write();
        if callers.len() >= SERVICES_MAX && !callers.contains_key(caller) {
            self.has_omitted.store(true, Relaxed);
            return None;
        }
        Some(Arc::clone(callers.entry(caller.to_owned()).or_default()))
    }
}

impl OpenConnection {
    /// Records why a server could not serve the connection.
    pub fn fail(&self, cause: Failure) {
        self.end(ended(CallRecord::default(), Some(cause)));
    }
}

/// A request that its server reports. It is logged when this is dropped.
#[derive(Debug)]
pub struct ServedCall {
    log: Arc<CallLog>,
    record: CallRecord,
    begun_us: u64,
    failure: Option<Failure>,
    progress: Progress,
    /// Shows a release that the request still waits.
    pending: Option<Arc<PendingCall>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Waiting,
    /// The response has begun, and its gRPC status is to come.
    AwaitsStatus,
    Answered,
    /// The cause is known, and nothing replaces it.
    Failed,
}

impl ServedCall {
    /// Replaces the route that was guessed from the path.
    pub fn set_route(&mut self, route: CallRoute) {
        self.record.route = route;
    }

    /// Records the head of the response.
    #[inline]
    pub fn answered<B>(&mut self, response: &Response<B>) {
        self.pending = None;
        self.record.respond(response.status(), response.headers());
        self.record.took_us = self.elapsed_us();
        if self.progress == Progress::Failed {
            return;
        }

        let headers = response.headers();
        self.failure = head_failure(response.status(), headers, is_grpc(headers));
        self.progress = if awaits_grpc_status(response.status(), headers) {
            Progress::AwaitsStatus
        } else {
            Progress::Answered
        };
    }

    /// Records the regular end of the response body.
    #[inline]
    pub fn ended(&mut self, trailers: Option<&HeaderMap>) {
        if self.progress == Progress::AwaitsStatus {
            self.failure = grpc_end(trailers).err();
            self.progress = Progress::Answered;
        }
    }

    /// Records a cause that the status of the response does not tell. The first one counts.
    pub fn fail(&mut self, cause: Failure) {
        if self.progress != Progress::Failed {
            self.failure = Some(cause);
            self.progress = Progress::Failed;
        }
    }

    fn elapsed_us(&self) -> u32 {
        let elapsed_us = Clock::process().micros().saturating_sub(self.begun_us);
        u32::try_from(elapsed_us).unwrap_or(u32::MAX)
    }
}

impl Drop for ServedCall {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fail(Failure::Panic);
        }
        if self.record.status.is_none() {
            self.record.took_us = self.elapsed_us();
        }
        self.log.add(ended(self.record, self.failure));
    }
}

fn ended(record: CallRecord, failure: Option<Failure>) -> EndedCall {
    // The coarse clock stands still in a process that only carries raw connections.
    let clock = Clock::process();
    let ended_ms = match failure {
        Some(_) => clock.exact(),
        None => clock.coarse(),
    };

    EndedCall {
        record,
        endpoint: Some(ITSELF),
        failure,
        // A server has no peers to compare with, so a status such as 404 is never its failure.
        is_failed: failure.is_some_and(|cause| matches!(cause.class(), None | Some(Class::Failed))),
        ended_ms,
    }
}
