//! Decides which time limits apply to a call. A limit that was chosen for the call wins over a
//! general one.

use std::time::Duration;

use http::request::Parts;
use tokio::time::Instant;

use super::deadline::{Deadline, envoy_response_timeout};
use super::settings::{HttpSettings, RESPONSE_TIMEOUT};
use crate::net::is_grpc;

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
        let header_deadline = head.and_then(|head| Deadline::of(&head.headers));
        let extension_deadline = head.and_then(|head| head.extensions.get::<Deadline>().copied());
        let request_deadline = earlier(extension_deadline, header_deadline);

        let inherited_deadline = Deadline::current();
        let settings_deadline = settings.call_timeout.map(Deadline::after);
        let deadline = earlier(
            request_deadline,
            earlier(inherited_deadline, settings_deadline),
        );

        let response_timeout = if request_deadline.is_some() {
            None
        } else {
            head.and_then(|head| envoy_response_timeout(&head.headers))
                .or_else(|| general_response_timeout(settings, head, deadline))
        };

        Self {
            deadline,
            response_timeout,
        }
    }

    /// Adds the timeout of a route or a resolver, which replaces the response timeout.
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

/// Returns the response timeout of a request that has no time limit of its own. The default is only
/// a safety net, and gives way to better knowledge. Any other value stays.
fn general_response_timeout(
    settings: &HttpSettings,
    head: Option<&Parts>,
    deadline: Option<Deadline>,
) -> Option<Duration> {
    let is_default = settings.response_timeout == Some(RESPONSE_TIMEOUT)
        || head.is_some_and(|head| head.extensions.get::<DefaultResponseTimeout>().is_some());
    if !is_default {
        return settings.response_timeout;
    }

    // A gRPC stream may send its headers only with its first message, however late that is.
    if deadline.is_some() || head.is_some_and(|head| is_grpc(&head.headers)) {
        return None;
    }
    settings.response_timeout
}

fn earlier(one: Option<Deadline>, other: Option<Deadline>) -> Option<Deadline> {
    one.into_iter().chain(other).min()
}
