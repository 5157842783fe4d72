//! Forwards one HTTP request through the SDK and returns the response.
//!
//! Bodies and trailers are streamed unchanged in both directions. An upgrade (WebSocket) is offered
//! to the instance; when it accepts, the two connections are joined. Called by `listeners` and
//! `routing`.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard::call::{CallError, Reason, Undelivered};
use callboard::internal::call::{DefaultResponseTimeout, counted_status};
use callboard::internal::net::{UploadStalled, has_header, is_grpc};
use callboard::internal::registration::QuietStream;
use callboard::internal::{HttpServiceExt as _, ResponseBodyExt as _, load};
use callboard::watch::Member;
use http::header::{CONNECTION, EXPECT, HOST, HeaderValue, TE, UPGRADE};
use http::{Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;

use super::flow::Flow;
use super::link::Link;
use super::local_reply::ReplyFormat;
use super::report::Report;
use super::response_body::ResponseBody;
use super::{headers, target, tcp, tunnel};
use crate::clients::connection::ConnectionKind;
use crate::clients::expectation::{ContinueSignal, expectation};
use crate::clients::request_body::RequestBody;
use crate::config::Timeouts;
use crate::outcome::{CallOutcome, Failure};
use crate::upstreams::upstream::{UpstreamBody, WorkerUpstream};
use crate::worker::Client;

/// The parts of a request that are needed to build its response.
struct Exchange<'a> {
    upstream: &'a Arc<WorkerUpstream>,
    client: &'a Client,
    method: Method,
    format: ReplyFormat,
    /// The client's connection, if it offers to switch protocols.
    upgrade: Option<OnUpgrade>,
    /// Present while the client waits to be asked for the body.
    continue_signal: Option<ContinueSignal>,
}

/// Proxies one HTTP request: rewrites it for the next hop, lets the SDK balance and retry it over
/// the instances of `upstream`, and returns the response for the client. A failure becomes an error
/// response. `report` collects the attempts for the access log.
pub(crate) async fn forward(
    upstream: &Arc<WorkerUpstream>,
    client: &Client,
    mut request: Box<Request<RequestBody>>,
    report: &Report,
) -> Response<ResponseBody> {
    let version = request.version();
    let format = ReplyFormat::of(request.headers());
    let mut exchange = Exchange {
        upstream,
        client,
        method: request.method().clone(),
        format,
        upgrade: None,
        continue_signal: None,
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

    // Remove the hop-by-hop headers, but remember an `Upgrade` among them, such as to a WebSocket.
    // Only HTTP/1.1 has upgrades.
    let offered_upgrade =
        headers::strip_request(request.headers_mut()).filter(|_| version == Version::HTTP_11);
    let wants_upgrade = offered_upgrade.is_some();
    if wants_upgrade {
        exchange.upgrade = Some(hyper::upgrade::on(&mut *request));
    }

    // The HTTP version of the next hop decides the form of the request target and of the headers.
    let is_grpc = is_grpc(request.headers());
    let needs_http2 = is_grpc && version == Version::HTTP_2;
    let (service, to_http2) = upstream.http_service(wants_upgrade, needs_http2);
    if let Err(error) = target::normalize(&mut request, to_http2) {
        return exchange.refuse(Failure::BadRequest, error);
    }
    // An instance with a certificate of its own expects its own name, which the SDK sets for each
    // attempt of a request without one.
    if upstream.shared.has_own_tls() {
        request.headers_mut().remove(HOST);
    }
    // For TRACE or OPTIONS with `Max-Forwards: 0`, the proxy itself must respond.
    if target::count_down_max_forwards(&mut request).is_break() {
        return Response::new(ResponseBody::empty());
    }
    if !to_http2 {
        prepare_http1(&mut request, offered_upgrade);
        // Relay 1xx responses only to an HTTP/1.1 client. An HTTP/1.0 client must not get them (RFC
        // 9110 section 15.2), and hyper cannot send them over HTTP/2.
        if version == Version::HTTP_11 {
            exchange.relay_interim_responses(&mut request);
        }
    }

    if let Some(trace) = &report.trace {
        trace.write(request.headers_mut(), to_http2);
    }
    // A gRPC stream may send its headers only with its first message, however late. This marker
    // makes the SDK skip the response timeout, unless the operator has changed that from its
    // default.
    if is_grpc && upstream.shared.timeouts.response_header == Timeouts::default().response_header {
        request.extensions_mut().insert(DefaultResponseTimeout);
    }
    // The inbound port of the instance would give up after the default.
    let response_timeout = upstream.shared.timeouts.response_header;
    if response_timeout > Timeouts::default().response_header && !upstream.shared.is_application() {
        headers::state_response_timeout(request.headers_mut(), response_timeout);
    }

    let hash = upstream.shared.hash_of(&request, client.address);
    let started = Instant::now();
    let on_attempt = |instance: &Arc<Member>| report.record_attempt(instance);
    // Pinned, because awaiting the future itself would copy its kilobytes.
    let result = pin!(service.send_observed(*request, hash, &on_attempt)).await;
    // The call has its final result, so drop any 1xx response that still arrives.
    client.state.interim.end();

    match result {
        Ok(response) => {
            let counters = upstream.counters();
            counters.timed(started.elapsed());
            // `report` counts a gRPC call whose status is still to come.
            if let Some(status) = counted_status(response.status(), response.headers()) {
                counters.responded(status);
            }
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

/// Returns the cause of a failed call, or else that of its last attempt.
fn cause_of(error: &CallError) -> Option<&(dyn Error + Send + Sync + 'static)> {
    error
        .cause
        .as_deref()
        .or_else(|| Some(&*error.attempts.last()?.cause))
}

/// Returns whether the request body failed because the client went away, and not because it was
/// malformed.
fn is_abort(error: &CallError) -> bool {
    let Some(cause) = cause_of(error) else {
        return false;
    };
    if error.reason != Reason::Request || !cause.is::<hyper::Error>() {
        return false;
    }

    let first: &(dyn Error + 'static) = cause;
    let is_malformed = std::iter::successors(Some(first), |cause| (*cause).source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| {
            matches!(
                cause.kind(),
                ErrorKind::InvalidInput | ErrorKind::InvalidData
            )
        });
    !is_malformed
}

/// Returns why the application has not seen a request; none if it may have, or if no other instance
/// would do better.
fn undelivered(error: &CallError) -> Option<Undelivered> {
    if !error.is_unsent() {
        return None;
    }

    match error.reason {
        // An HTTP/2 application that refuses a stream still listens.
        Reason::Connect if cause_of(error).is_some_and(|cause| cause.is::<hyper::Error>()) => {
            Some(Undelivered::Overloaded)
        }
        Reason::Connect | Reason::NoEndpoint => Some(Undelivered::Unreachable),
        Reason::Overloaded => Some(Undelivered::Overloaded),
        _ => None,
    }
}

/// Returns the kind of failure that a failed call is reported and counted as.
fn failure_of(error: &CallError) -> Failure {
    if let Some(rejection) = tcp::rejection_of(error) {
        return rejection.into();
    }

    let cause = cause_of(error);
    let is_unparsable = cause
        .and_then(|cause| cause.downcast_ref::<hyper::Error>())
        .is_some_and(hyper::Error::is_parse);

    match error.reason {
        Reason::NoEndpoint => Failure::NoEndpoint,
        Reason::Connect => Failure::Connect,
        Reason::Timeout | Reason::Deadline => Failure::Timeout,
        Reason::Overloaded => Failure::Overloaded,
        Reason::Request if cause.is_some_and(|cause| cause.is::<UploadStalled>()) => {
            Failure::ClientTimeout
        }
        Reason::Request => Failure::BadRequest,
        _ if is_unparsable => Failure::BadResponse,
        _ => Failure::Reset,
    }
}

impl Exchange<'_> {
    /// Builds the response for a failed call. The inbound port also tells its caller whether the
    /// request was delivered.
    #[cold]
    fn fail(&self, error: &CallError) -> Response<ResponseBody> {
        let failure = failure_of(error);
        self.upstream.counters().failed(failure);
        let mut response = failure.local_reply(self.format, error);
        if is_abort(error) {
            response.body_mut().set_outcome(CallOutcome::Unanswered);
        }

        if self.upstream.shared.is_application() {
            match undelivered(error) {
                Some(undelivered) => undelivered.mark(&mut response),
                None if failure == Failure::Reset => load::mark_broken(&mut response),
                None => {}
            }
        }
        response
    }

    /// Counts a message that cannot be forwarded, and builds the response that says why.
    fn refuse(&self, failure: Failure, text: impl std::fmt::Display) -> Response<ResponseBody> {
        self.upstream.counters().failed(failure);
        failure.local_reply(
            self.format,
            format_args!("calling {}: {text}", self.upstream.shared.label),
        )
    }

    /// Passes on the 1xx responses that the instance sends before its final response.
    fn relay_interim_responses(&mut self, request: &mut Request<RequestBody>) {
        let expects_continue =
            !request.body().is_end_stream() && has_header(request.headers(), &EXPECT);
        let release_body = if expects_continue {
            let (expectation, signal) = expectation();
            request.body_mut().wait_for(expectation);
            Some(self.continue_signal.insert(signal).notifier())
        } else {
            None
        };

        let exchange = self.client.state.interim.begin();
        let state = Arc::clone(&self.client.state);
        hyper::ext::on_informational(request, move |response| {
            // hyper sends `100 Continue` to the client itself, when the body is read.
            if response.status() == StatusCode::CONTINUE {
                if let Some(release_body) = &release_body {
                    release_body();
                }
                return;
            }

            let is_queued = state
                .interim
                .add(exchange, response.status(), response.headers());
            if is_queued {
                state.wake();
            }
        });
    }

    /// Converts the response of an instance to the one for the client.
    fn respond(mut self, mut response: Response<UpstreamBody>) -> Response<ResponseBody> {
        if let Some(codings) = headers::unsupported_coding(response.headers()) {
            let text = format_args!(
                "the response has the transfer coding {codings:?}, which was not asked for"
            );
            return self.refuse(Failure::BadResponse, text);
        }

        let agreed_protocol = headers::strip_response(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return self.join_upgraded(response, agreed_protocol);
        }

        if let Some(signal) = &self.continue_signal
            && !signal.is_sent()
        {
            // The connection cannot be reused, because the client may or may not send the body now.
            let headers = response.headers_mut();
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }

        let idle_max = self.idle_limit(&response);
        let port = self.client.worker.closed.of(&self.upstream.shared);
        let quiet = QuietStream::of(&self.method, response.headers(), &port.closed)
            .map(|quiet| quiet.at_the_latest(&port.overdue));
        let continue_signal = self.continue_signal.take();
        response.map(|body| ResponseBody::stream(body, idle_max, quiet, continue_signal))
    }

    /// Returns how long the body of a response may stand still; none for no limit.
    #[inline]
    fn idle_limit(&self, response: &Response<UpstreamBody>) -> Option<Duration> {
        let timeouts = &self.upstream.shared.timeouts;
        let limit = if is_grpc(response.headers()) {
            timeouts.grpc_idle
        } else {
            timeouts.stream_idle
        };

        // The SDK enforces the deadline of a route or a caller, which wins over a general limit.
        if limit.is_zero() || response.body().deadline().is_some() {
            return None;
        }
        Some(limit)
    }

    /// Completes an upgrade, such as to a WebSocket, that the instance has accepted with status
    /// 101. Returns that response for the client, and starts a task that tunnels bytes between the
    /// two connections. `agreed_protocol` is the `Upgrade` header of the instance's response.
    fn join_upgraded(
        self,
        mut response: Response<UpstreamBody>,
        agreed_protocol: Option<HeaderValue>,
    ) -> Response<ResponseBody> {
        let (Some(client_upgrade), Some(protocol)) = (self.upgrade, agreed_protocol) else {
            let service = &self.upstream.shared.label;
            let text = format_args!(
                "calling {service}: the instance switched protocols without a request to do so"
            );
            return Failure::BadResponse.local_reply(self.format, text);
        };

        // `Connection` and `Upgrade` were removed as hop-by-hop headers. Put them back, because the
        // client needs them to switch protocols.
        let server_upgrade = hyper::upgrade::on(&mut response);
        let is_websocket = protocol.as_bytes().eq_ignore_ascii_case(b"websocket");
        set_upgrade(response.headers_mut(), protocol);
        let (head, body) = response.into_parts();

        let upstream = Arc::clone(self.upstream);
        let worker = Arc::clone(&self.client.worker);
        // Track the tunnel, so that a shutdown can close it.
        let state = worker.connections.add(ConnectionKind::Tunnel);
        let outside = self.client.outside.clone();
        self.client.worker.tasks.spawn(async move {
            // At the edge, the connection still counts against the limits.
            let _outside = outside;
            // This task keeps the empty `body`, because the balancer counts a request in flight at
            // the instance until that body is dropped.
            match tokio::try_join!(client_upgrade, server_upgrade) {
                Ok((client, server)) => {
                    let links = [&mut Link::upgraded(client), &mut Link::upgraded(server)];
                    let mut flow = Flow::new(&state, upstream.counters());
                    if is_websocket {
                        flow.follow_frames();
                    }
                    tunnel::relay(links, &worker, &upstream, body.watch_server(), &flow).await;
                }
                Err(error) => {
                    tracing::debug!(error = &error as &dyn std::error::Error, "upgrade failed");
                }
            }
        });

        Response::from_parts(head, ResponseBody::empty())
    }
}
