//! Deadlines: the time for a whole call, shared by all its attempts and waits, and passed on to the
//! next hop.
//!
//! A [`Deadline`] is read from the headers of a request or set by the application, and written into
//! requests as the remaining time. On the server's side `propagation` puts it around a handler, and
//! every call that the handler makes inherits it. Pure except for the task-local.

use std::fmt::Write as _;
use std::future::Future;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;

use crate::net::find_header;
use crate::retry::is_retry;

/// The header with the remaining time in milliseconds, at least 1.
pub static TIMEOUT: HeaderName = HeaderName::from_static("callboard-timeout-ms");
/// Envoy's header. It is written for servers that know only this one, and is no deadline when read:
/// see [`envoy_response_timeout`].
static ENVOY: HeaderName = HeaderName::from_static("x-envoy-expected-rq-timeout-ms");
/// gRPC's header: up to eight digits and a unit.
static GRPC: HeaderName = HeaderName::from_static("grpc-timeout");
/// Longer times are cut to this, so that their sum with the clock cannot overflow.
const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);

/// The time by which a call must have its whole response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline(Instant);

/// The context that the calls of a handler inherit from the request that it serves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PropagatedContext {
    /// The deadline of the request.
    pub deadline: Option<Deadline>,
    /// Whether the request is a retry of its caller. Then calls are not repeated once they were
    /// sent, so that retries do not multiply from hop to hop.
    pub retry: bool,
}

tokio::task_local! {
    static INHERITED: PropagatedContext;
}

impl Deadline {
    /// Returns the deadline after this time, at most 30 days from now.
    #[must_use]
    pub fn after(time: Duration) -> Self {
        Self(Instant::now() + time.min(LONGEST))
    }

    /// Returns the deadline as a point in time.
    #[must_use]
    pub fn at(self) -> Instant {
        self.0
    }

    /// Returns the remaining time; none when the deadline has passed.
    #[must_use]
    pub fn left(self) -> Option<Duration> {
        let left = self.0.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some(left)
    }

    pub(super) fn has_passed(self) -> bool {
        self.left().is_none()
    }

    /// Reads the deadline from the headers of a request: gRPC's header, else Callboard's.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        // Most requests have few headers and none of these, and each lookup would hash its name.
        if !headers.keys().any(|name| *name == GRPC || *name == TIMEOUT) {
            return None;
        }

        // A header that does not parse counts as absent.
        headers
            .get(&GRPC)
            .and_then(|value| parse_grpc(value.to_str().ok()?))
            .or_else(|| parse_millis(headers.get(&TIMEOUT)?))
            .map(Self::after)
    }

    /// Writes the remaining time into the headers of a request.
    pub(super) fn write(left: Duration, headers: &mut HeaderMap) {
        // gRPC-Web has this header too, so it counts here.
        let is_grpc = headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if is_grpc {
            headers.insert(&GRPC, format_grpc(left));
        } else {
            headers.remove(&GRPC);
        }

        // Rounded down, but never to zero, which some servers take for no limit.
        let millis = HeaderValue::from(u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1));
        headers.insert(&ENVOY, millis.clone());
        headers.insert(&TIMEOUT, millis);
    }

    /// Waits for `work`; none if there is a deadline and it passes first.
    pub(crate) async fn within<F: Future>(deadline: Option<Self>, work: F) -> Option<F::Output> {
        match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.0, work).await.ok(),
            None => Some(work.await),
        }
    }

    /// Returns the deadline of the request that the current task serves, if there is one.
    #[must_use]
    pub fn current() -> Option<Self> {
        PropagatedContext::current().deadline
    }

    /// Runs a future whose calls must finish before this deadline, or the surrounding one if that
    /// is earlier.
    pub async fn scope<F: Future>(self, work: F) -> F::Output {
        let mut context = PropagatedContext::current();
        context.deadline = Some(context.deadline.map_or(self, |outer| outer.min(self)));
        INHERITED.scope(context, work).await
    }
}

impl PropagatedContext {
    /// Reads the context from the headers of a request.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        Self {
            deadline: Deadline::of(headers),
            retry: is_retry(headers),
        }
    }

    /// Returns the context of the current task; the default outside of a handler.
    #[must_use]
    pub fn current() -> Self {
        INHERITED
            .try_with(|inherited| *inherited)
            .unwrap_or_default()
    }

    /// Runs a future whose calls inherit this context. Tasks that it spawns do not.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        INHERITED.scope(self, work)
    }
}

/// Returns how long an Envoy in front waits for the head of the response.
///
/// Its header may be the timeout of one try, which begins after the upload and ends at that head.
/// So it limits neither an upload nor a download. Zero is no limit, as in Envoy's settings.
pub(super) fn envoy_response_timeout(headers: &HeaderMap) -> Option<Duration> {
    let timeout = parse_millis(find_header(headers, &ENVOY)?)?;
    (!timeout.is_zero()).then(|| timeout.min(LONGEST))
}

fn parse_millis(value: &HeaderValue) -> Option<Duration> {
    let millis = value.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_millis(millis))
}

/// Parses `Timeout` of gRPC's "PROTOCOL-HTTP2".
fn parse_grpc(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// Formats a duration in the finest unit that needs at most eight digits, rounded down.
fn format_grpc(left: Duration) -> HeaderValue {
    const COUNT_MAX: u128 = 99_999_999;
    /// Each unit with its length in nanoseconds, the finest first.
    const UNITS: [(char, u128); 5] = [
        ('n', 1),
        ('u', 1_000),
        ('m', 1_000_000),
        ('S', 1_000_000_000),
        ('M', 60_000_000_000),
    ];

    let nanos = left.as_nanos();
    let (count, unit) = UNITS
        .into_iter()
        .map(|(unit, unit_nanos)| (nanos / unit_nanos, unit))
        .find(|(count, _)| *count <= COUNT_MAX)
        .unwrap_or((COUNT_MAX, 'M'));

    let mut text = String::with_capacity(9);
    _ = write!(text, "{count}{unit}");
    // Digits and a letter are valid in any header.
    HeaderValue::try_from(text).unwrap_or_else(|_| HeaderValue::from_static("1S"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(name: &'static str, value: &str) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        Deadline::of(&headers).map(|deadline| deadline.left().unwrap_or_default())
    }

    #[tokio::test(start_paused = true)]
    async fn two_headers_carry_a_deadline() {
        for (name, value, left) in [
            ("grpc-timeout", "2S", Some(Duration::from_secs(2))),
            ("grpc-timeout", "1500m", Some(Duration::from_millis(1500))),
            ("grpc-timeout", "1H", Some(Duration::from_secs(3600))),
            ("grpc-timeout", "123456789n", None),
            ("grpc-timeout", "S", None),
            ("grpc-timeout", "", None),
            ("grpc-timeout", "-1S", None),
            (
                "callboard-timeout-ms",
                "250",
                Some(Duration::from_millis(250)),
            ),
            ("callboard-timeout-ms", "0", Some(Duration::ZERO)),
            ("callboard-timeout-ms", "soon", None),
            ("x-envoy-expected-rq-timeout-ms", "250", None),
            (
                "callboard-timeout-ms",
                "18446744073709551615",
                Some(LONGEST),
            ),
        ] {
            assert_eq!(read(name, value), left, "{name}: {value}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_remaining_time_is_written_in_the_form_of_the_protocol() {
        let mut headers = HeaderMap::new();
        Deadline::write(Duration::from_micros(1_500), &mut headers);
        assert_eq!(
            (
                headers["callboard-timeout-ms"].as_bytes(),
                headers.get("grpc-timeout")
            ),
            (&b"1"[..], None)
        );
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/grpc+proto"),
        );
        Deadline::write(Duration::from_secs(3), &mut headers);
        assert_eq!(headers["grpc-timeout"], "3000000u");
        assert_eq!(headers["x-envoy-expected-rq-timeout-ms"], "3000");
    }

    #[tokio::test(start_paused = true)]
    async fn calls_inherit_the_earlier_of_two_deadlines() {
        assert_eq!(Deadline::current(), None);
        let near = Deadline::after(Duration::from_secs(1));
        let far = Deadline::after(Duration::from_secs(9));
        near.scope(async {
            assert_eq!(Deadline::current(), Some(near));
            far.scope(async { assert_eq!(Deadline::current(), Some(near)) })
                .await;
        })
        .await;
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(
            (near.left(), far.left()),
            (None, Some(Duration::from_secs(7)))
        );
    }

    proptest! {
        /// A duration that is formatted and parsed never grows, and loses less than its unit.
        #[test]
        fn the_remaining_time_never_grows_from_hop_to_hop(micros in 1u64..10_000_000_000_000) {
            let time = Duration::from_micros(micros);
            let read = parse_grpc(format_grpc(time).to_str().unwrap()).unwrap();
            prop_assert!(read <= time);
            prop_assert!(time - read <= (time / 1_000_000).max(Duration::from_secs(60).min(time / 1_000)));
        }
    }
}
