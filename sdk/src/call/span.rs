//! The `tracing` spans of calls, their attempts and served requests, with OpenTelemetry's field
//! names.
//!
//! A span ends with the response headers, and that of a gRPC call with its status. Query strings
//! are left out, because they may contain secrets.

use http::request::Parts;
use http::{HeaderMap, StatusCode, Uri};
use tracing::field::Empty;
use tracing::{Span, info_span};

use super::classify::{counted_grpc_status, grpc_status};
use super::trace_context::TraceContext;
use crate::balance::Balancer;
use crate::endpoint::{Endpoint, Failure};
use crate::error::Reason;
use crate::net::is_grpc;

/// The span of a call, of an attempt, or of a served request.
#[derive(Clone, Debug)]
pub(crate) struct CallSpan(pub(crate) Span);

impl CallSpan {
    /// Begins the span of a call. Only a call over HTTP has a `head`.
    pub(super) fn new(balancer: &Balancer, head: Option<&Parts>) -> Self {
        // The macro evaluates the fields only if the span is enabled, so none is computed before.
        Self(info_span!(
            "call",
            otel.name = format!(
                "{} {}",
                head.map_or("call", |head| head.method.as_str()),
                balancer.snapshot().service()
            ),
            otel.status_code = Empty,
            peer.service = &**balancer.snapshot().service(),
            http.request.method = head.map(|head| head.method.as_str()),
            url.path = head.map(|head| head.uri.path()),
            rpc.system = head.and_then(grpc_method).map(|_| "grpc"),
            rpc.service = head.and_then(grpc_method).map(|(service, _)| service),
            rpc.method = head.and_then(grpc_method).map(|(_, method)| method),
            http.response.status_code = Empty,
            rpc.grpc.status_code = Empty,
            "error.type" = Empty,
        ))
    }

    /// Begins the span of an attempt of this call, after `earlier` others.
    pub(super) fn attempt(&self, endpoint: &Endpoint, earlier: usize) -> Self {
        Self(info_span!(
            parent: &self.0,
            "attempt",
            otel.kind = "client",
            otel.status_code = Empty,
            server.address = endpoint.host(),
            server.port = i64::from(endpoint.port()),
            callboard.instance = endpoint.id(),
            http.request.method = Empty,
            http.request.resend_count = i64::try_from(earlier).ok().filter(|count| *count > 0),
            http.response.status_code = Empty,
            rpc.grpc.status_code = Empty,
            "error.type" = Empty,
        ))
    }

    /// Begins the span of a request that this process serves.
    #[cfg(feature = "tower")]
    pub(super) fn server<B>(request: &http::Request<B>) -> Self {
        let grpc = || grpc_names(request.uri(), request.headers());
        let span = info_span!(
            "request",
            otel.kind = "server",
            otel.name = server_span_name(request),
            otel.status_code = Empty,
            http.request.method = request.method().as_str(),
            http.route = matched_path(request).filter(|_| grpc().is_none()),
            url.path = request.uri().path(),
            url.scheme = request.uri().scheme_str().unwrap_or("http"),
            rpc.system = grpc().map(|_| "grpc"),
            rpc.service = grpc().map(|(service, _)| service),
            rpc.method = grpc().map(|(_, method)| method),
            http.response.status_code = Empty,
            rpc.grpc.status_code = Empty,
            "error.type" = Empty,
        );
        #[cfg(feature = "opentelemetry")]
        super::otel::set_parent(&span, request.headers());
        Self(span)
    }

    /// Notes the request of an attempt, and places it in the trace.
    pub(super) fn sending(&self, method: &http::Method, headers: &mut HeaderMap) {
        self.0.record("http.request.method", method.as_str());
        #[cfg(feature = "opentelemetry")]
        super::otel::inject(&self.0, headers);
        TraceContext::current().write(headers);
    }

    /// Records the head of a response.
    pub(super) fn answered(&self, status: StatusCode, headers: &HeaderMap) {
        if self.0.is_disabled() {
            return;
        }

        self.0
            .record("http.response.status_code", i64::from(status.as_u16()));
        if status.is_server_error() {
            self.error(status.as_str());
        } else if is_grpc(headers)
            && let Some(outcome) = grpc_status(headers)
        {
            self.grpc_ended(outcome);
        }
    }

    /// Records the status of a gRPC call. As with HTTP, only a fault of the server is an error.
    pub(crate) fn grpc_ended(&self, outcome: Result<(), Failure>) {
        let code = match outcome {
            Ok(()) => Some(0),
            Err(Failure::Grpc(code)) => Some(code),
            // PERMISSION_DENIED and RESOURCE_EXHAUSTED.
            Err(Failure::Denied | Failure::Plaintext) => Some(7),
            Err(Failure::RateLimited) => Some(8),
            Err(_) => None,
        };
        self.0.record("rpc.grpc.status_code", code.map(i64::from));

        if let Err(failure) = outcome
            && counted_grpc_status(outcome).is_server_error()
        {
            self.error(&failure.to_string());
        }
    }

    pub(super) fn failed(&self, reason: Reason) {
        self.error(reason.as_str());
    }

    fn error(&self, kind: &str) {
        self.0
            .record("error.type", kind)
            .record("otel.status_code", "ERROR");
    }
}

fn grpc_method(head: &Parts) -> Option<(&str, &str)> {
    grpc_names(&head.uri, &head.headers)
}

/// Returns the service and the method of a gRPC request, whose path is `/SERVICE/METHOD`.
fn grpc_names<'a>(uri: &'a Uri, headers: &HeaderMap) -> Option<(&'a str, &'a str)> {
    if !is_grpc(headers) {
        return None;
    }
    uri.path().strip_prefix('/')?.split_once('/')
}

/// Names the span of a served request by its gRPC method, or else by its route.
#[cfg(feature = "tower")]
fn server_span_name<B>(request: &http::Request<B>) -> String {
    if let Some((service, method)) = grpc_names(request.uri(), request.headers()) {
        return format!("{service}/{method}");
    }
    match matched_path(request) {
        Some(pattern) => format!("{} {pattern}", request.method()),
        None => super::classify::route_of(request.method(), request.uri(), request.headers())
            .to_string(),
    }
}

/// Returns the pattern by which axum has routed a request.
#[cfg(feature = "axum")]
fn matched_path<B>(request: &http::Request<B>) -> Option<&str> {
    let matched = request.extensions().get::<axum::extract::MatchedPath>()?;
    Some(matched.as_str())
}

#[cfg(all(feature = "tower", not(feature = "axum")))]
fn matched_path<B>(_request: &http::Request<B>) -> Option<&str> {
    None
}
