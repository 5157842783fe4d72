//! Decides which calls are retried, and when. Pure.
//!
//! Decides whether a failure or a response allows another attempt, how long to wait before the same
//! endpoint is tried again, and what servers say about it (`Retry-After`,
//! `grpc-retry-pushback-ms`). `call::retry_loop` chooses the next endpoint and charges the retry
//! budget.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, HeaderValue, Method};

use super::backoff::Backoff;
use crate::error::Reason;

/// The header that tells the next hop the number of the attempt: `2` for the first retry. A server
/// that receives a number above 1 repeats its own calls only if they were not sent, so that retries
/// do not multiply from hop to hop. First attempts have no such header.
pub const ATTEMPT: &str = "callboard-attempt";
/// The response header by which a server says that it refused the request before its application
/// saw any of it. The caller then sends the request to another endpoint, whatever its method. It
/// concerns one hop: the SDK removes it from the responses that it returns.
/// [`crate::call::Undelivered`] writes and reads it.
pub const UNDELIVERED: &str = "callboard-undelivered";
/// How a gRPC server says when to retry. Negative or malformed means never (gRPC proposal A6).
const PUSHBACK: &str = "grpc-retry-pushback-ms";
/// Maximum number of attempts of one call, regardless of the settings.
pub const ATTEMPTS_MAX: usize = 8;

/// The conditions under which a call is retried.
///
/// A request that was not delivered may always go to another endpoint: no byte of it was sent, or
/// the server refused it with [`UNDELIVERED`]. Any other request is retried only if it is
/// idempotent, by its method or by [`Self::any_method`], and its body is small enough to be
/// buffered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Maximum number of attempts, 1 to 8: no request reaches applications more often. Above 1, an
    /// attempt that was not delivered does not count while there is an endpoint that was not
    /// tried. Including undelivered ones, there are 8 attempts at most.
    pub attempts_max: usize,
    /// Whether to retry when the connection could not be opened, or the server did not deliver the
    /// request.
    pub on_connect: bool,
    /// Whether to retry when the connection broke before the response headers arrived.
    pub on_broken: bool,
    /// HTTP statuses that are retried, such as 502, 503 and 504. None by default.
    pub on_statuses: Vec<u16>,
    /// gRPC statuses in the response headers that are retried, such as 14 (unavailable).
    pub on_grpc: Vec<u16>,
    /// Whether requests of any method count as idempotent.
    pub any_method: bool,
    /// The timeout of one attempt, including its connection. An attempt that exceeds it is
    /// retried.
    pub per_try_timeout: Option<Duration>,
    /// The wait before an endpoint is tried again in the same call. Other endpoints are tried
    /// immediately.
    pub backoff: Backoff,
    /// Maximum size of a body that is buffered for a retry, in bytes.
    pub body_max: usize,
}

impl RetryPolicy {
    /// Returns a policy without retries.
    #[must_use]
    pub fn never() -> Self {
        Self {
            attempts_max: 1,
            ..Self::default()
        }
    }

    /// Returns the default policy, which also retries the statuses of gateways without a healthy
    /// server: 502, 503, 504.
    #[must_use]
    pub fn gateway() -> Self {
        Self {
            on_statuses: vec![502, 503, 504],
            ..Self::default()
        }
    }

    /// Returns the maximum number of attempts, between 1 and 8.
    #[must_use]
    pub fn attempts(&self) -> usize {
        self.attempts_max.clamp(1, ATTEMPTS_MAX)
    }

    /// Returns whether a request with this method may be sent twice.
    #[must_use]
    pub fn repeats(&self, method: &Method) -> bool {
        self.attempts() > 1 && (self.any_method || method.is_idempotent())
    }

    /// Returns whether a failed attempt is retried, if the request may be.
    #[must_use]
    pub fn follows(&self, reason: Reason) -> bool {
        match reason {
            Reason::Connect => self.on_connect,
            Reason::Broken => self.on_broken,
            Reason::Timeout => self.per_try_timeout.is_some(),
            Reason::NoEndpoint
            | Reason::Request
            | Reason::Deadline
            | Reason::Overloaded
            | Reason::Status => false,
        }
    }

    /// Returns whether a response with these headers is retried.
    #[must_use]
    pub fn follows_answer(&self, status: u16, headers: &HeaderMap) -> bool {
        if self.on_statuses.contains(&status) {
            return true;
        }
        if self.on_grpc.is_empty() {
            return false;
        }

        let Some(grpc_status) = number(headers.get("grpc-status")) else {
            return false;
        };
        self.on_grpc
            .iter()
            .any(|retried| u64::from(*retried) == grpc_status)
    }
}

impl Default for RetryPolicy {
    /// Three attempts, after failed and broken connections; 25 to 250 ms between attempts at the
    /// same endpoint; bodies of up to 64 KiB.
    fn default() -> Self {
        Self {
            attempts_max: 3,
            on_connect: true,
            on_broken: true,
            on_statuses: Vec::new(),
            on_grpc: Vec::new(),
            any_method: false,
            per_try_timeout: None,
            backoff: Backoff {
                base: Duration::from_millis(25),
                max: Duration::from_millis(250),
            },
            body_max: 64 * 1024,
        }
    }
}

/// A server's advice about the next attempt, from the response headers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Advice {
    /// The server forbids another attempt.
    pub never: bool,
    /// The wait before any endpoint is tried.
    pub everybody_after: Duration,
    /// The wait before the endpoint that responded is tried again.
    pub same_after: Duration,
}

impl Advice {
    /// Reads the headers of a response. A `Retry-After` with a date is ignored, because clocks
    /// differ.
    #[must_use]
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let mut advice = Self::default();

        // A pushback concerns every endpoint, `Retry-After` only the one that responded.
        if let Some(value) = headers.get(PUSHBACK) {
            match number(Some(value)) {
                Some(ms) => advice.everybody_after = Duration::from_millis(ms),
                None => advice.never = true,
            }
        }
        if let Some(seconds) = number(headers.get(RETRY_AFTER)) {
            advice.same_after = Duration::from_secs(seconds);
        }

        advice
    }
}

/// Returns whether an endpoint that was not tried yet may be tried after `tries` attempts, of which
/// `unsent` sent nothing.
pub(crate) fn may_try_another(attempts_max: usize, tries: usize, unsent: usize) -> bool {
    attempts_max > 1 && tries < ATTEMPTS_MAX && tries.saturating_sub(unsent) < attempts_max
}

/// Returns whether the headers mark a request as a retry.
pub(crate) fn is_retry(headers: &HeaderMap) -> bool {
    // Most requests lack the header, and a lookup would parse and hash its name. A malformed value
    // counts as a retry, which is the safe reading.
    headers.keys().any(|name| name.as_str() == ATTEMPT)
        && number(headers.get(ATTEMPT)).is_none_or(|attempt| attempt > 1)
}

fn number(value: Option<&HeaderValue>) -> Option<u64> {
    value?.to_str().ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| {
                (
                    http::HeaderName::from_static(name),
                    HeaderValue::from_static(value),
                )
            })
            .collect()
    }

    #[test]
    fn idempotent_methods_may_be_repeated() {
        let policy = RetryPolicy::default();
        assert!(
            policy.repeats(&Method::GET)
                && policy.repeats(&Method::PUT)
                && !policy.repeats(&Method::POST)
        );
        assert!(
            RetryPolicy {
                any_method: true,
                ..RetryPolicy::default()
            }
            .repeats(&Method::POST)
        );
        assert!(!RetryPolicy::never().repeats(&Method::GET));
        assert_eq!(
            RetryPolicy {
                attempts_max: 99,
                ..RetryPolicy::default()
            }
            .attempts(),
            ATTEMPTS_MAX
        );
    }

    #[test]
    fn only_configured_statuses_are_retried() {
        let none = HeaderMap::new();
        assert!(!RetryPolicy::default().follows_answer(503, &none));
        assert!(
            RetryPolicy::gateway().follows_answer(503, &none)
                && !RetryPolicy::gateway().follows_answer(500, &none)
        );
        let grpc = RetryPolicy {
            on_grpc: vec![14],
            ..RetryPolicy::default()
        };
        assert!(grpc.follows_answer(200, &headers(&[("grpc-status", "14")])));
        assert!(
            !grpc.follows_answer(200, &headers(&[("grpc-status", "13")]))
                && !grpc.follows_answer(200, &none)
        );
        assert!(
            !RetryPolicy::default().follows(Reason::Timeout),
            "a response timeout is not a timeout of one attempt"
        );
    }

    #[test]
    fn attempts_without_a_connection_count_only_towards_the_maximum() {
        let asked = |max, tries, unsent| may_try_another(max, tries, unsent);
        assert!(asked(3, 2, 0) && !asked(3, 3, 0), "all attempts were sent");
        assert!(asked(3, 5, 3) && !asked(3, 5, 2));
        assert!(
            asked(3, 7, 7) && !asked(3, 8, 8),
            "the maximum for all calls"
        );
        assert!(!asked(1, 1, 1), "no retries at all");
    }

    #[test]
    fn responses_advise_when_to_retry() {
        assert_eq!(Advice::of(&HeaderMap::new()), Advice::default());
        assert_eq!(
            Advice::of(&headers(&[("retry-after", "3")])).same_after,
            Duration::from_secs(3)
        );
        assert_eq!(
            Advice::of(&headers(&[(
                "retry-after",
                "Fri, 31 Dec 1999 23:59:59 GMT"
            )])),
            Advice::default()
        );
        let pushed =
            |value: &'static str| Advice::of(&headers(&[("grpc-retry-pushback-ms", value)]));
        assert_eq!(pushed("40").everybody_after, Duration::from_millis(40));
        assert!(pushed("-1").never && pushed("soon").never && !pushed("0").never);
    }

    #[test]
    fn a_retry_is_recognized_by_its_header() {
        for (value, retry) in [("1", false), ("2", true), ("7", true), ("x", true)] {
            assert_eq!(
                is_retry(&headers(&[("callboard-attempt", value)])),
                retry,
                "{value}"
            );
        }
        assert!(!is_retry(&HeaderMap::new()));
    }
}
