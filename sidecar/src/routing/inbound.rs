//! The inbound side: a port in front of the local application, which callers use instead of the
//! application's own.
//!
//! It limits and counts requests, tells callers the load of the application, with each response and
//! by probes, and lets requests in flight finish in a drain. With `mesh`, callers present a
//! certificate, and intentions decide about each request. A request that it cannot deliver is
//! marked, so that its caller tries another instance. Called by `listeners`.

use std::fmt::Display;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once};

use callboard::balance::Load;
use callboard::call::Undelivered;
use callboard::internal::balance::Failure as Cause;
use callboard::internal::call::served_route_hash;
use callboard::internal::load;
use callboard::internal::load::BOUND_HEADER;
use callboard::internal::mesh::Plaintext;
use callboard::internal::net::{find_header, has_header, remove_header};
use callboard::internal::{LoadReporterExt as _, MeshExt as _, Rejection};
use callboard::mesh::{Caller, Mesh, Refusal};
use callboard::server::load::LoadReporter;
use callboard::server::rate_limit::RateLimiter;
use http::header::RETRY_AFTER;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};

use crate::clients::client_io::ClientStream;
use crate::clients::request_body::RequestBody;
use crate::config::{InboundConfig, ServiceConfig, TrustedEdge};
use crate::forward::headers;
use crate::forward::http as forward_http;
use crate::forward::local_reply::ReplyFormat;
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
    trusted_edges: Vec<TrustedEdge>,
    mesh: Option<(Mesh, Plaintext)>,
    /// Shared by all workers; none without a registry.
    limiter: Option<RateLimiter>,
    /// Whether the operator has given it no address that other hosts reach.
    pub(super) is_local_port: bool,
    publishes_raw_tcp: bool,
}

/// Follows the rate limits of the application, if there is a registry.
pub(crate) fn rate_limiter(
    directory: &Directory,
    service: &ServiceConfig,
) -> Result<Option<RateLimiter>, callboard::Error> {
    let Some(client) = directory.local_client()? else {
        return Ok(None);
    };
    let limiter = client.rate_limiter(&callboard::Service::new(&service.name))?;
    Ok(Some(match service.health_path() {
        Some(path) => limiter.health_path(path),
        None => limiter,
    }))
}

impl Inbound {
    /// `application` has a single endpoint: the port of the local application.
    pub(crate) fn new(
        application: Arc<WorkerUpstream>,
        reporter: LoadReporter,
        config: &InboundConfig,
        mesh: Option<(Mesh, Plaintext)>,
        limiter: Option<RateLimiter>,
    ) -> Inbound {
        Inbound {
            application,
            reporter,
            requests_max: config.requests_max,
            trusted_edges: config.trusted_edges.clone(),
            mesh,
            limiter,
            is_local_port: config.listen.given().is_none_or(|it| it.ip().is_loopback()),
            publishes_raw_tcp: config.publishes_raw_tcp(),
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

    /// Admits a new connection to the inbound port. An error means that the connection is closed.
    ///
    /// Outside the mesh, every connection is admitted. In the mesh there are two ways in:
    /// 1. In plaintext, if the caller begins no TLS handshake, and the service is in permissive
    ///    mode or exposes HTTP paths.
    /// 2. Otherwise with mutual TLS.
    ///
    /// Raw TCP has no requests, so the connection is authorized and counted here. HTTP is
    /// authorized and counted for each request: by `call` in plaintext, and else by `call_from`.
    pub(crate) async fn admit(
        &self,
        socket: Socket,
        is_http: bool,
        worker: &Worker,
    ) -> io::Result<ClientStream> {
        let Some((mesh, plaintext)) = &self.mesh else {
            return Ok(ClientStream::Plain(socket));
        };
        // The settings allow no Unix socket for the inbound port.
        let Socket::Tcp(socket) = socket else {
            return Err(io::ErrorKind::Unsupported.into());
        };

        if plaintext.accepts(&socket, is_http).await? {
            // The counter shows what strict mode would refuse.
            if !is_http {
                worker.counters.plaintext.fetch_add(1, Relaxed);
            }
            return Ok(ClientStream::Plain(Socket::Tcp(socket)));
        }

        let opened = mesh.open(socket, is_http).await;
        opened.map(ClientStream::Mesh).map_err(|refused| {
            if let Some(rejection) = refused.rejection {
                self.count_refused_connection(refused.caller.as_deref(), rejection);
            }
            let error = refused.error;
            tracing::warn!(error = &error as &dyn std::error::Error, "refused a caller");
            io::Error::other(error)
        })
    }

    /// Checks that another host may open a raw connection, which would look local to the
    /// application.
    pub(super) fn admit_raw_from_afar(&self) -> io::Result<()> {
        static HINT: Once = Once::new();

        if self.publishes_raw_tcp {
            return Ok(());
        }
        HINT.call_once(|| {
            tracing::warn!(
                hint = "add --mesh, or --inbound auto if the application has a login of its own",
                "refused a raw TCP connection of another host; further ones are only counted"
            );
        });
        self.count_refused_connection(None, Rejection::Denied);
        Err(io::ErrorKind::PermissionDenied.into())
    }

    /// Counts a connection that is refused before any request.
    fn count_refused_connection(&self, caller: Option<&str>, rejection: Rejection) {
        self.application.counters().failed(rejection.into());
        if let Some(served) = self.application.shared.served() {
            served.refuse_connection(caller, rejection.failure());
        }
    }

    /// Handles one request of a caller with a certificate, for as long as the intentions allow it.
    pub(crate) async fn call_from(
        &self,
        caller: &Caller,
        client: &Client,
        mut request: Box<Request<RequestBody>>,
        report: &mut Report,
    ) -> Response<ResponseBody> {
        let format = ReplyFormat::of(request.headers());
        let mut admission = match caller.admit(&mut request) {
            Ok(admission) => admission,
            Err(refusal) => return self.deny(caller, refusal, format),
        };

        // The admission resolves when a change of the intentions denies the request.
        let mut response = tokio::select! {
            response = self.call(client, request, report) => response,
            refusal = &mut admission => return self.deny(caller, refusal, format),
        };

        // A later denial must end the stream or the upgraded connection as well.
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => admission.keep_with_connection(),
            _ => response.body_mut().end_with(admission),
        }
        response
    }

    fn deny(
        &self,
        caller: &Caller,
        refusal: Refusal,
        format: ReplyFormat,
    ) -> Response<ResponseBody> {
        let label = &self.application.shared.label;
        let caller = caller.service();
        let service = label.strip_prefix(INBOUND_PREFIX).unwrap_or(label);
        let failure = if refusal == Refusal::Malformed {
            Failure::BadRequest
        } else {
            Failure::Denied
        };
        self.refuse(
            failure,
            format,
            format_args!("{caller} calling {service}: {refusal}"),
        )
    }

    /// Forwards one inbound request to the local application, and reports the application's load in
    /// the response. Refuses the request if it needs a certificate, if the application is shutting
    /// down, or if a rate or concurrency limit is reached.
    ///
    /// For a caller with a certificate, `call_from` has already applied the intentions.
    pub(crate) async fn call(
        &self,
        client: &Client,
        mut request: Box<Request<RequestBody>>,
        report: &mut Report,
    ) -> Response<ResponseBody> {
        // In the mesh, a caller without a certificate needs permissive mode or an exposed path.
        if let Some((_, plaintext)) = &self.mesh
            && client.caller.is_none()
        {
            if !plaintext.admit(&mut request) {
                report.record_cause(Some(Cause::Plaintext));
                let format = ReplyFormat::of(request.headers());
                return self.refuse_plaintext(format);
            }
            // The counter shows the requests that strict mode would refuse.
            if !plaintext.exposes(&request) {
                client.worker.counters.plaintext.fetch_add(1, Relaxed);
            }
        }

        let gate = &client.worker.gate;
        let mut newcomer = None;
        if gate.is_in_use() {
            let route = served_route_hash(&request);
            // Boxed, to keep the future of other requests small.
            let Some(admitted) = Box::pin(gate.admit(route)).await else {
                return self.refuse_closing(ReplyFormat::of(request.headers()));
            };
            newcomer = Some((Box::new(admitted), request.method().clone()));
        }
        if client.worker.application_ending.load(Relaxed) {
            return self.refuse_closing(ReplyFormat::of(request.headers()));
        }
        if let Some(limiter) = &self.limiter
            && !limiter.admit(&request)
        {
            return self.refuse_rate_limited(ReplyFormat::of(request.headers()));
        }

        // In the header `callboard-bound`, a caller can state a lower concurrency limit than this
        // port's. The guard counts the request as in flight, and `report` holds it until the
        // response ends.
        let bound = find_header(request.headers(), &BOUND_HEADER).and_then(load::read_bound);
        // The caller has derived it from reports, which leave streams out.
        let with_streams = bound.map(|bound| bound.saturating_add(self.reporter.streams()));
        let max = with_streams.unwrap_or(u32::MAX).min(self.requests_max);
        let Some(load_guard) = self.reporter.begin_within(max) else {
            return self.refuse_overloaded(bound, max, ReplyFormat::of(request.headers()));
        };
        report.hold_load_guard(load_guard);

        self.identify_caller(client, request.headers_mut());
        let mut response = forward_http::forward(&self.application, client, request, report).await;
        if let Some((mut newcomer, method)) = newcomer {
            newcomer.responded(&method, &response);
            report.newcomer = Some(newcomer);
        }

        let load = self.reporter.load();
        // Leave this request out of the reported count: it will have ended by the time that the
        // caller uses the report.
        let load = Load {
            in_flight: load.in_flight.saturating_sub(1),
            ..load
        };
        load::report(&mut response, load);
        response
    }

    /// Tells the application who calls. An edge and this port count as one proxy, because that is
    /// what the operator of the application has put in front of it.
    fn identify_caller(&self, client: &Client, headers: &mut HeaderMap) {
        // This comes first. Otherwise `Connection: x-forwarded-for` would remove what is set below.
        headers::remove_named_by_connection(headers);
        if client.caller.is_none() {
            remove_header(headers, &headers::CLIENT_CERT);
        }

        let says_edge = has_header(headers, &headers::FROM_EDGE);
        if says_edge {
            headers.remove(&headers::FROM_EDGE);
        }
        if !(says_edge && self.trusts_as_edge(client)) {
            let address = client
                .address_text
                .get_or_init(|| headers::forwarded_address(client.address));
            headers::append_forwarded_for(headers, address);
        }
    }

    fn trusts_as_edge(&self, client: &Client) -> bool {
        static HINT: Once = Once::new();

        let service = client.caller.as_ref().map(Caller::service);
        let is_trusted = self
            .trusted_edges
            .iter()
            .any(|edge| edge.covers(service, client.address));
        if !is_trusted {
            HINT.call_once(|| {
                tracing::warn!(
                    caller = service.map_or_else(|| client.address.to_string(), str::to_owned),
                    hint = "if it is your edge, name it with --trusted-edge",
                    "an unknown edge calls; X-Forwarded-For ends with it, not with its visitor"
                );
            });
        }
        is_trusted
    }

    fn refuse_plaintext(&self, format: ReplyFormat) -> Response<ResponseBody> {
        let mut response = self.refuse(Failure::Denied, format, Plaintext::REFUSAL);
        let (name, value) = Rejection::PLAINTEXT_HEADER;
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
        response
    }

    fn refuse_rate_limited(&self, format: ReplyFormat) -> Response<ResponseBody> {
        let text = format_args!(
            "calling {}: rate limit reached",
            self.application.shared.label
        );
        let mut response = self.refuse(Failure::RateLimited, format, text);
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }

    fn refuse_closing(&self, format: ReplyFormat) -> Response<ResponseBody> {
        let text = format_args!(
            "calling {}: the application is shutting down",
            self.application.shared.label
        );
        let mut response = self.refuse(Failure::Closing, format, text);
        Undelivered::Closing.mark(&mut response);
        response
    }

    /// Refuses a request beyond `max` concurrent ones. `bound` is the limit that the caller stated.
    fn refuse_overloaded(
        &self,
        bound: Option<u32>,
        max: u32,
        format: ReplyFormat,
    ) -> Response<ResponseBody> {
        let service = &self.application.shared.label;
        let text = format_args!("calling {service}: limit of {max} concurrent requests reached");
        // A caller that states a bound recognizes the refusal by the HTTP status and headers, also
        // in a gRPC call.
        let format = if bound.is_some() {
            ReplyFormat::Http
        } else {
            format
        };

        let mut response = self.refuse(Failure::Overloaded, format, text);
        if let Some(bound) = bound {
            response
                .headers_mut()
                .insert(BOUND_HEADER, HeaderValue::from(bound));
        }
        Undelivered::Overloaded.mark(&mut response);
        load::report(&mut response, self.reporter.load());
        response
    }

    /// Counts a refused request, and builds its response.
    fn refuse(
        &self,
        failure: Failure,
        format: ReplyFormat,
        text: impl Display,
    ) -> Response<ResponseBody> {
        self.application.counters().failed(failure);
        failure.local_reply(format, text)
    }
}
