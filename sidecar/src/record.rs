//! What is known about a request, for the access log and for spans.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use http::uri::PathAndQuery;
use http::{Method, StatusCode};

use crate::forward::trace::{Parent, Span};

/// What is known of a request before its answer.
pub(crate) struct Record {
    pub(crate) client: IpAddr,
    /// The service that calls, if it has proved its name.
    pub(crate) caller: Option<Arc<str>>,
    pub(crate) method: Method,
    pub(crate) target: Option<PathAndQuery>,
    pub(crate) trace: Option<Parent>,
    pub(crate) begun: Instant,
    /// Its place in a sampled trace.
    pub(crate) span: Option<Span>,
}

/// What is known at the end of the answer.
pub(crate) struct Ending<'a> {
    pub(crate) service: &'a str,
    /// The id and the address of the instance that answered.
    pub(crate) instance: Option<(&'a str, &'a str)>,
    pub(crate) status: StatusCode,
    /// The kind of failure and its text, if the sidecar itself answered.
    pub(crate) failure: Option<(&'static str, &'a str)>,
    /// Bytes of the body.
    pub(crate) bytes: u64,
    /// Whether the answer was sent to its end.
    pub(crate) complete: bool,
}
