//! Prepares a call for its first attempt: its deadline, its permit under the concurrency limit, the form of the
//! request, and whether the body can be sent again.

use http::header::EXPECT;
use http::{HeaderValue, Request};
use http_body::Body as _;
use tokio::time::Instant;

use super::attempt::{AttemptObserver, AttemptSettings};
use super::attempt_log::AttemptLog;
use super::capacity_refusals::CapacityRefusals;
use super::deadline::{Deadline, PropagatedContext};
use super::normalize_request::{BoxedRequest, normalize_request};
use super::retry_loop::RetryLoop;
use super::stats::CallStats;
use super::upstream::CallTarget;
use crate::balance::PickRequest;
use crate::error::{CallError, Cause, Reason};
use crate::net::{Protocol, ReplayBody, RequestBody, has_header};
use crate::retry::{ATTEMPT, Advice, RetryBudget, is_retry};

/// The maximum length of a body that is buffered because it is ready, in bytes.
const READY_BODY_MAX: usize = 16 * 1024;

/// A call that has not been sent yet.
pub(super) struct PendingCall<'a, B> {
    pub(super) request: BoxedRequest<B>,
    /// The hash for consistent hashing.
    pub(super) hash: Option<u64>,
    pub(super) observer: Option<AttemptObserver<'a>>,
    pub(super) begun: Instant,
    pub(super) budget: &'a RetryBudget,
    pub(super) stats: &'a CallStats,
}

/// Moves a request into the form in which attempts send it.
pub(super) fn boxed<B: RequestBody>(request: Request<B>) -> BoxedRequest<B> {
    Box::new(request.map(|body| if body.is_end_stream() { ReplayBody::empty() } else { ReplayBody::new(body) }))
}

impl<'a, B: RequestBody> PendingCall<'a, B> {
    /// Prepares the call for its first attempt.
    ///
    /// # Errors
    /// When its deadline has passed, the concurrency limit is reached, or the request cannot be sent. Nothing was sent
    /// then.
    pub(super) fn prepare(self, target: &'a CallTarget<'a, B>) -> Result<RetryLoop<'a, B>, Box<CallError>> {
        let mut request = self.request;
        let ask = self.hash.map_or_else(PickRequest::any, PickRequest::hash);
        let log = AttemptLog::new(target.balancer, self.budget, &ask, target.retry.attempts()).for_requests();
        let context = PropagatedContext::current();
        let own = request.extensions().get::<Deadline>().copied();
        let timeout = target.call_timeout.map(Deadline::after);
        let deadline = [own, context.deadline, Deadline::of(request.headers()), timeout].into_iter().flatten().min();
        if deadline.is_some_and(|deadline| deadline.left().is_none()) {
            return Err(refuse(log, deadline, Reason::Deadline, "it passed before anything was sent".into()));
        }
        let limiter = target.upstream.limiter.as_ref();
        let permit = limiter.and_then(|limiter| limiter.enter());
        if let (Some(limiter), None) = (limiter, &permit) {
            let cause = format!("limit of {} concurrent calls reached", limiter.limit());
            return Err(refuse(log, deadline, Reason::Overloaded, cause.into()));
        }
        let protocol = target.upstream.pool.settings().protocol;
        let sets_host = match normalize_request(&mut request, protocol) {
            Ok(sets_host) => sets_host,
            Err(cause) => return Err(refuse(log, deadline, Reason::Request, cause)),
        };
        // A body that is there already is sent in one piece with the head.
        let may_keep = protocol == Protocol::Http1 && !request.body().is_end_stream();
        if may_keep
            && !has_header(request.headers(), &EXPECT)
            && let Err(error) = request.body_mut().keep_ready(READY_BODY_MAX.min(target.retry.body_max))
        {
            return Err(refuse(log, deadline, Reason::Request, error.into()));
        }
        let is_retry = context.retry || is_retry(request.headers());
        if context.retry {
            // A call on behalf of a retry is part of that retry.
            request.headers_mut().entry(ATTEMPT).or_insert(HeaderValue::from_static("2"));
        }
        let settings = AttemptSettings {
            pool: &target.upstream.pool,
            observer: self.observer,
            bounds: target.bounds(),
            classifier: target.classifier,
            sets_host,
            repeatable: !is_retry && target.retry.repeats(request.method()),
            follows_undelivered: target.retry.on_connect && target.retry.attempts() > 1,
            may_resend: false,
            bounded: false,
            body_max: target.retry.body_max,
            response_timeout: target.response_timeout,
            per_try_timeout: target.retry.per_try_timeout,
            deadline,
            begun: self.begun,
        };
        Ok(RetryLoop {
            target,
            stats: self.stats,
            settings,
            log,
            request: Some(request),
            passed_over: false,
            refusals: CapacityRefusals::default(),
            advice: Advice::default(),
            last_response: None,
            permit,
        })
    }
}

#[cold]
fn refuse(mut log: AttemptLog<'_>, deadline: Option<Deadline>, reason: Reason, cause: Cause) -> Box<CallError> {
    log.reason = reason;
    let mut error = log.take_error();
    error.deadline_left = deadline.map(|deadline| deadline.left().unwrap_or_default());
    error.cause = Some(cause);
    error
}
