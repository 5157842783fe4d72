//! Prepares an HTTP call for its first attempt: its permit under the concurrency limit, the form of
//! the request, and whether the body can be sent again.

use http::header::EXPECT;
use http_body::Body as _;

use super::attempt::{AttemptObserver, AttemptSettings};
use super::attempt_log::AttemptLog;
use super::capacity_refusals::CapacityRefusals;
use super::normalize_request::{BoxedRequest, normalize_request};
use super::plan::CallPlan;
use super::retry_loop::RetryLoop;
use super::transport::Transport;
use super::upstream::Upstream;
use crate::error::{CallError, Reason};
use crate::net::{Protocol, RequestBody, has_header};
use crate::retry::Advice;

/// The maximum length of a body that is buffered because it is ready, in bytes.
const READY_BODY_MAX: usize = 16 * 1024;

impl<P> Upstream<P> {
    /// Prepares a call for its first attempt.
    ///
    /// # Errors
    /// When its deadline has passed, the concurrency limit is reached, or the request cannot be
    /// sent. Nothing was sent then.
    pub(crate) fn prepare<'a, B: RequestBody, T: Transport<B>>(
        &'a self,
        plan: &'a CallPlan<'a>,
        transport: &'a T,
        mut request: BoxedRequest<B>,
        observer: Option<AttemptObserver<'a>>,
    ) -> Result<RetryLoop<'a, B, T>, Box<CallError>> {
        let mut log = AttemptLog::new(plan)?;
        let permit = self.limiter.as_ref().and_then(|limiter| limiter.enter());
        if let (Some(limiter), None) = (&self.limiter, &permit) {
            let cause = format!("limit of {} concurrent calls reached", limiter.limit());
            return Err(log.refuse(Reason::Overloaded, cause.into()));
        }
        let protocol = transport.protocol();
        let sets_host = normalize_request(&mut request, protocol)
            .map_err(|cause| log.refuse(Reason::Request, cause))?;
        // A body that is there already is sent in one piece with the head.
        let may_keep = protocol == Protocol::Http1 && !request.body().is_end_stream();
        if may_keep
            && !has_header(request.headers(), &EXPECT)
            && let Err(error) = request
                .body_mut()
                .keep_ready(READY_BODY_MAX.min(plan.retry.body_max))
        {
            return Err(log.refuse(Reason::Request, error.into()));
        }
        let settings = AttemptSettings {
            transport,
            observer,
            target: plan.target,
            classifier: self.classifier,
            sets_host,
            repeatable: plan.repeatable,
            follows_undelivered: plan.retry.on_connect && plan.retry.attempts() > 1,
            may_resend: false,
            bounded: false,
            body_max: plan.retry.body_max,
            response_timeout: plan.limits.response_timeout,
            per_try_timeout: plan.retry.per_try_timeout,
            deadline: plan.limits.deadline,
            begun: plan.begun,
        };
        Ok(RetryLoop {
            plan,
            hedges: self.hedges.as_ref(),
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
