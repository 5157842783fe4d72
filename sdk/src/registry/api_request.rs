//! A request to the registry, its response, and a failure that says whether anything was sent.

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::meta::{KNOWN_LEADER, NO_LEADER};
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use crate::error::{Cause, Error};

/// The maximum number of bytes of a response that an error quotes.
const ERROR_TEXT_MAX: usize = 1024;

static NO_BODY: Bytes = Bytes::new();

/// A complete response with any status.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ApiResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The server that responded, as `host:port`.
    pub server: String,
    /// Whether the connection was opened for this request, so that another server may have
    /// responded than before.
    pub fresh: bool,
}

impl ApiResponse {
    /// Returns the response if its status is 2xx.
    ///
    /// # Errors
    /// [`Error::Status`] otherwise, with the text of the response.
    pub fn success(self, doing: &str) -> Result<Self, Error> {
        if self.status.is_success() {
            return Ok(self);
        }

        let text = &self.body[..self.body.len().min(ERROR_TEXT_MAX)];
        Err(Error::Status {
            doing: doing.to_owned(),
            server: self.server,
            status: self.status,
            text: String::from_utf8_lossy(text).trim().to_owned(),
        })
    }

    /// Returns the value of a header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns whether the server says that it is cut off from the majority. What it has accepted
    /// for its own node does not reach the catalog meanwhile.
    pub(crate) fn is_from_cut_off_server(&self) -> bool {
        self.headers.contains_key(NO_LEADER)
    }
}

/// Whether a request may be sent a second time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Idempotency {
    /// Sending it twice has the same effect as once.
    Safe,
    /// It may be sent again only if no byte of it was sent.
    Unsafe,
}

/// The kind of a request, which decides how servers are selected and connections are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// A read that does not block. Its latency is measured, and it may be hedged.
    Read,
    /// A blocking query. Multiplexed over HTTP/2 where the server supports it.
    BlockingQuery,
    /// A blocking query to which the server may respond with a change stream.
    ChangeStream,
    /// Any other request.
    Other,
}

/// A request to be sent.
#[derive(Clone, Copy)]
pub(super) struct ApiRequest<'a> {
    pub(super) method: &'a Method,
    pub(super) target: &'a str,
    pub(super) body: &'a Bytes,
    pub(super) idempotency: Idempotency,
    pub(super) timeout: Duration,
    pub(super) kind: RequestKind,
    /// Whether it belongs to the client's watches, and so may use their HTTP/2 connection although
    /// it does not block.
    pub(super) joins_watches: bool,
    /// Takes the place of the client's token.
    pub(super) token: Option<&'a HeaderValue>,
}

impl<'a> ApiRequest<'a> {
    /// Builds a request whose kind follows from its method and target. With a safe method, such as
    /// GET, it may be sent again whatever `idempotency` says.
    pub(super) fn new(
        method: &'a Method,
        target: &'a str,
        body: &'a Bytes,
        idempotency: Idempotency,
        timeout: Duration,
    ) -> Self {
        let idempotency = if method.is_safe() {
            Idempotency::Safe
        } else {
            idempotency
        };
        let kind = if method.is_safe() && !is_blocking_query(target) {
            RequestKind::Read
        } else {
            RequestKind::Other
        };

        Self {
            method,
            target,
            body,
            idempotency,
            timeout,
            kind,
            joins_watches: false,
            token: None,
        }
    }

    /// Builds a GET request of the given kind.
    pub(super) fn get(target: &'a str, kind: RequestKind, timeout: Duration) -> Self {
        Self {
            method: &Method::GET,
            target,
            body: &NO_BODY,
            idempotency: Idempotency::Safe,
            timeout,
            kind,
            joins_watches: false,
            token: None,
        }
    }

    /// Describes the request for an error.
    pub(super) fn doing(&self) -> String {
        format!("{} {}", self.method, path(self.target))
    }

    /// Returns whether a response says that its server has no leader.
    pub(super) fn finds_no_leader(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        let says_no_leader = headers.contains_key(NO_LEADER)
            || headers
                .get(KNOWN_LEADER)
                .is_some_and(|value| value == "false");
        if !says_no_leader {
            return false;
        }

        // Consul also says so in errors, where it means nothing.
        let is_missing_key = status == StatusCode::NOT_FOUND && self.target.starts_with("/v1/kv/");
        (status.is_success() || is_missing_key) && !self.is_served_by_agent()
    }

    /// Returns whether the request is about the server's own node, for which no other server can
    /// respond.
    pub(super) fn is_served_by_agent(&self) -> bool {
        self.target.starts_with("/v1/agent/") || self.target.starts_with("/v1/event/")
    }

    /// Returns the error of a request whose timeout has passed.
    pub(super) fn timed_out(&self, server: &impl ToString) -> Error {
        Error::Timeout {
            doing: self.doing(),
            server: server.to_string(),
            after: self.timeout,
        }
    }

    /// Returns the failure of a request for which no connection could be opened.
    pub(super) fn not_connected(&self, server: &impl ToString, source: Cause) -> Failure {
        let unsent = true;
        self.unreachable(server, unsent, source)
    }

    /// Returns the failure of a request whose connection broke after it may have been sent.
    pub(super) fn broken(&self, server: &impl ToString, source: Cause) -> Failure {
        let unsent = false;
        self.unreachable(server, unsent, source)
    }

    /// Returns the failure of a request that got no response. `unsent`: no byte of it was sent.
    pub(super) fn unreachable(
        &self,
        server: &impl ToString,
        unsent: bool,
        source: Cause,
    ) -> Failure {
        Failure {
            unsent,
            error: Error::Unreachable {
                doing: self.doing(),
                server: server.to_string(),
                source,
            },
        }
    }

    /// Returns the failure of a request that cannot be sent, or whose response cannot be used.
    pub(super) fn unusable(&self, source: Cause) -> Failure {
        Failure {
            unsent: false,
            error: Error::Answer {
                doing: self.doing(),
                source,
            },
        }
    }
}

/// Returns the path of a target without its query.
pub(super) fn path(target: &str) -> &str {
    target.split('?').next().unwrap_or(target)
}

/// Returns whether the query of a read makes it a blocking query.
pub(super) fn is_blocking_query(target: &str) -> bool {
    let query = target.split_once('?').map_or("", |(_, query)| query);
    query
        .split('&')
        .any(|pair| ["index", "wait", "hash"].contains(&pair.split('=').next().unwrap_or(pair)))
}

/// Why there is no response.
pub(super) struct Failure {
    /// Whether no byte of the request was sent.
    pub(super) unsent: bool,
    pub(super) error: Error,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_queries_are_recognized_by_their_parameters() {
        for (target, blocking) in [
            ("/v1/kv/index", false),
            ("/v1/kv/a?raw", false),
            ("/v1/kv/a?raw&index=7", true),
            ("/a?wait=5s", true),
        ] {
            assert_eq!(is_blocking_query(target), blocking, "{target}");
        }
    }
}
