//! Follows one HTTP request from its arrival to its end, and then counts and logs it, however it
//! ends.
//!
//! `listeners` begins a [`Report`]. The future of the request holds it, and then the body of the
//! response. When a client abandons its request, hyper drops whichever holds it.

use std::sync::Arc;

use bytes::Bytes;
use callboard::call::ResponseClassifier;
use callboard::internal::Rejection;
use callboard::internal::balance::Failure as Cause;
use callboard::internal::call::{ServedCall, awaits_grpc_status};
use callboard::internal::net::{find_header, is_grpc};
use callboard::internal::registration::Newcomer;
use callboard::server::load::Serving;
use callboard::watch::Member;
use http::{HeaderMap, Request, Response, StatusCode};
use parking_lot::Mutex;
use percent_encoding::percent_decode;

use crate::clients::usage::RequestSlot;
use crate::outcome::{CallOutcome, ERROR_HEADER, Failure, GRPC_MESSAGE, GRPC_STATUS};
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::record::{Ending, Record, Subject, Visit};
use crate::telemetry::trace::{Parent, Span};
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Client;

/// One request. It is counted and logged when this is dropped.
pub(crate) struct Report {
    /// None if the request names no service.
    service: Option<Arc<WorkerUpstream>>,
    log: Option<(Arc<AccessLog>, Record)>,
    /// The trace that the request belongs to.
    pub(crate) trace: Option<Parent>,
    /// The instance of the latest attempt; only kept for the log.
    last_attempt: Mutex<Option<Arc<Member>>>,
    /// On the inbound port: counts the request in the load that is reported to callers.
    load_guard: Option<Serving>,
    /// On the inbound port: set if the drain of the last instance has let the request in.
    pub(crate) newcomer: Option<Box<Newcomer>>,
    /// At the edge: counts the request against the limits of its client.
    client_slot: Option<RequestSlot>,
    /// On the inbound port: the request for the traffic summary, unless its caller reports it. In a
    /// box, because most requests have none.
    served: Option<Box<ServedCall>>,
    /// None until there is a response.
    status: Option<StatusCode>,
    /// None until it is known, which for gRPC is at the end of the response.
    outcome: Option<CallOutcome>,
    grpc_status: Option<u16>,
    /// Whether the class of the response is still to be counted, by its gRPC status.
    awaits_class: bool,
    failure: Option<(Failure, Bytes)>,
    /// The bytes of the response body so far.
    body_bytes: u64,
    /// Whether the response body has ended without an error.
    complete: bool,
    broken: bool,
}

impl Report {
    /// Begins the report of a request. `subject` is only called if requests are logged.
    #[inline]
    pub(crate) fn begin(
        client: &Client,
        service: Option<Arc<WorkerUpstream>>,
        subject: impl FnOnce() -> Subject,
    ) -> Box<Report> {
        let log = &client.worker.log;
        let log = if log.is_on() {
            let caller = client.caller.as_ref().map(|caller| caller.service().into());
            let record = Record::new(client.address, caller, subject());
            Some((Arc::clone(log), record))
        } else {
            None
        };

        Box::new(Report {
            service,
            log,
            trace: None,
            last_attempt: Mutex::new(None),
            load_guard: None,
            newcomer: None,
            client_slot: None,
            served: None,
            status: None,
            outcome: None,
            grpc_status: None,
            awaits_class: false,
            failure: None,
            body_bytes: 0,
            complete: false,
            broken: false,
        })
    }

    /// Counts and logs a request whose head hyper could not parse, and has rejected itself.
    pub(crate) fn malformed(
        client: &Client,
        service: Option<Arc<WorkerUpstream>>,
        error: &hyper::Error,
    ) {
        match &service {
            Some(service) => service.counters().failed(Failure::BadRequest),
            None => client.worker.counters.failed(Failure::BadRequest),
        }

        let text = error.to_string();
        let status = if !error.is_parse_too_large() {
            StatusCode::BAD_REQUEST
        } else if text.contains("URI") {
            // hyper distinguishes the two limits only in the text of its error.
            StatusCode::URI_TOO_LONG
        } else {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
        };

        // Dropping the report logs it.
        let mut report = Report::begin(client, service, || Subject::Malformed);
        report.status = Some(status);
        report.outcome = Some(Failure::BadRequest.outcome());
        report.complete = true;
        report.failure = Some((Failure::BadRequest, text.into()));
    }

    /// Keeps what the log says about a request from outside.
    pub(crate) fn record_visit<B>(&mut self, request: &Request<B>, is_tls: bool) {
        if let Some((_, record)) = &mut self.log {
            record.visit = Some(Box::new(Visit::of(request, is_tls)));
        }
    }

    /// Finds or starts the trace of the request, and begins a span if it is sampled.
    #[inline]
    pub(crate) fn join_trace(&mut self, headers: &mut HeaderMap, share: Option<u8>) {
        self.trace = Parent::of(headers, share);
        if let (Some((log, record)), Some(trace)) = (&mut self.log, &mut self.trace)
            && log.spans.is_some()
        {
            record.is_grpc = is_grpc(headers);
            record.span = Span::begin(trace, headers);
        }
    }

    /// On the inbound port, takes the caller's mark off the request, and follows a request without
    /// one for the traffic summary.
    #[inline]
    pub(crate) fn begin_served<B>(&mut self, client: &Client, request: &mut Request<B>) {
        if let Some(log) = self
            .service
            .as_ref()
            .and_then(|service| service.shared.served())
        {
            let caller = client.caller.as_ref().map(|caller| caller.service());
            self.served = log.begin(request, caller).map(Box::new);
        }
    }

    /// Gives the traffic summary of the inbound port the cause of a failure, if there is one. The
    /// first one counts.
    #[cold]
    pub(crate) fn record_cause(&mut self, cause: Option<Cause>) {
        if let (Some(served), Some(cause)) = (&mut self.served, cause) {
            served.fail(cause);
        }
    }

    /// Notes the instance of an attempt.
    #[inline]
    pub(crate) fn record_attempt(&self, instance: &Arc<Member>) {
        if self.log.is_some() {
            *self.last_attempt.lock() = Some(Arc::clone(instance));
        }
    }

    /// Keeps the request in the application's reported load until the request ends.
    pub(crate) fn hold_load_guard(&mut self, load_guard: Serving) {
        self.load_guard = Some(load_guard);
    }

    /// Counts the request against the limits of its client until it ends.
    pub(crate) fn hold_client_slot(&mut self, slot: RequestSlot) {
        self.client_slot = Some(slot);
    }

    /// Records the status and the outcome of a request from its response head, for the metrics and
    /// the access log. `local_reply` is set if this sidecar has generated the response itself, and
    /// has its outcome and its error text.
    ///
    /// The first case that applies gives the outcome:
    /// 1. A local reply brings its own.
    /// 2. The sidecar in front of the instance has denied or rate-limited the request. That is a
    ///    failure, although other 4xx responses are not.
    /// 3. The SDK classifies the head. For gRPC, the outcome may stay open until `record_end`.
    #[inline]
    pub(crate) fn record_head<B>(
        &mut self,
        response: &Response<B>,
        local_reply: Option<(CallOutcome, Bytes)>,
    ) {
        let headers = response.headers();
        let (local_outcome, local_text) = local_reply.unzip();
        self.status = Some(response.status());

        // Set if the response is an error of a sidecar: this one, or the instance's.
        let sidecar_failure =
            find_header(headers, &ERROR_HEADER).and_then(|name| Failure::named(name.as_bytes()));
        self.outcome = if local_outcome.is_some() {
            local_outcome
        } else if matches!(
            sidecar_failure,
            Some(Failure::Denied | Failure::RateLimited)
        ) {
            Some(CallOutcome::Failure)
        } else {
            ResponseClassifier::Http
                .head(response)
                .map(CallOutcome::from)
        };

        self.awaits_class =
            self.outcome.is_none() && awaits_grpc_status(response.status(), headers);

        // A local reply says nothing about the application's speed.
        if local_outcome.is_some() {
            self.exclude_from_reported_latency();
            self.record_cause(sidecar_failure.and_then(Failure::served_cause));
        }
        if let Some(served) = &mut self.served {
            served.answered(response);
        }

        // Only the access log and the spans need the gRPC status and the error text.
        if self.log.is_none() {
            return;
        }
        if is_grpc(headers) {
            self.grpc_status = grpc_status(headers);
        }
        if let Some(failure) = sidecar_failure {
            let message = headers
                .get(GRPC_MESSAGE)
                .map(|text| percent_decode(text.as_bytes()).collect());
            let reason = message.or(local_text);
            self.failure = Some((
                failure,
                reason.unwrap_or_else(|| remote_reason(failure, headers)),
            ));
        }
    }

    /// Counts bytes of the response body.
    #[inline]
    pub(crate) fn record_data(&mut self, bytes: u64) {
        self.body_bytes += bytes;
    }

    /// Replaces the count of the body's bytes by that of the compressed ones, which the client gets.
    pub(crate) fn record_compressed_length(&mut self, bytes: u64) {
        self.body_bytes = bytes;
    }

    /// Notes the end of the response body, with its trailers if it has any.
    #[inline]
    pub(crate) fn record_end(&mut self, trailers: Option<&HeaderMap>) {
        self.complete = !self.broken;
        if let Some(served) = &mut self.served {
            served.ended(trailers);
        }
        if self.outcome.is_none() {
            self.outcome = ResponseClassifier::Grpc
                .end(trailers)
                .map(CallOutcome::from);
            self.grpc_status = trailers.and_then(grpc_status);
        }
    }

    /// Notes that the response body broke or stood still.
    #[cold]
    pub(crate) fn record_error(&mut self, failure: Failure, text: String) {
        self.broken = true;
        self.record_cause(failure.served_cause());
        if self.outcome != Some(CallOutcome::Failure) {
            self.outcome = Some(failure.outcome());
        }
        self.failure.get_or_insert((failure, text.into()));
    }

    /// Ends the request: counts its outcome in the metrics, and passes it to the access log, which
    /// also exports its span. `responder` is the id and the address of the instance that responded.
    /// `Drop` calls this too; a second call counts and logs nothing.
    ///
    /// A request without an outcome is cancelled: its client has left, or the sidecar has closed
    /// the connection after a timeout or at the end of a drain.
    #[inline]
    pub(crate) fn finish(&mut self, responder: Option<(&str, &str)>) {
        // If the client left after a successful head but before any of the body, it has not
        // received its response. So the request is cancelled, and no success.
        let has_only_head = !self.complete && self.body_bytes == 0;
        if has_only_head && self.outcome == Some(CallOutcome::Success) {
            self.outcome = None;
        }

        // The service is taken, so that a second call counts nothing.
        let service = self.service.take();
        let outcome = self.outcome.unwrap_or(CallOutcome::Unanswered);
        if let Some(service) = &service {
            service.counters().ended(outcome);
            if self.awaits_class {
                service.counters().responded(self.grpc_class());
            }
            // `ended` counts every request. A cancelled one also counts in `failed`, but only if it
            // got no response head.
            if self.status.is_none() {
                service.counters().failed(Failure::Cancelled);
            }
        }

        if let Some(slot) = self.client_slot.take_if(|_| self.status.is_none()) {
            slot.cancel();
        }

        // Failures are often fast, and would make a broken instance attract calls.
        if outcome == CallOutcome::Failure {
            self.exclude_from_reported_latency();
        }

        self.write_log(service.as_deref(), responder, outcome);
    }

    /// Returns the HTTP status that stands for the end of a gRPC call in the metrics.
    fn grpc_class(&self) -> StatusCode {
        match (self.outcome, self.grpc_status) {
            (Some(CallOutcome::Failure | CallOutcome::Unanswered), _) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            (_, None | Some(0)) => StatusCode::OK,
            (_, Some(_)) => StatusCode::BAD_REQUEST,
        }
    }

    /// Keeps this request out of the latency that the inbound port reports to callers. Does nothing
    /// on other ports.
    #[inline]
    fn exclude_from_reported_latency(&mut self) {
        if let Some(load_guard) = &mut self.load_guard {
            load_guard.fail();
        }
    }

    /// Passes the ended request to the access log, if that is on. A second call does nothing.
    #[inline]
    fn write_log(
        &mut self,
        service: Option<&WorkerUpstream>,
        responder: Option<(&str, &str)>,
        outcome: CallOutcome,
    ) {
        let Some((log, mut record)) = self.log.take() else {
            return;
        };
        record.trace = self.trace.take();
        let is_cancelled = self.outcome.is_none();
        if is_cancelled {
            let text = Bytes::from_static(
                b"the client's connection or stream ended before the response did",
            );
            self.failure = Some((Failure::Cancelled, text));
        }

        // Without a response, the log names the instance that had the request last.
        let instance = responder.or_else(|| {
            let endpoint = self.last_attempt.get_mut().as_ref()?.endpoint();
            Some((endpoint.id(), endpoint.authority()))
        });
        let reason = self
            .failure
            .as_ref()
            .map(|(failure, text)| (failure.name(), String::from_utf8_lossy(text)));
        let ending = Ending {
            service: service.map_or("-", |service| &service.shared.label),
            instance,
            outcome,
            status: Some(self.status.unwrap_or_else(|| Failure::Cancelled.status())),
            grpc_status: self.grpc_status,
            failure: reason.as_ref().map(|(kind, text)| (*kind, &**text)),
            bytes_to_client: self.body_bytes,
            bytes_from_client: None,
            complete: self.complete,
        };
        log.end(record, &ending);
    }
}

impl Drop for Report {
    #[inline]
    fn drop(&mut self) {
        // Does nothing a second time.
        self.finish(None);
    }
}

fn grpc_status(headers: &HeaderMap) -> Option<u16> {
    headers.get(GRPC_STATUS)?.to_str().ok()?.parse().ok()
}

/// The reason for an error of the instance's sidecar, whose own text is in the body that passes.
fn remote_reason(failure: Failure, headers: &HeaderMap) -> Bytes {
    let (name, plaintext) = Rejection::PLAINTEXT_HEADER;
    let is_plaintext = headers.get(name).is_some_and(|value| value == plaintext);
    match failure {
        Failure::Denied if is_plaintext => Rejection::Plaintext.to_string().into(),
        Failure::Denied => Rejection::Denied.to_string().into(),
        _ => Bytes::from_static(b"the sidecar of the instance has sent this error"),
    }
}
