//! One attempt of a call at one endpoint: the connection, the request and the response headers,
//! within the time allowed.
//!
//! Records the outcome for the endpoint. If the server had closed a reused connection, the request
//! is sent once more on a new connection; that counts as an attempt unless the first one is known
//! to be undelivered. [`super::retry_loop`] decides whether another attempt follows.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::attempt_log::OpenAttempt;
use super::classify::{Awaited, ResponseClassifier, record_failure};
use super::deadline::Deadline;
use super::fault::Fault;
use super::normalize_request::{BoxedRequest, clone_head, clone_request, set_host};
use super::plan::CallTarget;
use super::transport::{Connection, Transport};
use crate::balance::PickGuard;
use crate::catalog::Member;
use crate::endpoint::{EndpointKey, Outcome};
use crate::error::{Attempt, Cause, Reason};
use crate::load::{self, Undelivered};
use crate::net::{Bounds, ConnectError, Protocol, ReplayBody, RequestBody, Upload, UploadStalled};

/// Called with the endpoint of each attempt when it begins.
pub(super) type AttemptObserver<'a> = &'a (dyn Fn(&Arc<Member>) + Sync);

/// The settings that all attempts of a call share.
pub(super) struct AttemptSettings<'a, T> {
    pub(super) transport: &'a T,
    pub(super) observer: Option<AttemptObserver<'a>>,
    pub(super) target: CallTarget<'a>,
    pub(super) classifier: ResponseClassifier,
    /// Whether the application set no `Host`, so that it changes with the endpoint.
    pub(super) sets_host: bool,
    /// Whether the request is idempotent, so that a copy of it is useful.
    pub(super) repeatable: bool,
    /// Whether a request that the server did not deliver goes to another endpoint, so that a copy
    /// of any request is useful.
    pub(super) follows_undelivered: bool,
    /// Whether the call has an attempt to spare for a reused connection that breaks.
    pub(super) may_resend: bool,
    /// Whether the request carries a capacity bound, by which the server may refuse it.
    pub(super) bounded: bool,
    /// How much of a request body is kept to repeat it.
    pub(super) body_max: usize,
    pub(super) response_timeout: Option<Duration>,
    pub(super) per_try_timeout: Option<Duration>,
    pub(super) deadline: Option<Deadline>,
    /// When the call began.
    pub(super) begun: Instant,
}

impl<T> Clone for AttemptSettings<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for AttemptSettings<'_, T> {}

/// A response whose headers have arrived, with its endpoint.
pub(super) struct AttemptResponse<B, C: Connection> {
    /// In a box, because it is moved a dozen times on its way to the caller.
    pub(super) sent: Box<Sent<B, C>>,
    pub(super) picked: PickGuard,
    /// Whether the server refused the request because of its capacity bound, which is not a
    /// failure.
    pub(super) refused: bool,
    pub(super) awaited: Awaited,
    pub(super) resent: Resent,
    pub(super) begun: Instant,
}

/// The attempt on a reused connection that broke, if the request was sent again. It may have been
/// delivered.
pub(super) type Resent = Option<Box<Attempt>>;

/// A failed attempt.
pub(super) struct FailedAttempt<B> {
    pub(super) resent: Resent,
    pub(super) key: EndpointKey,
    pub(super) attempt: Attempt,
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

/// Why sending failed.
struct Failure<B> {
    /// The outcome to record for the endpoint; none when the failure is not its fault.
    outcome: Option<Outcome>,
    reason: Reason,
    cause: Cause,
    request: Option<BoxedRequest<B>>,
}

/// When a step must be finished, and the failure when it is not.
#[derive(Clone, Copy)]
struct TimeLimit {
    at: Instant,
    reason: Reason,
    cause: &'static str,
}

/// Waits for `work`, which is pinned by the caller because an async function stores its arguments
/// twice.
async fn within<F: Future>(
    limit: Option<TimeLimit>,
    work: Pin<&mut F>,
) -> Result<F::Output, TimeLimit> {
    match limit {
        None => Ok(work.await),
        Some(limit) => tokio::time::timeout_at(limit.at, work)
            .await
            .map_err(|_| limit),
    }
}

fn earlier(first: Option<TimeLimit>, second: Option<TimeLimit>) -> Option<TimeLimit> {
    match (first, second) {
        (Some(one), Some(other)) if other.at < one.at => second,
        _ => first.or(second),
    }
}

/// Takes back a request with a streamed body that its server refused; none when the body was too
/// long to be kept.
#[cold]
fn reclaim<B>(
    head: Option<Box<Request<()>>>,
    upload: Option<&Upload<B>>,
) -> Option<BoxedRequest<B>> {
    let head = head?;
    let body = ReplayBody::reclaim(upload?)?;
    Some(Box::new(head.map(|()| body)))
}

impl<T> AttemptSettings<'_, T> {
    /// Sends the request to the picked endpoint.
    pub(super) async fn run<B: RequestBody>(
        self,
        open: OpenAttempt,
        request: BoxedRequest<B>,
    ) -> Result<AttemptResponse<B, T::Connection>, Box<FailedAttempt<B>>>
    where
        T: Transport<B>,
    {
        if let Some(observer) = self.observer {
            observer(open.picked.member());
        }
        let mut resent = None;
        let result = self
            .send(&open, request, &mut resent)
            .instrument(open.span.0.clone())
            .await;
        let OpenAttempt {
            mut picked,
            span,
            begun,
            ..
        } = open;
        match result {
            Ok(sent) => {
                span.answered(Some(sent.response.status()));
                Ok(self.classify(sent, picked, begun, resent))
            }
            Err(Failure {
                outcome,
                reason,
                cause,
                request,
            }) => {
                span.failed(reason);
                match outcome {
                    Some(outcome) => record_failure(&mut picked, outcome, reason),
                    // Dropping the guard counts the call as unanswered.
                    None if reason == Reason::Deadline => {}
                    None => picked.expect_no_response(),
                }
                let mut attempt = Attempt::new(picked.endpoint(), reason, cause);
                let begun = begun + resent.as_ref().map_or(Duration::ZERO, |first| first.took);
                attempt.begun = begun - self.begun;
                attempt.took = begun.elapsed();
                Err(Box::new(FailedAttempt {
                    resent,
                    key: picked.key(),
                    attempt,
                    request,
                }))
            }
        }
    }

    async fn send<B: RequestBody>(
        &self,
        open: &OpenAttempt,
        request: BoxedRequest<B>,
        resent: &mut Resent,
    ) -> Result<Box<Sent<B, T::Connection>>, Failure<B>>
    where
        T: Transport<B>,
    {
        let picked = &open.picked;
        let begun = open.begun;
        let protocol = self.transport.protocol();
        let deadline = self.deadline.map(|deadline| TimeLimit {
            at: deadline.at(),
            reason: Reason::Deadline,
            cause: "no response before the deadline of the call",
        });
        let per_try = self.per_try_timeout.map(|time| TimeLimit {
            at: begun + time,
            reason: Reason::Timeout,
            cause: "no response within the time of one attempt",
        });
        let limit = earlier(deadline, per_try);
        let mut request = request;
        let mut fresh = false;
        loop {
            let mut connection = match self.connect(picked, limit, fresh).await {
                Ok(connection) => connection,
                Err(failure) => {
                    return Err(Failure {
                        request: Some(request),
                        ..failure
                    });
                }
            };
            let mut sent = request;
            if self.sets_host {
                set_host(&mut sent, picked.endpoint().authority(), protocol);
            }
            open.describe(&sent.method().clone(), sent.headers_mut(), self.deadline);
            // An HTTP/2 server may refuse any request without having processed it.
            let refusable = self.follows_undelivered || protocol == Protocol::Http2;
            let is_reused = connection.is_reused();
            let copy = if self.repeatable || self.bounded || refusable {
                clone_request(&sent)
            } else {
                None
            };
            let head = (refusable && copy.is_none()).then(|| Box::new(clone_head(&sent)));
            let upload = sent
                .body_mut()
                .share(if refusable { self.body_max } else { 0 });
            let result = {
                let mut sending = pin!(self.transport.send(&mut connection, sent, upload.as_ref()));
                let mut waits_since = if is_reused { begun } else { Instant::now() };
                loop {
                    let pause = self.response_timeout.map(|time| TimeLimit {
                        at: waits_since + time,
                        reason: Reason::Timeout,
                        cause: "no response in time",
                    });
                    let result = within(earlier(limit, pause), sending.as_mut()).await;
                    // The timeout for the response begins again while the request body moves.
                    match upload.as_ref().and_then(Upload::moved_at) {
                        Some(moved_at)
                            if result.is_err()
                                && limit.is_none_or(|limit| Instant::now() < limit.at) =>
                        {
                            if moved_at <= waits_since {
                                break result;
                            }
                            waits_since = moved_at;
                        }
                        _ => break result,
                    }
                }
            };
            let error = match result {
                Ok(Ok(response)) => {
                    let undelivered = Undelivered::of(response.status(), response.headers());
                    let copy =
                        copy.or_else(|| undelivered.and_then(|_| reclaim(head, upload.as_ref())));
                    if let Some(upload) = &upload {
                        upload.settle();
                    }
                    return Ok(Box::new(Sent {
                        response,
                        connection,
                        copy,
                        upload,
                        undelivered,
                    }));
                }
                Ok(Err(error)) => error,
                Err(limit) => return Err(self.timed_out(limit, begun, copy, upload.as_ref())),
            };
            let fault = error.fault;
            if fault == Fault::Caller {
                return Err(Failure {
                    outcome: None,
                    reason: Reason::Request,
                    cause: error.cause,
                    request: None,
                });
            }
            let unsent = error.request.is_some() || fault.reason().is_unsent();
            let again = match error.request {
                Some(request) => Some(request),
                None if unsent => copy.or_else(|| reclaim(head, upload.as_ref())),
                // A copy that was made for a refusal must not be used for a retry.
                None => copy.filter(|_| self.repeatable && fault != Fault::Response),
            };
            match again {
                Some(again) if is_reused && !fresh && unsent => (request, fresh) = (again, true),
                // The server may have closed the connection while it was idle, which is not a
                // failure.
                Some(again) if is_reused && !fresh && self.may_resend => {
                    let mut attempt = Attempt::new(picked.endpoint(), Reason::Broken, error.cause);
                    attempt.begun = begun - self.begun;
                    attempt.took = begun.elapsed();
                    *resent = Some(Box::new(attempt));
                    request = again;
                    fresh = true;
                }
                request => {
                    let reason = if unsent {
                        Reason::Connect
                    } else {
                        fault.reason()
                    };
                    return Err(Failure {
                        outcome: fault.outcome(),
                        reason,
                        cause: error.cause,
                        request,
                    });
                }
            }
        }
    }

    /// Describes an attempt without a response in time. A caller that stopped sending its body is
    /// at fault itself.
    #[cold]
    fn timed_out<B: RequestBody>(
        &self,
        limit: TimeLimit,
        begun: Instant,
        copy: Option<BoxedRequest<B>>,
        upload: Option<&Upload<B>>,
    ) -> Failure<B> {
        let by_caller = upload.is_some_and(Upload::waits_for_caller);
        let cause = format!(
            "{}: {:?} after the attempt began",
            limit.cause,
            limit.at - begun
        );
        match self.response_timeout {
            Some(time) if by_caller && limit.reason == Reason::Timeout => Failure {
                outcome: None,
                reason: Reason::Request,
                cause: UploadStalled(time).into(),
                request: None,
            },
            _ => Failure {
                outcome: (!by_caller).then_some(Outcome::Failed),
                reason: limit.reason,
                cause: cause.into(),
                request: copy.filter(|_| self.repeatable),
            },
        }
    }

    /// Gets a connection; a new one if `fresh`.
    async fn connect<B>(
        &self,
        picked: &PickGuard,
        limit: Option<TimeLimit>,
        fresh: bool,
    ) -> Result<T::Connection, Failure<B>>
    where
        T: Transport<B>,
    {
        let CallTarget {
            other_service,
            breaker,
            connect_timeout,
            ..
        } = self.target;
        let bounds = Bounds {
            connections: breaker.connections_max,
            opening: breaker.pending_max,
            connect_timeout: Some(connect_timeout),
        };
        let connecting =
            pin!(
                self.transport
                    .connect(other_service, picked.member(), bounds, fresh)
            );
        let (outcome, reason, cause): (_, _, Cause) = match within(limit, connecting).await {
            Ok(Ok(connection)) => return Ok(connection),
            // A limit of this client, which is not the endpoint's fault.
            Ok(Err(error @ ConnectError::Bound { .. })) => (None, Reason::Overloaded, error.into()),
            Ok(Err(error)) => (Some(Outcome::ConnectFailed), Reason::Connect, error.into()),
            // A call that began shortly before its deadline is not the endpoint's fault either.
            Err(TimeLimit {
                reason: Reason::Deadline,
                ..
            }) => (None, Reason::Deadline, "no connection in time".into()),
            Err(_) => (
                Some(Outcome::ConnectFailed),
                Reason::Connect,
                "no connection in time".into(),
            ),
        };
        Err(Failure {
            outcome,
            reason,
            cause,
            request: None,
        })
    }

    /// Records what the response headers say about the endpoint.
    fn classify<B, C: Connection>(
        self,
        mut sent: Box<Sent<B, C>>,
        mut picked: PickGuard,
        begun: Instant,
        resent: Resent,
    ) -> AttemptResponse<B, C> {
        if self.bounded && load::is_refusal(&sent.response) {
            return AttemptResponse {
                sent,
                picked,
                refused: true,
                awaited: Awaited::Nothing,
                resent,
                begun,
            };
        }
        let awaited = self
            .classifier
            .judge(&sent.response, sent.undelivered, &mut picked);
        sent.copy
            .take_if(|_| !self.repeatable && sent.undelivered.is_none());
        AttemptResponse {
            sent,
            picked,
            refused: false,
            awaited,
            resent,
            begun,
        }
    }
}
