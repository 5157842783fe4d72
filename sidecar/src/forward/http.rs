//! Forwards one HTTP request through the SDK and returns the response.
//!
//! Bodies and trailers are streamed unchanged in both directions. An upgrade (WebSocket) is offered
//! to the instance; when it accepts, the two connections are joined. Called by `accept` and
//! `outbound`.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Instant;

use callboard::call::{CallError, DefaultResponseTimeout, Reason, Undelivered, is_grpc};
use callboard::catalog::Member;
use callboard::http::{UploadStalled, has_header};
use callboard::load;
use http::header::{CONNECTION, EXPECT, HeaderValue, TE, UPGRADE};
use http::{Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;

use super::answer::AnswerForm;
use super::flow::Flow;
use super::link::Link;
use super::report::Report;
use super::response_body::ResponseBody;
use super::{headers, target, tunnel};
use crate::clients::connection::ConnectionKind;
use crate::clients::expectation::{Asked, expectation};
use crate::clients::request_body::RequestBody;
use crate::config::Timeouts;
use crate::outcome::{CallOutcome, Failure};
use crate::telemetry::trace::{PARENT, Parent};
use crate::upstreams::upstream::{UpstreamBody, WorkerUpstream};
use crate::worker::Client;

/// The parts of a request that are needed to build its response.
struct Exchange<'a> {
    local: &'a Arc<WorkerUpstream>,
    client: &'a Client,
    form: AnswerForm,
    /// The client's connection, if it offers to switch protocols.
    upgrade: Option<OnUpgrade>,
    /// Present while the client waits to be asked for the body.
    asked: Option<Asked>,
}

/// Sends a request to an instance of the upstream and returns the response for the client.
pub(crate) async fn forward(
    local: &Arc<WorkerUpstream>,
    client: &Client,
    mut request: Box<Request<RequestBody>>,
    report: &Report,
) -> Response<ResponseBody> {
    let version = request.version();
    let form = AnswerForm::of(request.headers());
    let mut exchange = Exchange {
        local,
        client,
        form,
        upgrade: None,
        asked: None,
    };
    if request.method() == Method::CONNECT {
        return exchange.refuse(
            Failure::BadRequest,
            "CONNECT is accepted on the shared outbound port only; this port serves one service",
        );
    }
    if let Some(codings) = headers::unsupported_coding(request.headers()) {
        return exchange.refuse(
            Failure::Unsupported,
            format_args!(
                "the request has the transfer coding {codings:?}; only chunked is accepted"
            ),
        );
    }
    let wanted =
        headers::strip_request(request.headers_mut()).filter(|_| version == Version::HTTP_11);
    exchange.upgrade = wanted.as_ref().map(|_| hyper::upgrade::on(&mut *request));
    if local.upstream.is_application() {
        headers::name_caller(
            request.headers_mut(),
            client.address,
            client.caller.is_some(),
        );
    }
    let is_grpc = is_grpc(request.headers());
    let (service, to_http2) = local.http(wanted.is_some(), is_grpc && version == Version::HTTP_2);
    if let Err(text) = target::normalize(&mut request, to_http2) {
        return exchange.refuse(Failure::BadRequest, text);
    }
    if target::ends_here(&mut request) {
        return Response::new(ResponseBody::empty());
    }
    if !to_http2 {
        prepare_http1(&mut request, wanted);
    }
    // RFC 9110 section 15.2: an HTTP/1.0 client must not get a 1xx response.
    if !to_http2 && version == Version::HTTP_11 {
        exchange.observe_interim(&mut request);
    }
    if let Some(Parent::Started(parent)) = &report.trace {
        let parent = HeaderValue::from_bytes(parent)
            .expect("a trace parent is hexadecimal digits and hyphens");
        request.headers_mut().entry(&PARENT).or_insert(parent);
    }
    if is_grpc && local.upstream.timeouts.response_header == Timeouts::default().response_header {
        request.extensions_mut().insert(DefaultResponseTimeout);
    }
    let hash = local.upstream.hash_of(&request, client.address);
    let started = Instant::now();
    let tries = |instance: &Arc<Member>| report.tries(instance);
    let result = service.send_observed(*request, hash, &tries).await;
    client.state.interim.end();
    match result {
        Ok(response) => {
            local
                .counters()
                .answered(response.status().as_u16(), started.elapsed());
            exchange.respond(response)
        }
        Err(error) => exchange.fail(&error),
    }
}

/// Adds the headers that concern the next hop, if that speaks HTTP/1.1.
fn prepare_http1(request: &mut Request<RequestBody>, upgrade: Option<HeaderValue>) {
    headers::join_cookies(request.headers_mut());
    if let Some(protocol) = upgrade {
        set_upgrade(request.headers_mut(), protocol);
    } else if has_header(request.headers(), &TE) {
        // RFC 9110 section 10.1.4: a sender of `TE` must also list it in `Connection`.
        request
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("te"));
    }
}

fn set_upgrade(headers: &mut http::HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocol);
}

fn cause_of(error: &CallError) -> Option<&(dyn Error + Send + Sync + 'static)> {
    error
        .cause
        .as_deref()
        .or_else(|| Some(&*error.attempts.last()?.cause))
}

/// Returns whether the request body failed because the client went away, and not because it was
/// malformed.
fn is_abort(error: &CallError) -> bool {
    let first = cause_of(error).map(|cause| cause as &(dyn Error + 'static));
    let mut causes = std::iter::successors(first, |cause| (*cause).source());
    let is_malformed = |error: &io::Error| {
        matches!(
            error.kind(),
            ErrorKind::InvalidInput | ErrorKind::InvalidData
        )
    };
    error.reason == Reason::Request
        && first.is_some_and(|cause| cause.is::<hyper::Error>())
        && !causes.any(|cause| cause.downcast_ref().is_some_and(is_malformed))
}

/// Returns why the application has not seen a request; none if it may have, or if no other instance
/// would do better.
fn undelivered(error: &CallError) -> Option<Undelivered> {
    match error.reason {
        _ if !error.is_unsent() => None,
        // An HTTP/2 application that refuses a stream still listens.
        Reason::Connect if cause_of(error).is_some_and(|cause| cause.is::<hyper::Error>()) => {
            Some(Undelivered::Overloaded)
        }
        Reason::Connect | Reason::NoEndpoint => Some(Undelivered::Unreachable),
        Reason::Overloaded => Some(Undelivered::Overloaded),
        _ => None,
    }
}

fn failure_of(error: &CallError) -> Failure {
    let cause = cause_of(error);
    match error.reason {
        Reason::NoEndpoint => Failure::NoEndpoint,
        Reason::Connect => Failure::Connect,
        Reason::Timeout | Reason::Deadline => Failure::Timeout,
        Reason::Overloaded => Failure::Overloaded,
        Reason::Request if cause.is_some_and(|cause| cause.is::<UploadStalled>()) => {
            Failure::ClientTimeout
        }
        Reason::Request => Failure::BadRequest,
        _ if cause
            .and_then(|cause| cause.downcast_ref::<hyper::Error>())
            .is_some_and(hyper::Error::is_parse) =>
        {
            Failure::BadAnswer
        }
        _ => Failure::Reset,
    }
}

impl Exchange<'_> {
    /// Builds the response for a failed call. The inbound port also tells its caller whether the
    /// request was delivered.
    #[cold]
    fn fail(&self, error: &CallError) -> Response<ResponseBody> {
        let failure = failure_of(error);
        self.local.counters().failed(failure);
        let mut response = failure.answer(self.form, error);
        if is_abort(error) {
            response.body_mut().set_outcome(CallOutcome::Unanswered);
        }
        if self.local.upstream.is_application() {
            match undelivered(error) {
                Some(undelivered) => undelivered.mark(&mut response),
                None if failure == Failure::Reset => load::mark_broken(&mut response),
                None => {}
            }
        }
        response
    }

    fn refuse(&self, failure: Failure, text: impl std::fmt::Display) -> Response<ResponseBody> {
        self.local.counters().failed(failure);
        failure.answer(
            self.form,
            format_args!("calling {}: {text}", self.local.upstream.label),
        )
    }

    /// Passes on the 1xx responses that the instance sends before its final response.
    fn observe_interim(&mut self, request: &mut Request<RequestBody>) {
        let expects = !request.body().is_end_stream() && has_header(request.headers(), &EXPECT);
        let report = expects.then(|| {
            let (body, asked) = expectation();
            request.body_mut().wait_for(body);
            self.asked.insert(asked).report()
        });
        let exchange = self.client.state.interim.begin();
        let state = Arc::clone(&self.client.state);
        hyper::ext::on_informational(request, move |response| {
            match (response.status(), &report) {
                // hyper sends it when the body is read.
                (StatusCode::CONTINUE, Some(report)) => report(),
                (StatusCode::CONTINUE, None) => {}
                (status, _) => {
                    if state.interim.add(exchange, status, response.headers()) {
                        state.wake();
                    }
                }
            }
        });
    }

    fn respond(mut self, mut response: Response<UpstreamBody>) -> Response<ResponseBody> {
        if let Some(codings) = headers::unsupported_coding(response.headers()) {
            let text = format_args!(
                "the response has the transfer coding {codings:?}, which was not asked for"
            );
            return self.refuse(Failure::BadAnswer, text);
        }
        let agreed = headers::strip_response(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return self.join_upgraded(response, agreed);
        }
        if self.asked.as_ref().is_some_and(|asked| !asked.is_asked()) {
            // The connection cannot be reused, because the client may or may not send the body now.
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let timeouts = &self.local.upstream.timeouts;
        let general = if is_grpc(response.headers()) {
            timeouts.grpc_idle
        } else {
            timeouts.stream_idle
        };
        // The SDK enforces the deadline of a route or a caller, which wins over a general limit.
        let pause_max =
            (!general.is_zero() && response.body().deadline().is_none()).then_some(general);
        response.map(|body| ResponseBody::stream(body, pause_max, self.asked.take()))
    }

    /// Joins the two connections after both have switched protocols.
    fn join_upgraded(
        self,
        mut response: Response<UpstreamBody>,
        agreed: Option<HeaderValue>,
    ) -> Response<ResponseBody> {
        let (Some(client_upgrade), Some(protocol)) = (self.upgrade, agreed) else {
            let service = &self.local.upstream.label;
            let text = format_args!(
                "calling {service}: the instance switched protocols without a request to do so"
            );
            return Failure::BadAnswer.answer(self.form, text);
        };
        let server = hyper::upgrade::on(&mut response);
        set_upgrade(response.headers_mut(), protocol);
        let (head, body) = response.into_parts();
        let local = Arc::clone(self.local);
        let worker = Arc::clone(&self.client.worker);
        let state = worker.connections.add(ConnectionKind::Tunnel);
        self.client.worker.tasks.spawn(async move {
            // The body holds the guard of the pick, which counts the instance as busy while the
            // tunnel is open.
            match tokio::try_join!(client_upgrade, server) {
                Ok((client, server)) => {
                    let links = [&mut Link::upgraded(client), &mut Link::upgraded(server)];
                    tunnel::join(
                        links,
                        &worker,
                        &local,
                        body.endpoint(),
                        &Flow::new(&state, local.counters()),
                    )
                    .await;
                }
                Err(error) => {
                    tracing::debug!(error = &error as &dyn std::error::Error, "upgrade failed");
                }
            }
        });
        Response::from_parts(head, ResponseBody::empty())
    }
}
