//! Decides which time limits apply to a call. A limit that was chosen for the call wins over a
//! general one.

use std::time::Duration;

use http::request::Parts;
use tokio::time::Instant;

use super::classify::is_grpc;
use super::deadline::{Deadline, timeout_after_upload};
use super::settings::{HttpSettings, RESPONSE_TIMEOUT};

/// In the extensions of a request: the response timeout is a default of the program, which its user
/// did not choose.
#[derive(Debug, Clone, Copy)]
pub struct DefaultResponseTimeout;

#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeLimits {
    /// The end of the whole call, with the body of its response.
    pub(crate) deadline: Option<Deadline>,
    /// The time from sending a request to its response headers.
    pub(super) response_timeout: Option<Duration>,
}

impl TimeLimits {
    /// Returns the limits of a call before the rules are applied. Only a call over HTTP has a
    /// `head`.
    pub(crate) fn new(settings: &HttpSettings, head: Option<&Parts>) -> Self {
        let after_upload = head.and_then(|head| timeout_after_upload(&head.method, &head.headers));
        let of_headers = head
            .filter(|_| after_upload.is_none())
            .and_then(|head| Deadline::of(&head.headers));
        let own = earlier(
            head.and_then(|head| head.extensions.get().copied()),
            of_headers,
        );
        let deadline = earlier(
            own,
            earlier(
                Deadline::current(),
                settings.call_timeout.map(Deadline::after),
            ),
        );
        let is_default = settings.response_timeout == Some(RESPONSE_TIMEOUT)
            || head.is_some_and(|head| head.extensions.get::<DefaultResponseTimeout>().is_some());
        // A gRPC stream may send its headers only with its first message, however late that is.
        let is_replaced = own.is_some()
            || is_default
                && (deadline.is_some() || head.is_some_and(|head| is_grpc(&head.headers)));
        Self {
            deadline,
            response_timeout: after_upload.or(settings.response_timeout.filter(|_| !is_replaced)),
        }
    }

    /// Adds the timeout of a route or a resolver.
    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self {
            deadline: earlier(self.deadline, Some(Deadline::after(timeout))),
            response_timeout: None,
        }
    }

    /// Returns when a wait that begins now must end.
    pub(super) fn earliest(&self) -> Option<Instant> {
        earlier(self.deadline, self.response_timeout.map(Deadline::after)).map(Deadline::at)
    }
}

fn earlier(one: Option<Deadline>, other: Option<Deadline>) -> Option<Deadline> {
    one.into_iter().chain(other).min()
}
