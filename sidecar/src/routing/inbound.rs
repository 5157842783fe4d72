//! The inbound side: a port in front of the local application, which callers use instead of the
//! application's own.
//!
//! It limits and counts requests, tells callers the load of the application, with each response and
//! by probes, and lets requests in flight finish in a drain. With `mesh`, callers present a
//! certificate, and intentions decide about each request. A request that it cannot deliver is
//! marked, so that its caller tries another instance. Called by `accept`.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use callboard::call::Undelivered;
use callboard::endpoint::Load;
use callboard::load::{self, BOUND_HEADER, LoadReporter};
use callboard::mesh::{Caller, Mesh, Plaintext, Refusal};
use callboard::rate_limit::RateLimiter;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Request, Response, StatusCode};

use crate::clients::client_io::ClientStream;
use crate::clients::request_body::RequestBody;
use crate::config::ServiceConfig;
use crate::forward::answer::AnswerForm;
use crate::forward::http as forward_http;
use crate::forward::report::Report;
use crate::forward::response_body::ResponseBody;
use crate::outcome::Failure;
use crate::ports::socket::Socket;
use crate::telemetry::record::INBOUND_PREFIX;
use crate::upstreams::directory::Directory;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::{Client, Worker};

/// One worker's part of the inbound port.
pub(crate) struct Inbound {
    application: Arc<WorkerUpstream>,
    /// Shared by all workers.
    reporter: LoadReporter,
    requests_max: u32,
    mesh: Option<(Mesh, Plaintext)>,
    /// Shared by all workers; none without a registry.
    limiter: Option<RateLimiter>,
}

/// Follows the rate limits of the application, if there is a registry.
pub(crate) fn rate_limiter(
    directory: &Directory,
    service: &ServiceConfig,
) -> Result<Option<RateLimiter>, callboard::Error> {
    let Some(client) = directory.client(None)? else {
        return Ok(None);
    };
    let limiter = client.rate_limiter(&callboard::Service::new(&service.name))?;
    Ok(Some(match &service.check_http {
        Some(path) => limiter.health_path(path),
        None => limiter,
    }))
}

impl Inbound {
    /// `application` has a single endpoint: the port of the local application.
    pub(crate) fn new(
        application: Arc<WorkerUpstream>,
        reporter: LoadReporter,
        requests_max: u32,
        mesh: Option<(Mesh, Plaintext)>,
        limiter: Option<RateLimiter>,
    ) -> Inbound {
        Inbound {
            application,
            reporter,
            requests_max,
            mesh,
            limiter,
        }
    }

    /// Returns the application.
    pub(crate) fn application(&self) -> &Arc<WorkerUpstream> {
        &self.application
    }

    /// Returns the application, unless callers need a certificate.
    pub(crate) fn without_mesh(&self) -> Option<Arc<WorkerUpstream>> {
        self.mesh.is_none().then(|| Arc::clone(&self.application))
    }

    /// Verifies a caller, if callers need a certificate. A refused caller is disconnected.
    pub(crate) async fn admit(&self, socket: Socket, worker: &Worker) -> io::Result<ClientStream> {
        let Some((mesh, plaintext)) = &self.mesh else {
            return Ok(ClientStream::Plain(socket));
        };
        // The port is a TCP port.
        let Socket::Tcp(socket) = socket else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let is_tcp = self.application.upstream.is_tcp();
        if plaintext.accepts(&socket, !is_tcp).await? {
            worker.counters.plaintext.fetch_add(is_tcp.into(), Relaxed);
            return Ok(ClientStream::Plain(Socket::Tcp(socket)));
        }
        let denied = |_: &_| self.application.counters().failed(Failure::Denied);
        let accepted = match is_tcp {
            true => mesh.accept_with_alpn(socket, &[]).await.inspect_err(denied),
            false => mesh.authenticate(socket).await,
        };
        accepted.map(ClientStream::Mesh).map_err(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "refused a caller");
            io::Error::other(error)
        })
    }

    /// Handles one request of a caller with a certificate, for as long as the intentions allow it.
    pub(crate) async fn call_from(
        &self,
        caller: &Caller,
        client: &Client,
        mut request: Box<Request<RequestBody>>,
        report: &mut Report,
    ) -> Response<ResponseBody> {
        let form = AnswerForm::of(request.headers());
        let mut admission = match caller.admit(&mut request) {
            Ok(admission) => admission,
            Err(refusal) => return self.deny(caller, refusal, form),
        };
        let mut response = tokio::select! {
            response = self.call(client, request, report) => response,
            refusal = &mut admission => return self.deny(caller, refusal, form),
        };
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => admission.keep_with_connection(),
            _ => response.body_mut().end_with(admission),
        }
        response
    }

    fn deny(&self, caller: &Caller, refusal: Refusal, form: AnswerForm) -> Response<ResponseBody> {
        let label = &self.application.upstream.label;
        let caller = caller.service();
        let service = label.strip_prefix(INBOUND_PREFIX).unwrap_or(label);
        let failure = if refusal == Refusal::Malformed {
            Failure::BadRequest
        } else {
            Failure::Denied
        };
        self.answer(
            failure,
            form,
            format_args!("{caller} calling {service}: {refusal}"),
        )
    }

    /// Handles one request.
    pub(crate) async fn call(
        &self,
        client: &Client,
        mut request: Box<Request<RequestBody>>,
        report: &mut Report,
    ) -> Response<ResponseBody> {
        if let (Some((_, plaintext)), None) = (&self.mesh, &client.caller) {
            if !plaintext.admit(&mut request) {
                return self.answer(
                    Failure::Denied,
                    AnswerForm::of(request.headers()),
                    Plaintext::REFUSAL,
                );
            }
            client
                .worker
                .counters
                .plaintext
                .fetch_add((!plaintext.exposes(&request)).into(), Relaxed);
        }
        if client.worker.application_ending.load(Relaxed) {
            return self.refuse_closing(AnswerForm::of(request.headers()));
        }
        if self
            .limiter
            .as_ref()
            .is_some_and(|limiter| !limiter.admit(&request))
        {
            return self.refuse_rate(AnswerForm::of(request.headers()));
        }
        let bound = request
            .headers()
            .get(BOUND_HEADER)
            .and_then(load::read_bound);
        let max = bound.unwrap_or(u32::MAX).min(self.requests_max);
        let Some(serving) = self.reporter.begin_within(max) else {
            return self.refuse(bound, max, AnswerForm::of(request.headers()));
        };
        report.serve(serving);
        let mut response = forward_http::forward(&self.application, client, request, report).await;
        let load = self.reporter.load();
        // This request will have ended when the caller reads the header.
        let load = Load {
            in_flight: load.in_flight.saturating_sub(1),
            ..load
        };
        load::report(&mut response, load);
        response
    }

    fn refuse_rate(&self, form: AnswerForm) -> Response<ResponseBody> {
        let text = format_args!(
            "calling {}: rate limit reached",
            self.application.upstream.label
        );
        let mut response = self.answer(Failure::RateLimited, form, text);
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }

    fn refuse_closing(&self, form: AnswerForm) -> Response<ResponseBody> {
        let text = format_args!(
            "calling {}: the application is shutting down",
            self.application.upstream.label
        );
        let mut response = self.answer(Failure::Closing, form, text);
        Undelivered::Closing.mark(&mut response);
        response
    }

    fn refuse(&self, bound: Option<u32>, max: u32, form: AnswerForm) -> Response<ResponseBody> {
        let service = &self.application.upstream.label;
        let text = format_args!("calling {service}: limit of {max} concurrent requests reached");
        // A caller that states a bound recognizes the refusal by the HTTP status and headers, also
        // in a gRPC call.
        let form = if bound.is_some() {
            AnswerForm::Http
        } else {
            form
        };
        let mut response = self.answer(Failure::Overloaded, form, text);
        if let Some(bound) = bound {
            response
                .headers_mut()
                .insert(BOUND_HEADER, HeaderValue::from(bound));
        }
        Undelivered::Overloaded.mark(&mut response);
        load::report(&mut response, self.reporter.load());
        response
    }

    fn answer(
        &self,
        failure: Failure,
        form: AnswerForm,
        text: impl Display,
    ) -> Response<ResponseBody> {
        self.application.counters().failed(failure);
        failure.answer(form, text)
    }
}
