//! Prepares an HTTP call for its first attempt: its permit under the concurrency limit, the form of
//! the request, and whether the body can be sent again.

use http::header::EXPECT;
use http_body::Body as _;

use super::attempt::AttemptObserver;
use super::attempt_log::AttemptLog;
use super::capacity_refusals::CapacityRefusals;
use super::normalize_request::{BoxedRequest, normalize_request};
use super::plan::CallPlan;
use super::retry_loop::RetryLoop;
use super::transport::Transport;
use super::upstream::Upstream;
use crate::error::{CallError, Reason};
use crate::net::{Protocol, RequestBody, has_header};

/// The maximum length of a body that is buffered because it is ready, in bytes.
const READY_BODY_MAX: usize = 16 * 1024;

impl<P> Upstream<P> {
    /// Prepares a call for its first attempt: admits it under the concurrency limit, and brings
    /// `request` into the form that the protocol needs. Returns the retry loop that sends it.
    ///
    /// # Errors
    /// When its deadline has passed, the concurrency limit is reached, or the request cannot be
    /// sent. Nothing was sent then.
    pub(crate) fn prepare<'a, B: RequestBody, T: Transport<B>>(
        &'a self,
        plan: &'a CallPlan<'a>,
        transport: &'a T,
        request: &mut BoxedRequest<B>,
        observer: Option<AttemptObserver<'a>>,
    ) -> Result<RetryLoop<'a, T>, Box<CallError>> {
        // This fails if the deadline has already passed.
        let mut log = AttemptLog::new(plan)?;

        // One permit covers all attempts of the call.
        let permit = self.limiter.as_ref().and_then(|limiter| limiter.enter());
        if let Some(limiter) = &self.limiter
            && permit.is_none()
        {
            let cause = format!("limit of {} concurrent calls reached", limiter.limit());
            return Err(log.refuse(Reason::Overloaded, cause.into()));
        }

        let protocol = transport.protocol();
        // `sets_host`: the application set no host, so each attempt sets that of its endpoint.
        let sets_host = normalize_request(request, protocol)
            .map_err(|cause| log.refuse(Reason::Request, cause))?;

        // Buffer a small body that is available now, so that it is sent in one piece with the
        // headers. Not with `Expect`: that caller sends its body only after the endpoint has seen
        // the headers.
        let has_body = !request.body().is_end_stream();
        if protocol == Protocol::Http1 && has_body && !has_header(request.headers(), &EXPECT) {
            let bytes_max = READY_BODY_MAX.min(plan.retry.body_max);
            if let Err(error) = request.body_mut().keep_ready(bytes_max) {
                return Err(log.refuse(Reason::Request, error.into()));
            }
        }

        Ok(RetryLoop {
            plan,
            transport,
            observer,
            classifier: self.classifier,
            hedges: self.hedges.as_ref(),
            sets_host,
            method: request.method().clone(),
            log,
            refusals: CapacityRefusals::default(),
            permit,
        })
    }
}
