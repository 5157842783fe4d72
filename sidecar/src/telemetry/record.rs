//! The data of a call, for the metrics, the access log and spans.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use http::header::{HOST, REFERER, USER_AGENT};
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, StatusCode};

use super::trace::{Parent, Span};
use crate::outcome::CallOutcome;

/// Distinguishes the local application from the service of its name in metrics, logs and spans.
pub(crate) const INBOUND_PREFIX: &str = "inbound:";

/// The kind of call.
#[derive(Clone)]
pub(crate) enum Subject {
    /// An HTTP request.
    Request {
        method: Method,
        target: Option<PathAndQuery>,
    },
    /// A request whose head cannot be parsed.
    Malformed,
    /// A raw connection.
    Connection,
}

/// The data of a call that is known before its response.
#[derive(Clone)]
pub(crate) struct Record {
    pub(crate) client: IpAddr,
    /// The calling service, if its certificate was verified.
    pub(crate) caller: Option<Arc<str>>,
    pub(crate) subject: Subject,
    /// Only at the edge.
    pub(crate) visit: Option<Box<Visit>>,
    pub(crate) is_grpc: bool,
    pub(crate) trace: Option<Parent>,
    pub(crate) begun: Instant,
    /// Its place in a sampled trace.
    pub(crate) span: Option<Span>,
}

/// What a request from outside says about itself.
#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) is_tls: bool,
    pub(crate) host: Option<HeaderValue>,
    pub(crate) user_agent: Option<HeaderValue>,
    pub(crate) referrer: Option<HeaderValue>,
}

impl Visit {
    pub(crate) fn of<B>(request: &Request<B>, is_tls: bool) -> Visit {
        let header = |name| request.headers().get(name).cloned();
        let authority = request.uri().authority();
        Visit {
            // Without user and password, which an invalid target may have.
            host: match authority.and_then(|it| it.as_str().rsplit('@').next()) {
                Some(host) => host.parse().ok(),
                None => header(HOST),
            },
            is_tls,
            user_agent: header(USER_AGENT),
            referrer: header(REFERER),
        }
    }
}

impl Record {
    /// Begins the record of a call without a trace.
    pub(crate) fn new(client: IpAddr, caller: Option<Arc<str>>, subject: Subject) -> Record {
        Record {
            client,
            caller,
            subject,
            visit: None,
            is_grpc: false,
            trace: None,
            begun: Instant::now(),
            span: None,
        }
    }

    /// The method, or a word in its place.
    pub(crate) fn method(&self) -> &str {
        match &self.subject {
            Subject::Request { method, .. } => method.as_str(),
            Subject::Malformed => "-",
            Subject::Connection => "TCP",
        }
    }

    /// The path and query of a request.
    pub(crate) fn target(&self) -> Option<&PathAndQuery> {
        match &self.subject {
            Subject::Request { target, .. } => target.as_ref(),
            Subject::Malformed | Subject::Connection => None,
        }
    }
}

/// The data of a call that is known at its end.
pub(crate) struct Ending<'a> {
    pub(crate) service: &'a str,
    /// The id and the address of the instance that responded, or else of the last one that was
    /// tried.
    pub(crate) instance: Option<(&'a str, &'a str)>,
    pub(crate) outcome: CallOutcome,
    /// None for a raw connection.
    pub(crate) status: Option<StatusCode>,
    pub(crate) grpc_status: Option<u16>,
    /// The kind of failure and its text, if a sidecar ended the call.
    pub(crate) failure: Option<(&'static str, &'a str)>,
    /// Bytes to the client, without the head of a response.
    pub(crate) bytes_to_client: u64,
    /// Bytes from the client of a raw connection.
    pub(crate) bytes_from_client: Option<u64>,
    /// Whether the response was sent to its end.
    pub(crate) complete: bool,
}

impl Ending<'_> {
    /// Returns whether the call is logged as an error, and its span marked as one.
    #[inline]
    pub(crate) fn is_error(&self) -> bool {
        self.outcome != CallOutcome::Success || self.failure.is_some() || !self.complete
    }
}
