//! One attempt of a call at one endpoint: the connection, the request and the response headers,
//! within the time allowed.
//!
//! Records the outcome for the endpoint. If the server had closed a reused connection, the request
//! is sent once more on a new connection; that counts as an attempt unless the first one is known
//! to be undelivered. [`super::retry_loop`] decides whether another attempt follows.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::uri::Scheme;
use http::{Request, Response};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::attempt_log::OpenAttempt;
use super::classify::{Awaited, ResponseClassifier, record_failure, refuses_connection};
use super::fault::Fault;
use super::normalize_request::{BoxedRequest, clone_head, clone_request, set_host};
use super::plan::{CallPlan, CallTarget};
use super::response_end::record_response;
use super::server_watch::{HOST_IS_LOST, LOOK_EVERY, has_lost_host};
use super::transport::{Connection, SendFailure, Transport};
use crate::balance::PickGuard;
use crate::endpoint::{DeferredCall, EndpointKey, Outcome};
use crate::error::{Attempt, Cause, Reason, Rejection};
use crate::load::{self, Undelivered};
use crate::net::{
    Bounds, ConnectError, GRPC_STATUS, Protocol, ReplayBody, RequestBody, Upload, UploadStalled,
    has_header,
};
use crate::route::CallView;
use crate::snapshot::Member;

/// Called with the endpoint of each attempt when it begins.
pub(crate) type AttemptObserver<'a> = &'a (dyn Fn(&Arc<Member>) + Sync);

/// How one attempt is made.
pub(super) struct AttemptSettings<'a, T> {
    pub(super) plan: &'a CallPlan<'a>,
    pub(super) transport: &'a T,
    pub(super) observer: Option<AttemptObserver<'a>>,
    /// The target of this attempt. After a failover it differs from that of the plan.
    pub(super) target: CallTarget<'a>,
    pub(super) classifier: ResponseClassifier,
    /// Whether the application set no `Host`, so that it changes with the endpoint.
    pub(super) sets_host: bool,
    /// Whether the call has an attempt to spare for a reused connection that breaks.
    pub(super) may_resend: bool,
    /// Whether the request carries a capacity bound, by which the server may refuse it.
    pub(super) is_bounded: bool,
}

// A derived implementation would require `T: Clone`.
impl<T> Clone for AttemptSettings<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for AttemptSettings<'_, T> {}

/// The result of an attempt over connections of type `C`.
pub(super) type AttemptResult<B, C> = Result<AttemptResponse<B, C>, Box<FailedAttempt<B>>>;

/// A response whose headers have arrived, with its endpoint.
pub(super) struct AttemptResponse<B, C: Connection> {
    /// In a box, because it is moved a dozen times on its way to the caller.
    pub(super) sent: Box<Sent<B, C>>,
    pub(super) picked: Box<PickGuard>,
    /// Whether the server refused the request because of its capacity bound, which is not a
    /// failure.
    pub(super) is_capacity_refusal: bool,
    pub(super) awaited: Awaited,
    pub(super) resent: Resent,
    /// Its entry for the traffic summaries, if the response is a bad one.
    pub(super) deferred: Option<DeferredCall>,
    pub(super) begun: Instant,
}

/// The attempt on a reused connection that broke, if the request was sent again. It may have been
/// delivered.
pub(super) type Resent = Option<Box<Attempt>>;

/// An attempt that got no response.
pub(super) struct FailedAttempt<B> {
    pub(super) resent: Resent,
    pub(super) key: EndpointKey,
    pub(super) attempt: Attempt,
    pub(super) deferred: Option<DeferredCall>,
    /// The request, if it may be sent again.
    pub(super) request: Option<BoxedRequest<B>>,
}

/// A response, and what is needed to send its request again.
pub(super) struct Sent<B, C: Connection> {
    pub(super) response: Response<C::Body>,
    pub(super) connection: C,
    pub(super) copy: Option<BoxedRequest<B>>,
    /// The request body, if it is streamed.
    pub(super) upload: Option<Upload<B>>,
    /// Why the server did not deliver the request, if it says so.
    pub(super) undelivered: Option<Undelivered>,
}

/// Returns whether an application may have seen the request of an attempt.
pub(super) fn may_have_been_delivered<B, C: Connection>(result: &AttemptResult<B, C>) -> bool {
    match result {
        Ok(response) => {
            let is_refusal = response.is_capacity_refusal || response.sent.undelivered.is_some();
            response.resent.is_some() || !is_refusal
        }
        Err(failed) => failed.resent.is_some() || !failed.attempt.reason.is_unsent(),
    }
}

impl<T> AttemptSettings<'_, T> {
    /// Sends the request to the picked endpoint, and records what the result says about it.
    pub(super) async fn run<B: RequestBody>(
        self,
        mut open: OpenAttempt,
        request: BoxedRequest<B>,
    ) -> AttemptResult<B, T::Connection>
    where
        T: Transport<B>,
    {
        if let Some(observer) = self.observer {
            observer(open.picked.member());
        }

        let mut resent = None;
        let span = open.span.0.clone();
        // Pinned, because `instrument` would copy the whole future.
        let result = pin!(self.send(&mut open, request, &mut resent))
            .instrument(span)
            .await;

        match result {
            Ok(sent) if refuses_connection(&sent.response) => {
                Err(self.end_with_failure(open, Failure::of_plaintext(), resent))
            }
            Ok(sent) => Ok(self.end_with_response(open, sent, resent)),
            Err(failure) => Err(self.end_with_failure(open, failure, resent)),
        }
    }

    /// Does the I/O of one attempt: gets a connection, sends the request and waits for the response
    /// headers.
    ///
    /// If a reused connection breaks, the request may be sent once more on a new one. If the first
    /// send may have reached the server, it is stored in `resent`, so that the caller counts it as
    /// an attempt.
    async fn send<B: RequestBody>(
        &self,
        open: &mut OpenAttempt,
        mut request: BoxedRequest<B>,
        resent: &mut Resent,
    ) -> Result<Box<Sent<B, T::Connection>>, Failure<B>>
    where
        T: Transport<B>,
    {
        let limit = self.time_limit(open.begun);
        let mut is_second_send = false;

        let endpoint = open.picked.endpoint();
        self.plan.await_certificate(endpoint).await;
        let admitted = self
            .plan
            .admit(&self.target, endpoint, Some(&CallView::of(&request)));
        admitted.map_err(Failure::of_gate)?;

        loop {
            // The second send asks for a new connection instead of a pooled one.
            let mut connection = match self.connect(&mut open.picked, limit, is_second_send).await {
                Ok(connection) => connection,
                Err(failure) => return Err(failure.with_request(request)),
            };
            let is_reused = connection.is_reused();

            self.write_headers(open, &mut request);
            // Sending consumes the request, so first keep what is needed to send it again.
            let backup = self.back_up(&mut request);

            let result = {
                let upload = backup.upload.as_ref();
                let sending = pin!(self.transport.send(&mut connection, request, upload));
                // The response timeout starts once there is a connection. Getting a reused one took
                // no time, so the clock need not be read again.
                let sent_at = if is_reused {
                    open.begun
                } else {
                    Instant::now()
                };
                self.await_response(sending, sent_at, limit, upload, open.picked.member())
                    .await
            };
            let mut failure = match result {
                Ok(Ok(response)) => return Ok(backup.into_sent(response, connection, self.plan)),
                Err(limit) => return Err(self.timed_out(limit, open.begun, backup)),
                Ok(Err(error)) => self.send_failed(error, backup),
            };

            // The server may have closed a reused connection while it was idle, which is no failure
            // of the endpoint, so try a new one. That is free if nothing was sent. Otherwise it
            // uses up an attempt, and `may_resend` says whether the call has one left.
            let is_unsent = failure.reason.is_unsent();
            let sends_again = is_reused && !is_second_send && (is_unsent || self.may_resend);
            let Some(again) = failure.request.take_if(|_| sends_again) else {
                return Err(failure);
            };

            if !is_unsent {
                *resent = Some(self.describe_broken_send(open, failure.cause));
            }
            request = again;
            is_second_send = true;
        }
    }

    /// Returns the limit of an attempt as a whole: the deadline of the call or the timeout of one
    /// attempt, whichever is earlier.
    fn time_limit(&self, begun: Instant) -> Option<TimeLimit> {
        let deadline = self.plan.limits.deadline.map(|deadline| TimeLimit {
            at: deadline.at(),
            reason: Reason::Deadline,
            cause: "no response before the deadline of the call",
        });
        let per_try = self.plan.retry.per_try_timeout.map(|timeout| TimeLimit {
            at: begun + timeout,
            reason: Reason::Timeout,
            cause: "no response within the time of one attempt",
        });
        earlier(deadline, per_try)
    }

    /// Gets a connection to the picked endpoint; a new one if `fresh`.
    async fn connect<B>(
        &self,
        picked: &mut PickGuard,
        limit: Option<TimeLimit>,
        fresh: bool,
    ) -> Result<T::Connection, Failure<B>>
    where
        T: Transport<B>,
    {
        let target = &self.target;
        let bounds = Bounds {
            connections: target.breaker.connections_max,
            opening: target.breaker.pending_max,
            connect_timeout: Some(target.connect_timeout),
        };
        let connected = if picked.endpoint().has_host_name() && self.transport.takes_addresses() {
            // Boxed, to keep the future of other calls small.
            let mut connecting = Box::pin(self.connect_by_name(picked, bounds, fresh));
            within(limit, connecting.as_mut()).await
        } else {
            let member = picked.member();
            let connecting =
                pin!(
                    self.transport
                        .connect(target.other_service, member, member, bounds, fresh)
                );
            within(limit, connecting).await
        };

        let (reason, cause): (_, Cause) = match connected {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error @ ConnectError::Bound { .. })) => (Reason::Overloaded, error.into()),
            Ok(Err(error)) => (Reason::Connect, error.into()),
            Err(limit) if limit.reason == Reason::Deadline => (Reason::Deadline, TOO_LATE.into()),
            Err(_per_try_timeout) => (Reason::Connect, TOO_LATE.into()),
        };

        // Neither a limit of this client nor a call that began shortly before its deadline is the
        // endpoint's fault.
        let outcome = (reason == Reason::Connect).then_some(Outcome::ConnectFailed);
        Err(Failure {
            outcome,
            reason,
            cause,
            request: None,
        })
    }

    /// Gets a connection to one of the addresses of the picked endpoint's host name.
    async fn connect_by_name<B>(
        &self,
        picked: &mut PickGuard,
        bounds: Bounds,
        fresh: bool,
    ) -> Result<T::Connection, ConnectError>
    where
        T: Transport<B>,
    {
        let member = &Arc::clone(picked.member());
        let CallTarget {
            balancer,
            other_service,
            ..
        } = self.target;
        let transport = self.transport;

        self.plan
            .addresses
            .connect(
                balancer,
                member,
                &mut picked.address,
                |address| async move {
                    transport
                        .connect(other_service, member, &address, bounds, fresh)
                        .await
                },
            )
            .await
    }

    /// Writes the headers that differ from one attempt to the next.
    fn write_headers<B>(&self, open: &mut OpenAttempt, request: &mut BoxedRequest<B>)
    where
        T: Transport<B>,
    {
        if self.sets_host {
            let authority = open.picked.endpoint().authority();
            let protocol = self.transport.protocol();
            match self.transport.https_host(authority) {
                Some(host) => set_host(request, Scheme::HTTPS, &host, protocol),
                None => set_host(request, Scheme::HTTP, authority, protocol),
            }
        }
        if let Some(spelling) = &self.plan.spelling {
            spelling.write(request, self.plan.is_in_mesh(&open.picked));
        }

        let method = request.method().clone();
        open.add_headers(&method, request.headers_mut(), self.plan.limits.deadline);
    }

    /// Keeps what is needed to send a request again, if that may become necessary.
    fn back_up<B: RequestBody>(&self, request: &mut BoxedRequest<B>) -> Backup<B>
    where
        T: Transport<B>,
    {
        // An HTTP/2 server may refuse any request without having processed it.
        let may_be_refused =
            self.plan.retries_undelivered() || self.transport.protocol() == Protocol::Http2;

        let needs_copy = self.plan.repeatable || self.is_bounded || may_be_refused;
        let copy = if needs_copy {
            clone_request(request)
        } else {
            None
        };

        // A streamed body cannot be copied. Its beginning is kept as it is sent, which is enough
        // for a refusal that comes early, and for a short body that arrives after its headers.
        let keeps_stream = may_be_refused || self.plan.repeatable;
        let head = (keeps_stream && copy.is_none()).then(|| Box::new(clone_head(request)));
        let kept_bytes_max = if keeps_stream {
            self.plan.retry.body_max
        } else {
            0
        };
        let upload = request.body_mut().share(kept_bytes_max);

        Backup { copy, head, upload }
    }

    /// Waits for the response headers, until `limit`, the response timeout or the loss of the
    /// server's host. The timeout is put off whenever the request body moves, so that it does not
    /// cut a long upload.
    async fn await_response<B: RequestBody, F: Future>(
        &self,
        mut sending: Pin<&mut F>,
        mut waits_since: Instant,
        limit: Option<TimeLimit>,
        upload: Option<&Upload<B>>,
        server: &Member,
    ) -> Result<F::Output, TimeLimit> {
        let mut now = waits_since;
        loop {
            let look_at = now + LOOK_EVERY;
            let due = self.response_limit(limit, waits_since);
            let wake_at = due.map_or(look_at, |due| due.at.min(look_at));
            if let Ok(output) = tokio::time::timeout_at(wake_at, sending.as_mut()).await {
                return Ok(output);
            }

            now = Instant::now();
            if let Some(moved_at) = upload.and_then(Upload::moved_at)
                && moved_at > waits_since
            {
                waits_since = moved_at;
            }

            if let Some(due) = self.response_limit(limit, waits_since)
                && due.at <= now
            {
                return Err(due);
            }
            if server.stats().is_given_up() && has_lost_host(server.endpoint()) {
                return Err(TimeLimit {
                    at: now,
                    reason: Reason::Broken,
                    cause: HOST_IS_LOST,
                });
            }
        }
    }

    /// Returns `limit` or the end of the response timeout, whichever is earlier.
    fn response_limit(&self, limit: Option<TimeLimit>, waits_since: Instant) -> Option<TimeLimit> {
        let timeout = self.plan.limits.response_timeout.map(|timeout| TimeLimit {
            at: waits_since + timeout,
            reason: Reason::Timeout,
            cause: "no response in time",
        });
        earlier(limit, timeout)
    }

    /// Describes a send that ended with an error, and recovers the request if it may be sent again.
    #[cold]
    fn send_failed<B: RequestBody>(&self, error: SendFailure<B>, backup: Backup<B>) -> Failure<B> {
        let fault = error.fault;
        if fault == Fault::Caller {
            return Failure::of_caller(error.cause);
        }

        let is_unsent = error.request.is_some() || fault.reason().is_unsent();
        let request = if is_unsent {
            let upload = backup.upload.as_ref();
            error
                .request
                .or(backup.copy)
                .or_else(|| reclaim(backup.head, upload))
        } else if self.plan.repeatable && fault != Fault::Response {
            backup.into_request()
        } else {
            // A copy that was made for a refusal must not be used for a retry.
            None
        };

        Failure {
            outcome: fault.outcome(),
            reason: if is_unsent {
                Reason::Connect
            } else {
                fault.reason()
            },
            cause: error.cause,
            request,
        }
    }

    /// Describes an attempt without a response in time.
    #[cold]
    fn timed_out<B: RequestBody>(
        &self,
        limit: TimeLimit,
        begun: Instant,
        backup: Backup<B>,
    ) -> Failure<B> {
        // An endpoint cannot be expected to respond while the caller withholds the body.
        let waits_for_caller = backup.upload.as_ref().is_some_and(Upload::waits_for_caller);
        if waits_for_caller
            && limit.reason == Reason::Timeout
            && let Some(timeout) = self.plan.limits.response_timeout
        {
            return Failure::of_caller(UploadStalled(timeout).into());
        }

        let cause = format!(
            "{}: {:?} after the attempt began",
            limit.cause,
            limit.at - begun
        );
        Failure {
            outcome: (!waits_for_caller).then_some(Outcome::Failed),
            reason: limit.reason,
            cause: cause.into(),
            // The request may have been delivered.
            request: self
                .plan
                .repeatable
                .then(|| backup.into_request())
                .flatten(),
        }
    }

    #[cold]
    fn describe_broken_send(&self, open: &OpenAttempt, cause: Cause) -> Box<Attempt> {
        Box::new(
            self.plan
                .failed_attempt(&open.picked, open.begun, Reason::Broken, cause),
        )
    }

    /// Records what the response headers say about the endpoint.
    fn end_with_response<B, C: Connection>(
        &self,
        open: OpenAttempt,
        mut sent: Box<Sent<B, C>>,
        resent: Resent,
    ) -> AttemptResponse<B, C> {
        let mut picked = open.picked;
        let head = (sent.response.status(), sent.response.headers());
        record_response(&open.span, None, head, &mut picked);

        // A capacity refusal says nothing about the health of the endpoint.
        let is_capacity_refusal = self.is_bounded && load::is_refusal(&sent.response);
        let (awaited, deferred) = if is_capacity_refusal {
            (Awaited::Nothing, None)
        } else {
            picked.deferring(|it| self.classifier.judge(&sent.response, sent.undelivered, it))
        };

        // A copy that was made for a refusal must not be used to repeat a delivered request.
        let is_delivered = !is_capacity_refusal && sent.undelivered.is_none();
        if is_delivered && !self.plan.repeatable {
            sent.copy = None;
        }

        AttemptResponse {
            sent,
            picked,
            is_capacity_refusal,
            awaited,
            resent,
            deferred,
            begun: open.begun,
        }
    }

    /// Records a failure for the endpoint, if it is at fault.
    #[cold]
    fn end_with_failure<B>(
        &self,
        open: OpenAttempt,
        failure: Failure<B>,
        resent: Resent,
    ) -> Box<FailedAttempt<B>> {
        let mut picked = open.picked;
        let reason = failure.reason;
        open.span.failed(reason);

        // The body of a request may itself come from a connection that was refused.
        let rejection = Rejection::of(&*failure.cause).filter(|_| reason != Reason::Request);
        let ((), deferred) = picked.deferring(|picked| match (rejection, failure.outcome) {
            (Some(rejection), _) => picked.record_rejection(rejection),
            (None, Some(outcome)) => record_failure(picked, outcome, reason),
            // Dropping the guard counts the call as unanswered.
            (None, None) if reason == Reason::Deadline => {}
            (None, None) => picked.expect_no_response(),
        });

        // A second send is listed as an attempt of its own, which begins when the first one ends.
        let begun = open.begun + resent.as_ref().map_or(Duration::ZERO, |first| first.took);
        Box::new(FailedAttempt {
            resent,
            deferred,
            key: picked.key(),
            attempt: self
                .plan
                .failed_attempt(&picked, begun, reason, failure.cause),
            request: failure.request,
        })
    }
}

/// The cause of a failure to connect within a time limit.
const TOO_LATE: &str = "no connection in time";

/// What is kept of a request while it is sent, in order to send it again.
struct Backup<B> {
    /// The whole request, if its body is buffered.
    copy: Option<BoxedRequest<B>>,
    /// The head of a request whose body is streamed.
    head: Option<Box<Request<()>>>,
    /// The streamed body.
    upload: Option<Upload<B>>,
}

impl<B: RequestBody> Backup<B> {
    /// Returns the request, if its body is buffered, or was short and has been sent to its end.
    /// Taking back an unfinished body would end it early at a server that may still read it.
    fn into_request(self) -> Option<BoxedRequest<B>> {
        let upload = self.upload.as_ref().filter(|upload| upload.is_complete());
        self.copy.or_else(|| reclaim(self.head, upload))
    }

    /// Joins the backup with the response to its request.
    fn into_sent<C: Connection>(
        self,
        response: Response<C::Body>,
        connection: C,
        plan: &CallPlan<'_>,
    ) -> Box<Sent<B, C>> {
        let Self {
            mut copy,
            head,
            upload,
        } = self;

        let undelivered = Undelivered::of(response.status(), response.headers());
        if let Some(upload) = &upload {
            // A gRPC status in the headers ends the call, so its server reads no further.
            let is_retried = plan.follows_response(response.status(), response.headers())
                && (upload.is_complete() || has_header(response.headers(), &GRPC_STATUS));
            if undelivered.is_some() || is_retried {
                copy = reclaim(head, Some(upload));
            }
            upload.settle();
        }

        Box::new(Sent {
            response,
            connection,
            copy,
            upload,
            undelivered,
        })
    }
}

/// Takes back a request with a streamed body; none when the body was too long to be kept.
#[cold]
fn reclaim<B>(
    head: Option<Box<Request<()>>>,
    upload: Option<&Upload<B>>,
) -> Option<BoxedRequest<B>> {
    let head = head?;
    let body = ReplayBody::reclaim(upload?)?;
    Some(Box::new(head.map(|()| body)))
}

/// Why no response arrived.
struct Failure<B> {
    /// The outcome to record for the endpoint; none when the failure is not its fault.
    outcome: Option<Outcome>,
    reason: Reason,
    cause: Cause,
    /// The request, if it may be sent again.
    request: Option<BoxedRequest<B>>,
}

impl<B> Failure<B> {
    /// A failure of the request's own body, which no other endpoint would mend.
    fn of_caller(cause: Cause) -> Self {
        Self {
            outcome: None,
            reason: Reason::Request,
            cause,
            request: None,
        }
    }

    /// The caller itself refuses the request. Nothing was sent.
    #[cold]
    fn of_gate(rejection: Rejection) -> Self {
        Self {
            outcome: None,
            reason: Reason::Connect,
            cause: rejection.into(),
            request: None,
        }
    }

    /// A port of the mesh has refused the connection, as every other instance would.
    fn of_plaintext() -> Self {
        Self {
            outcome: None,
            reason: Reason::Broken,
            cause: Rejection::Plaintext.into(),
            request: None,
        }
    }

    fn with_request(self, request: BoxedRequest<B>) -> Self {
        Self {
            request: Some(request),
            ..self
        }
    }
}

/// When a step must be finished, and the failure when it is not.
#[derive(Clone, Copy)]
struct TimeLimit {
    at: Instant,
    reason: Reason,
    cause: &'static str,
}

/// Waits for `work`, or returns the limit when it has passed. The caller pins `work`, because an
/// async function stores its arguments twice.
async fn within<F: Future>(
    limit: Option<TimeLimit>,
    work: Pin<&mut F>,
) -> Result<F::Output, TimeLimit> {
    let Some(limit) = limit else {
        return Ok(work.await);
    };
    // Tokio's error says no more than the limit does.
    tokio::time::timeout_at(limit.at, work)
        .await
        .map_err(|_elapsed| limit)
}

/// Returns the limit that passes first; `first` if both pass together.
fn earlier(first: Option<TimeLimit>, second: Option<TimeLimit>) -> Option<TimeLimit> {
    match (first, second) {
        (Some(first), Some(second)) if second.at < first.at => Some(second),
        _ => first.or(second),
    }
}
