//! Whose fault it is that a request got no response. Only a failure of the endpoint counts against
//! it.

use std::error::Error as _;

use crate::endpoint::Outcome;
use crate::error::Reason;
use crate::net::Upload;

/// Who or what prevented a response.
#[cfg_attr(
    not(feature = "reqwest"),
    allow(dead_code, reason = "only reqwest connects by itself")
)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The body of the request failed: the caller aborted it, or it was malformed.
    Caller,
    /// The endpoint refused the request without processing it, so that it is safe to repeat: the
    /// stream was refused, or the endpoint closes the connection (RFC 9113 sections 6.8 and
    /// 8.7).
    Refused,
    /// The connection broke, or was closed by the endpoint.
    Connection,
    /// The endpoint closed the connection, because this client pings too often.
    Pings,
    /// The head of the response exceeds a limit of this client. A retry would fail in the same way.
    Response,
    /// The endpoint ended this request only.
    Stream,
    /// A client that connects by itself got no connection, so that nothing was sent.
    Unreachable,
    /// A timeout of such a client passed.
    Timeout,
}

impl Fault {
    /// Classifies the failure of a request.
    pub(super) fn of<B>(error: &hyper::Error, upload: Option<&Upload<B>>) -> Self {
        if upload.is_some_and(Upload::has_failed) {
            return Self::Caller;
        }
        if error.is_parse_too_large() {
            return Self::Response;
        }

        let source = error.source();
        let Some(http2) = source.and_then(|source| source.downcast_ref::<h2::Error>()) else {
            return Self::Connection;
        };

        // A GOAWAY ends only streams that the endpoint has not processed; the others end with the
        // connection.
        let is_refusal = http2.is_go_away() || http2.reason() == Some(h2::Reason::REFUSED_STREAM);
        if http2.is_remote() && is_refusal {
            Self::Refused
        } else if http2.is_reset() {
            Self::Stream
        } else {
            Self::Connection
        }
    }

    /// Returns whether the error of another library's client says that an HTTP/2 server has not
    /// processed the request: it refused the stream, or shuts down gracefully.
    #[cfg(any(feature = "reqwest", feature = "tower"))]
    pub(crate) fn is_refusal(error: &(dyn std::error::Error + 'static)) -> bool {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        let Some(http2) = causes.find_map(|cause| cause.downcast_ref::<h2::Error>()) else {
            return false;
        };

        let refusal = if http2.is_go_away() {
            h2::Reason::NO_ERROR
        } else {
            h2::Reason::REFUSED_STREAM
        };
        http2.is_remote() && http2.reason() == Some(refusal)
    }

    /// Returns the outcome for the endpoint; none if it is not at fault.
    pub(super) fn outcome(self) -> Option<Outcome> {
        match self {
            Self::Connection | Self::Stream | Self::Timeout => Some(Outcome::Failed),
            Self::Unreachable => Some(Outcome::ConnectFailed),
            Self::Caller | Self::Refused | Self::Pings | Self::Response => None,
        }
    }

    pub(super) fn reason(self) -> Reason {
        match self {
            Self::Caller => Reason::Request,
            Self::Refused | Self::Unreachable => Reason::Connect,
            Self::Connection | Self::Pings | Self::Response | Self::Stream => Reason::Broken,
            Self::Timeout => Reason::Timeout,
        }
    }
}
