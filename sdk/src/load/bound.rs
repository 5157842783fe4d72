//! The header by which a caller limits the requests in flight at a server: `callboard-bound:
//! <maximum>`.
//!
//! What a caller knows about one server's requests is as old as its last response, but the total of
//! all servers changes slowly. So the caller computes the bound, and the server, which has the
//! exact count, checks it. The rule is [`admits`], which `layer` and the fleet simulation use.

use http::{HeaderName, HeaderValue, Response, StatusCode};

use super::header::{LOAD_HEADER, digits};

/// The name of the header: in a request the bound, in a response the mark that the request was
/// refused because of it.
pub const BOUND_HEADER: HeaderName = HeaderName::from_static("callboard-bound");

/// Returns whether a server with this many requests in flight accepts another one, when the caller
/// allows `bound` in total. An idle server accepts any request.
#[inline]
#[must_use]
pub const fn admits(in_flight: u32, bound: u32) -> bool {
    in_flight == 0 || in_flight < bound
}

/// Parses the header's value; none if it is malformed.
#[must_use]
pub fn read_bound(value: &HeaderValue) -> Option<u32> {
    digits(value.to_str().ok()?)
}

/// Returns whether the response to a request with a bound is a refusal because of that bound. No
/// application has seen the request then.
#[must_use]
pub fn is_refusal<B>(response: &Response<B>) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE
        && response.headers().contains_key(BOUND_HEADER)
        && response.headers().contains_key(LOAD_HEADER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_counts_the_request_itself() {
        assert!(
            admits(0, 1) && !admits(1, 1) && admits(24, 25) && !admits(25, 25) && !admits(26, 25)
        );
        assert!(admits(0, 0), "an idle server is never full");
    }

    #[test]
    fn malformed_bounds_are_ignored() {
        for (text, bound) in [
            ("25", Some(25)),
            ("", None),
            ("-1", None),
            ("+1", None),
            ("4294967296", None),
        ] {
            assert_eq!(read_bound(&HeaderValue::from_static(text)), bound, "{text}");
        }
        assert_eq!(read_bound(&HeaderValue::from(7u32)), Some(7));
    }

    #[test]
    fn a_refusal_has_both_headers() {
        let response = |status: u16, headers: &[&HeaderName]| {
            let mut response = Response::new(());
            *response.status_mut() = StatusCode::from_u16(status).unwrap();
            for name in headers {
                response
                    .headers_mut()
                    .insert(*name, HeaderValue::from(1u32));
            }
            response
        };
        assert!(is_refusal(&response(503, &[&BOUND_HEADER, &LOAD_HEADER])));
        assert!(
            !is_refusal(&response(503, &[&LOAD_HEADER])),
            "a 503 of the application is not a refusal"
        );
        assert!(!is_refusal(&response(200, &[&BOUND_HEADER, &LOAD_HEADER])));
    }
}
