//! The `tracing` spans of calls, their attempts and served requests, with OpenTelemetry's field
//! names.
//!
//! A span ends with the response headers. Query strings are left out, because they may contain
//! secrets.

use http::request::Parts;
use http::{HeaderMap, StatusCode};
use tracing::field::Empty;
use tracing::{Span, info_span};

use super::classify::is_grpc;
use super::trace_context::TraceContext;
use crate::balance::Balancer;
use crate::endpoint::Endpoint;
use crate::error::Reason;

/// The span of a call, of an attempt, or of a served request.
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
            "error.type" = Empty,
        ))
    }

    /// Begins the span of a request that this process serves.
    #[cfg(feature = "tower")]
    pub(super) fn server<B>(request: &http::Request<B>) -> Self {
        let span = info_span!(
            "request",
            otel.kind = "server",
            otel.name = request.method().as_str(),
            otel.status_code = Empty,
            http.request.method = request.method().as_str(),
            url.path = request.uri().path(),
            http.response.status_code = Empty,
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

    /// Records a response. Only one over HTTP has a status.
    pub(crate) fn answered(&self, status: Option<StatusCode>) {
        let Some(status) = status else { return };
        self.0
            .record("http.response.status_code", i64::from(status.as_u16()));
        if status.is_server_error() {
            self.error(status.as_str());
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

/// Returns the service and the method of a gRPC request, whose path is `/SERVICE/METHOD`.
fn grpc_method(head: &Parts) -> Option<(&str, &str)> {
    if !is_grpc(&head.headers) {
        return None;
    }
    head.uri.path().strip_prefix('/')?.split_once('/')
}
