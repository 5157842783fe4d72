//! The parts of a request that rules look at.

use std::net::IpAddr;

use http::{HeaderMap, Method, Request, Uri};

/// The address of the client for which a request is made, in the extensions of the request.
///
/// Rules can hash by it. Failures that only one client has do not count against an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceAddress(pub IpAddr);

/// The parts of a request that rules look at.
#[derive(Debug, Clone, Copy)]
pub struct CallView<'a> {
    /// The method.
    pub method: &'a Method,
    /// The target.
    pub uri: &'a Uri,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// The address of the client for which the call is made, if it is known.
    pub source: Option<std::net::IpAddr>,
}

impl<'a> CallView<'a> {
    /// Borrows the parts of a request. The source is a [`super::SourceAddress`] in its extensions.
    #[must_use]
    pub fn of<B>(request: &'a Request<B>) -> Self {
        Self {
            method: request.method(),
            uri: request.uri(),
            headers: request.headers(),
            source: request
                .extensions()
                .get::<SourceAddress>()
                .map(|source| source.0),
        }
    }

    /// As [`Self::of`], for the head alone.
    #[cfg(feature = "tower")]
    pub(crate) fn of_head(head: &'a http::request::Parts) -> Self {
        Self {
            method: &head.method,
            uri: &head.uri,
            headers: &head.headers,
            source: head.extensions.get::<SourceAddress>().map(|it| it.0),
        }
    }
}
