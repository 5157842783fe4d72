//! How a server tells its caller why the application did not respond to a request: that the
//! application never saw it ([`Undelivered`]), or that the connection to the application broke.
//!
//! Both statements are true for one hop only. The SDK and the sidecar remove or replace
//! `callboard-load` between two hops. So each statement has a line in `callboard-load`, and is void
//! without it. Pure.

use http::{HeaderMap, HeaderName, HeaderValue, Response};

use super::header::{LOAD_HEADER, write};
use crate::endpoint::{Load, Outcome};
use crate::net::{GRPC_STATUS, find_header, has_header};
use crate::retry::UNDELIVERED;

static UNDELIVERED_HEADER: HeaderName = HeaderName::from_static(UNDELIVERED);
/// The parameter of [`UNDELIVERED`] that makes it depend on its line in `callboard-load`.
const PAIRED: &str = "paired";
const UNDELIVERED_LINE: &str = "undelivered";
const BROKEN_LINE: &str = "broken";

/// Why a server refused a request before its application saw it. The caller sends such a request to
/// another endpoint, whatever its method.
///
/// ```
/// use callboard::call::Undelivered;
/// use http::{Response, StatusCode};
///
/// let mut response = Response::new(());
/// *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
/// Undelivered::Overloaded.mark(&mut response);
/// assert_eq!(
///     Undelivered::of(response.status(), response.headers()),
///     Some(Undelivered::Overloaded)
/// );
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Undelivered {
    /// The application accepts no connections.
    Unreachable,
    /// The server takes no further requests at the moment. Also stands for a reason that this
    /// release does not know.
    Overloaded,
    /// The application is shutting down.
    Closing,
}

/// The extension of a response that [`mark_broken`] has marked.
#[derive(Clone, Copy)]
struct Broken;

impl Undelivered {
    /// Marks a response, which needs an error status of HTTP or gRPC. Never mark a request that has
    /// had an effect.
    pub fn mark<B>(self, response: &mut Response<B>) {
        let value = match self {
            Self::Unreachable => "unreachable; paired",
            Self::Overloaded => "overloaded; paired",
            Self::Closing => "closing; paired",
        };
        let headers = response.headers_mut();
        headers.insert(&UNDELIVERED_HEADER, HeaderValue::from_static(value));
        headers.append(LOAD_HEADER, HeaderValue::from_static(UNDELIVERED_LINE));

        // By the extension, `report` tells this mark from one that the application passed on.
        response.extensions_mut().insert(self);
    }

    /// Reads the head of a response; none when its request may have been delivered.
    #[inline]
    #[must_use]
    pub fn of(status: http::StatusCode, headers: &HeaderMap) -> Option<Self> {
        let value = find_header(headers, &UNDELIVERED_HEADER)?;
        let is_error = status.as_u16() >= 400
            || headers
                .get(&GRPC_STATUS)
                .is_some_and(|status| status != "0");

        let mut parts = value.to_str().ok()?.split(';').map(str::trim);
        let reason = match parts.next()? {
            "unreachable" => Self::Unreachable,
            "closing" => Self::Closing,
            _ => Self::Overloaded,
        };

        // A paired mark without its line comes from an earlier hop: the server in between has seen
        // the request.
        let is_of_this_hop =
            parts.all(|parameter| parameter != PAIRED) || has_line(headers, UNDELIVERED_LINE);
        (is_error && is_of_this_hop).then_some(reason)
    }

    /// Returns the outcome to record for the endpoint that refused.
    #[must_use]
    pub fn outcome(self) -> Outcome {
        match self {
            Self::Unreachable | Self::Closing => Outcome::ConnectFailed,
            Self::Overloaded => Outcome::Failed,
        }
    }
}

impl std::fmt::Display for Undelivered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "not delivered: the application accepts no connections",
            Self::Overloaded => "not delivered: the server takes no further requests",
            Self::Closing => "not delivered: the application is shutting down",
        })
    }
}

/// Marks the response of a proxy whose connection to the application broke. The caller treats it
/// like a connection of its own that broke.
pub fn mark_broken<B>(response: &mut Response<B>) {
    response
        .headers_mut()
        .append(LOAD_HEADER, HeaderValue::from_static(BROKEN_LINE));
    response.extensions_mut().insert(Broken);
}

/// Returns whether a response has the mark of [`mark_broken`].
#[inline]
pub(crate) fn is_broken(headers: &HeaderMap) -> bool {
    has_line(headers, BROKEN_LINE)
}

/// Writes the load of this server into a response. Only the marks that this process has set remain.
pub fn report<B>(response: &mut Response<B>, load: Load) {
    response.headers_mut().insert(LOAD_HEADER, write(load));
    if let Some(undelivered) = response.extensions().get::<Undelivered>().copied() {
        undelivered.mark(response);
    } else if has_header(response.headers(), &UNDELIVERED_HEADER) {
        response.headers_mut().remove(&UNDELIVERED_HEADER);
    }
    if response.extensions().get::<Broken>().is_some() {
        mark_broken(response);
    }
}

/// Removes the headers that concern one hop from a received response. Returns the load that it
/// reported.
#[inline]
pub(crate) fn take_hop_headers<B>(response: &mut Response<B>) -> Option<Load> {
    if has_header(response.headers(), &UNDELIVERED_HEADER) {
        response.headers_mut().remove(&UNDELIVERED_HEADER);
        // The server may be a service in this process.
        response.extensions_mut().remove::<Undelivered>();
    }

    let headers = response.headers_mut();
    if !has_header(headers, &LOAD_HEADER) {
        return None;
    }
    super::header::read(&headers.remove(&LOAD_HEADER)?)
}

/// Returns whether `callboard-load` has a line. An intermediary may have joined the lines with
/// commas.
#[inline]
fn has_line(headers: &HeaderMap, wanted: &str) -> bool {
    if !has_header(headers, &LOAD_HEADER) {
        return false;
    }
    headers
        .get_all(&LOAD_HEADER)
        .into_iter()
        .flat_map(|value| value.as_bytes().split(|&byte| byte == b','))
        .any(|line| line.trim_ascii() == wanted.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOAD: Load = Load {
        in_flight: 3,
        latency: 40,
    };

    fn response(status: u16) -> Response<()> {
        Response::builder().status(status).body(()).unwrap()
    }

    fn read(response: &Response<()>) -> Option<Undelivered> {
        Undelivered::of(response.status(), response.headers())
    }

    /// A refusal as its caller receives it.
    fn received(reason: Undelivered) -> Response<()> {
        let mut refusal = response(503);
        reason.mark(&mut refusal);
        report(&mut refusal, LOAD);
        refusal.extensions_mut().clear();
        refusal
    }

    #[test]
    fn a_refusal_has_its_reason_and_the_load() {
        for reason in [
            Undelivered::Unreachable,
            Undelivered::Overloaded,
            Undelivered::Closing,
        ] {
            let mut refusal = received(reason);
            assert_eq!(read(&refusal), Some(reason));
            assert_eq!(take_hop_headers(&mut refusal), Some(LOAD));
            assert!(refusal.headers().is_empty(), "{refusal:?}");
        }
    }

    #[test]
    fn a_refusal_is_void_after_a_hop_that_knows_only_the_load() {
        let mut called = received(Undelivered::Unreachable);
        called.headers_mut().remove(LOAD_HEADER);
        let mut served = received(Undelivered::Unreachable);
        served.headers_mut().insert(LOAD_HEADER, write(LOAD));
        assert_eq!((read(&called), read(&served)), (None, None));
    }

    #[test]
    fn a_server_removes_the_marks_that_its_application_passes_on() {
        let mut passed_on = received(Undelivered::Overloaded);
        passed_on
            .headers_mut()
            .append(LOAD_HEADER, HeaderValue::from_static(BROKEN_LINE));
        report(&mut passed_on, LOAD);
        assert_eq!(passed_on.headers().len(), 1, "{passed_on:?}");
    }

    #[test]
    fn the_header_alone_counts_with_an_error_status() {
        for (status, grpc, counts) in [
            (503, None, true),
            (429, None, true),
            (200, Some(14), true),
            (200, None, false),
        ] {
            let mut response = response(status);
            response
                .headers_mut()
                .insert(UNDELIVERED, HeaderValue::from_static("1"));
            response.headers_mut().extend(
                grpc.map(|code: u16| (HeaderName::from_static("grpc-status"), code.into())),
            );
            assert_eq!(
                read(&response),
                counts.then_some(Undelivered::Overloaded),
                "{status} {grpc:?}"
            );
        }
    }
}
