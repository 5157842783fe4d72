//! Classifies responses: whether a response counts as a success or a failure of its endpoint.
//!
//! HTTP responses are classified by their headers. gRPC responses have their status in the trailers, or in the headers
//! when there is no body.

use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response};

use crate::balance::PickGuard;
use crate::endpoint::Outcome;
use crate::error::Reason;
use crate::net::find_header;

/// The header or trailer with the status of a gRPC call.
const GRPC_STATUS: &str = "grpc-status";

/// The rules that tell a success from a failure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum ResponseClassifier {
    /// Any 5xx status is a failure. A response with gRPC's content type is classified as by [`Self::Grpc`].
    #[default]
    Http,
    /// As HTTP. In addition these gRPC statuses are failures: unknown (2), deadline exceeded (4), resource exhausted
    /// (8), internal (13), unavailable (14), data loss (15), and a stream that ends without a status.
    Grpc,
}

impl ResponseClassifier {
    /// Classifies a response by its headers; none when only its end is conclusive.
    #[must_use]
    pub fn head<B>(self, response: &Response<B>) -> Option<Outcome> {
        if response.status().is_server_error() {
            Some(Outcome::Failed)
        } else if self == ResponseClassifier::Grpc || is_grpc(response.headers()) {
            grpc(response.headers())
        } else {
            Some(Outcome::Success)
        }
    }

    /// Classifies a response at its end by its trailers, if it has any. For a response of which [`Self::head`] returned
    /// none.
    #[must_use]
    pub fn end(self, trailers: Option<&HeaderMap>) -> Option<Outcome> {
        match trailers.and_then(grpc) {
            None if self == ResponseClassifier::Grpc => Some(Outcome::Failed),
            outcome => outcome,
        }
    }
}

/// Records an attempt that got no response: a timeout as unanswered, anything else as `outcome`.
pub(super) fn record_failure(picked: &mut PickGuard, outcome: Outcome, reason: Reason) {
    match reason {
        Reason::Timeout | Reason::Deadline => picked.timed_out(),
        _ => picked.record(outcome),
    }
}

/// Reports whether a message has gRPC's content type. gRPC-Web does not count: its status is inside the body.
#[doc(hidden)]
#[must_use]
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = find_header(headers, &CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    kind.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';' | b' ')))
}

fn grpc(headers: &HeaderMap) -> Option<Outcome> {
    let status = headers.get(GRPC_STATUS)?;
    // Compared as text, so that a malformed status is a failure.
    Some(match status.as_bytes() {
        b"0" | b"1" | b"3" | b"5" | b"6" | b"7" | b"9" | b"10" | b"11" | b"12" | b"16" => Outcome::Success,
        // Like status 429. Ejecting the instance would push the others over their limits too.
        b"8" if headers.get("x-callboard-error").is_some_and(|kind| kind == "rate-limited") => Outcome::Success,
        _ => Outcome::Failed,
    })
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn response(status: u16, grpc: Option<&'static str>) -> Response<()> {
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        if let Some(grpc) = grpc {
            response.headers_mut().insert(GRPC_STATUS, grpc.parse().unwrap());
        }
        response
    }

    #[test]
    fn http_is_classified_by_the_headers() {
        for (status, outcome) in
            [(200, Outcome::Success), (404, Outcome::Success), (500, Outcome::Failed), (503, Outcome::Failed)]
        {
            assert_eq!(ResponseClassifier::Http.head(&response(status, None)), Some(outcome), "{status}");
        }
        assert_eq!(ResponseClassifier::Http.end(None), None);
    }

    #[test]
    fn grpc_is_recognized_by_its_content_type() {
        for (kind, is_grpc) in
            [("application/grpc", true), ("application/grpc+proto", true), ("application/grpc-web", false)]
        {
            let mut response = response(200, Some("14"));
            response.headers_mut().insert(CONTENT_TYPE, kind.parse().unwrap());
            assert_eq!(ResponseClassifier::Http.head(&response) == Some(Outcome::Failed), is_grpc, "{kind}");
        }
    }

    #[test]
    fn grpc_is_classified_by_its_status() {
        assert_eq!(ResponseClassifier::Grpc.head(&response(200, None)), None, "only the end is conclusive");
        assert_eq!(ResponseClassifier::Grpc.head(&response(503, None)), Some(Outcome::Failed));
        assert_eq!(ResponseClassifier::Grpc.end(None), Some(Outcome::Failed), "an end without a status");
        let failures = ["2", "4", "8", "13", "14", "15", "x", "17"];
        for status in (0..=16).map(|status: u8| status.to_string()).chain(["x".into(), "17".into()]) {
            let outcome = if failures.contains(&status.as_str()) { Outcome::Failed } else { Outcome::Success };
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), status.parse().unwrap())]);
            assert_eq!(ResponseClassifier::Grpc.end(Some(&trailers)), Some(outcome), "{status}");
        }
        assert_eq!(ResponseClassifier::Grpc.head(&response(200, Some("14"))), Some(Outcome::Failed), "trailers only");
    }
}
