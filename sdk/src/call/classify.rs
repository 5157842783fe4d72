//! Classifies responses: whether a response counts as a success or a failure of its endpoint.
//!
//! The head of an HTTP response can show a failure; a success also needs its body (`judged_body`).
//! gRPC responses have their status in the trailers, or in the headers when there is no body.

use callboard_proto::api::traffic::CallRoute;
use http::header::UPGRADE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode, Uri};

use crate::balance::{PickGuard, hash};
use crate::endpoint::{Class, Failure, Outcome};
use crate::error::{Reason, Rejection};
use crate::load::Undelivered;
use crate::net::{GRPC_STATUS, find_header, has_header, is_grpc};

/// gRPC's status for an error of unknown kind.
const UNKNOWN: u8 = 2;

/// Marks a call of a draining instance to itself. Its drain can then hold back the requests of others
/// on the same route, and let in the calls for which these wait.
pub(super) static OWN_CALL: HeaderName = HeaderName::from_static("callboard-own-call");

/// The rules that tell a success from a failure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum ResponseClassifier {
    /// Any 5xx status is a failure. A response with gRPC's content type is classified as by
    /// [`Self::Grpc`].
    #[default]
    Http,
    /// As HTTP. In addition these gRPC statuses are failures: unknown (2), deadline exceeded (4),
    /// resource exhausted (8), internal (13), unavailable (14), data loss (15), and a stream
    /// that ends without a status.
    Grpc,
}

impl ResponseClassifier {
    /// Classifies a response by its headers; none when only its end is conclusive.
    #[must_use]
    pub fn head<B>(self, response: &Response<B>) -> Option<Outcome> {
        if response.status().is_server_error() {
            Some(Outcome::Failed)
        } else if self == ResponseClassifier::Grpc || is_grpc(response.headers()) {
            grpc_outcome(response.headers())
        } else {
            Some(Outcome::Success)
        }
    }

    /// Classifies a response at its end by its trailers, if it has any. For a response of which
    /// [`Self::head`] returned none.
    #[must_use]
    pub fn end(self, trailers: Option<&HeaderMap>) -> Option<Outcome> {
        match trailers.and_then(grpc_outcome) {
            None if self == ResponseClassifier::Grpc => Some(Outcome::Failed),
            outcome => outcome,
        }
    }

    /// Classifies a response by its status and headers, for outlier detection. If they settle the
    /// outcome, records it in `picked` and returns [`Awaited::Nothing`]. Otherwise returns the part
    /// of the response that will settle it.
    ///
    /// `undelivered` is set if the server says that the request did not reach its application.
    pub(crate) fn judge<B>(
        self,
        response: &Response<B>,
        undelivered: Option<Undelivered>,
        picked: &mut PickGuard,
    ) -> Awaited {
        let status = response.status();
        let headers = response.headers();
        picked.label.record.respond(status, headers);

        // A sidecar that cannot reach its application counts like a refused connection.
        if undelivered.is_some_and(|why| why.outcome() == Outcome::ConnectFailed) {
            picked.record(Outcome::ConnectFailed);
            return Awaited::Nothing;
        }
        // The call's latency is the time to the headers, however long the body takes.
        picked.answered();

        let is_grpc = self == ResponseClassifier::Grpc || is_grpc(headers);
        if let Some(failure) = head_failure(status, headers, is_grpc) {
            // An endpoint that sheds load has failed, whichever status it gives.
            picked.label.is_shed = undelivered == Some(Undelivered::Overloaded);
            if undelivered.is_some() && failure.class() != Some(Class::Failed) {
                picked.record(Outcome::Failed);
            } else {
                picked.end(Some(failure));
            }
            return Awaited::Nothing;
        }

        // Good headers are not yet a success, because the gRPC trailers or the body may still fail.
        // The exceptions are an upgrade, and a gRPC response with its status in the headers.
        if is_grpc && !has_header(headers, &GRPC_STATUS) {
            return Awaited::Status;
        }
        if !is_grpc && status != StatusCode::SWITCHING_PROTOCOLS {
            return Awaited::Body;
        }
        let no_failure = None;
        picked.end(no_failure);
        Awaited::Nothing
    }
}

/// What has yet to arrive before a call is judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    Nothing,
    Body,
    /// The trailers of gRPC.
    Status,
}

/// Returns why the head of a response is not that of a success.
pub(crate) fn head_failure(
    status: StatusCode,
    headers: &HeaderMap,
    is_grpc: bool,
) -> Option<Failure> {
    match status.as_u16() {
        ..300 | 304 if is_grpc => grpc_status(headers)?.err(),
        ..300 | 304 => None,
        status @ (403 | 426 | 429) => refusal(headers).or(Some(Failure::Status(status))),
        // No gRPC server responds like this.
        300..500 if is_grpc && !has_header(headers, &GRPC_STATUS) => Some(Failure::Grpc(UNKNOWN)),
        status => Some(Failure::Status(status)),
    }
}

/// Recognizes a refusal by an inbound port or a layer of the SDK.
fn refusal(headers: &HeaderMap) -> Option<Failure> {
    match headers.get("x-callboard-error")?.as_bytes() {
        b"denied" if headers.contains_key(Rejection::PLAINTEXT_HEADER.0) => {
            Some(Failure::Plaintext)
        }
        b"denied" => Some(Failure::Denied),
        b"rate-limited" => Some(Failure::RateLimited),
        _ => None,
    }
}

/// Returns whether a response refuses its whole connection for being in plaintext.
pub(super) fn refuses_connection<B>(response: &Response<B>) -> bool {
    response.status() == StatusCode::UPGRADE_REQUIRED
        && refusal(response.headers()) == Some(Failure::Plaintext)
}

/// Records an attempt that got no response: a timeout as unanswered, anything else as `outcome`.
pub(super) fn record_failure(picked: &mut PickGuard, outcome: Outcome, reason: Reason) {
    match reason {
        Reason::Timeout | Reason::Deadline => picked.timed_out(),
        _ if outcome == Outcome::Failed => picked.record_broken(),
        _ => picked.record(outcome),
    }
}

/// Returns the route of a request.
#[inline]
pub(super) fn route_of(method: &Method, uri: &Uri, headers: &HeaderMap) -> CallRoute {
    if method == Method::POST && is_grpc(headers) {
        CallRoute::grpc(method.as_str(), uri.path())
    } else {
        CallRoute::new(method.as_str(), uri.path())
    }
}

/// Returns the hash by which calls of one length are recognized. A poll often differs from a plain
/// read only by the name of a parameter, and a WebSocket by its header.
#[inline]
pub(super) fn route_hash(route: &CallRoute, head: &Parts) -> u64 {
    let is_upgrade = has_header(&head.headers, &UPGRADE);
    let mut hash = hash::key(route.as_bytes()) ^ u64::from(is_upgrade);

    let parameters = head
        .uri
        .query()
        .into_iter()
        .flat_map(|query| query.split('&'));
    for (name, _value) in parameters.filter_map(|parameter| parameter.split_once('=')) {
        hash = hash.wrapping_add(hash::key(name.as_bytes()));
    }
    hash
}

/// Returns that hash for a request that a server has received. The server's calls to itself have routes
/// of their own.
#[must_use]
pub fn served_route_hash<B>(request: &http::Request<B>) -> u64 {
    let (mut head, ()) = http::Request::new(()).into_parts();
    head.uri = request.uri().clone();
    let route = route_of(request.method(), request.uri(), request.headers());
    let hash = route_hash(&route, &head);

    if has_header(request.headers(), &OWN_CALL) {
        !hash
    } else {
        hash
    }
}

/// Returns whether a response is one of gRPC whose status comes in the trailers.
#[inline]
#[must_use]
pub fn awaits_grpc_status(status: StatusCode, headers: &HeaderMap) -> bool {
    status.is_success() && is_grpc(headers) && !has_header(headers, &GRPC_STATUS)
}

/// Returns the outcome of a gRPC call from its trailers. A response without a status was cut.
pub(crate) fn grpc_end(trailers: Option<&HeaderMap>) -> Result<(), Failure> {
    trailers
        .and_then(grpc_status)
        .unwrap_or(Err(Failure::Broken))
}

/// Returns the status by whose class metrics count a response. For gRPC, whose HTTP status is
/// always 200, it stands for the status in the headers; none if that comes in the trailers.
#[inline]
#[must_use]
pub fn counted_status(status: StatusCode, headers: &HeaderMap) -> Option<StatusCode> {
    if !status.is_success() || !is_grpc(headers) {
        return Some(status);
    }
    grpc_status(headers).map(counted_grpc_status)
}

/// Returns the HTTP status that stands for the outcome of a gRPC call in metrics.
pub(crate) fn counted_grpc_status(outcome: Result<(), Failure>) -> StatusCode {
    match outcome.map_err(Failure::class) {
        Ok(()) => StatusCode::OK,
        Err(Some(Class::Failed | Class::Silent)) => StatusCode::INTERNAL_SERVER_ERROR,
        Err(_) => StatusCode::BAD_REQUEST,
    }
}

/// Reads the status of a gRPC call; none if the headers have no status.
pub(super) fn grpc_status(headers: &HeaderMap) -> Option<Result<(), Failure>> {
    let text = find_header(headers, &GRPC_STATUS)?
        .to_str()
        .unwrap_or_default();
    let code = text.parse().unwrap_or(UNKNOWN);
    if code == 0 {
        return Some(Ok(()));
    }
    Some(Err(refusal(headers).unwrap_or(Failure::Grpc(code))))
}

/// Returns what the status of a gRPC call says about its endpoint. An error that the caller is to
/// blame for, such as "not found", is a success of the endpoint.
fn grpc_outcome(headers: &HeaderMap) -> Option<Outcome> {
    match grpc_status(headers)? {
        Err(failure) if failure.class() == Some(Class::Failed) => Some(Outcome::Failed),
        _ => Some(Outcome::Success),
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn response(status: u16, grpc: Option<&'static str>) -> Response<()> {
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        if let Some(grpc) = grpc {
            response
                .headers_mut()
                .insert(&GRPC_STATUS, grpc.parse().unwrap());
        }
        response
    }

    #[test]
    fn http_is_classified_by_the_headers() {
        for (status, outcome) in [
            (200, Outcome::Success),
            (404, Outcome::Success),
            (500, Outcome::Failed),
            (503, Outcome::Failed),
        ] {
            assert_eq!(
                ResponseClassifier::Http.head(&response(status, None)),
                Some(outcome),
                "{status}"
            );
        }
        assert_eq!(ResponseClassifier::Http.end(None), None);
    }

    #[test]
    fn grpc_is_recognized_by_its_content_type() {
        for (kind, is_grpc) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("application/grpc-web", false),
        ] {
            let mut response = response(200, Some("14"));
            response
                .headers_mut()
                .insert(http::header::CONTENT_TYPE, kind.parse().unwrap());
            assert_eq!(
                ResponseClassifier::Http.head(&response) == Some(Outcome::Failed),
                is_grpc,
                "{kind}"
            );
        }
    }

    #[test]
    fn grpc_is_classified_by_its_status() {
        assert_eq!(
            ResponseClassifier::Grpc.head(&response(200, None)),
            None,
            "only the end is conclusive"
        );
        assert_eq!(
            ResponseClassifier::Grpc.head(&response(503, None)),
            Some(Outcome::Failed)
        );
        assert_eq!(
            ResponseClassifier::Grpc.end(None),
            Some(Outcome::Failed),
            "an end without a status"
        );
        let failures = ["2", "4", "8", "13", "14", "15", "x", "17"];
        for status in (0..=16)
            .map(|status: u8| status.to_string())
            .chain(["x".into(), "17".into()])
        {
            let outcome = if failures.contains(&status.as_str()) {
                Outcome::Failed
            } else {
                Outcome::Success
            };
            let trailers =
                HeaderMap::from_iter([("grpc-status".parse().unwrap(), status.parse().unwrap())]);
            assert_eq!(
                ResponseClassifier::Grpc.end(Some(&trailers)),
                Some(outcome),
                "{status}"
            );
        }
        assert_eq!(
            ResponseClassifier::Grpc.head(&response(200, Some("14"))),
            Some(Outcome::Failed),
            "trailers only"
        );
    }
}
