//! Responses: bodies, headers, and the only place that chooses an error's status code.

use bytes::Bytes;
use callboard_cluster::acl::{Denial, MissingPermission, UnknownToken};
use callboard_node::event::FireError;
use callboard_node::health::check::HeartbeatError;
use callboard_node::local_state::{LocalHeartbeatError, WriteError};
use callboard_proto::acl::Fallback;
use callboard_proto::api::decode::DecodeError;
use callboard_proto::api::meta;
use callboard_proto::api::query::QueryError;
use callboard_proto::api::valid::InvalidRequest;
use callboard_proto::json::indent;
use callboard_registry::{AclRefusal, Refusal};
use http::header::{ALLOW, CONTENT_TYPE, LOCATION, VARY};
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use crate::response::body::ResponseBody;

/// A complete response.
pub(crate) type Response = http::Response<ResponseBody>;

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const LEFT_OUT: HeaderName = HeaderName::from_static(meta::FILTERED_BY_ACLS);
const POLICY: HeaderName = HeaderName::from_static(meta::DEFAULT_ACL_POLICY);
/// The number of headers in the response to a read. A map that has to grow hashes its names again.
const READ_HEADERS: usize = 8;

/// Why a request failed. The text is the response body.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The request is invalid.
    #[error("{0}")]
    BadRequest(String),
    /// The object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The path does not support the method.
    #[error("method {method} not allowed")]
    Method {
        method: http::Method,
        allowed: HeaderValue,
    },
    /// Another write came first.
    #[error("{0}")]
    Conflict(String),
    /// The request exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The client stopped sending the body.
    #[error("the request body did not arrive: {0}")]
    Incomplete(String),
    /// The caller lacks a permission.
    #[error("{0}")]
    Denied(Denial),
    /// The caller is rejected for another reason.
    #[error("{0}")]
    Forbidden(String),
    /// The caller's token does not exist.
    #[error(transparent)]
    UnknownToken(#[from] UnknownToken),
    /// Access control is disabled.
    #[error("ACL support disabled")]
    NoAccessControl,
    /// The request names another datacenter.
    #[error("No path to datacenter")]
    Datacenter,
    /// The body names another datacenter, to which `serve::run` forwards the request.
    #[error("No path to datacenter")]
    Elsewhere(String),
    /// The request writes a global entry in a secondary, so `serve::run` forwards it to the
    /// primary.
    #[error("this datacenter is not the primary")]
    NotPrimary,
    /// The request is rejected with a text that clients know. Consul sends these with status 500.
    #[error("{0}")]
    Refused(String),
    /// The registry could not be read or written.
    #[error(transparent)]
    Cluster(#[from] callboard_cluster::Error),
}

impl From<InvalidRequest> for Failure {
    fn from(error: InvalidRequest) -> Failure {
        Failure::BadRequest(error.0)
    }
}

impl From<Denial> for Failure {
    fn from(denial: Denial) -> Failure {
        Failure::Denied(denial)
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Failure {
        Failure::BadRequest(error.to_string())
    }
}

impl From<QueryError> for Failure {
    fn from(error: QueryError) -> Failure {
        Failure::BadRequest(error.to_string())
    }
}

impl From<callboard_proto::filter::Error> for Failure {
    fn from(error: callboard_proto::filter::Error) -> Failure {
        Failure::BadRequest(error.to_string())
    }
}

impl From<FireError> for Failure {
    fn from(error: FireError) -> Failure {
        Failure::Refused(error.to_string())
    }
}

impl From<HeartbeatError> for Failure {
    fn from(error: HeartbeatError) -> Failure {
        match error {
            HeartbeatError::NotTtl(_) => Failure::Refused(error.to_string()),
            HeartbeatError::Cluster(error) => Failure::Cluster(error),
        }
    }
}

impl From<LocalHeartbeatError> for Failure {
    fn from(error: LocalHeartbeatError) -> Failure {
        match error {
            LocalHeartbeatError::Refused(error) => error.into(),
            LocalHeartbeatError::NotKept(error) => error.into(),
        }
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Failure {
        match error {
            WriteError::Cluster(error) => Failure::Cluster(error),
            WriteError::Store(_) => Failure::Refused(error.to_string()),
        }
    }
}

impl Failure {
    /// A row was written, but is gone when the handler reads it back for the response. The status
    /// is that of a write that arrives after the deletion.
    pub(crate) fn deleted_meanwhile(kind: &str) -> Failure {
        Failure::Refused(format!(
            "the {kind} was written, but another request has deleted it"
        ))
    }

    /// The status code of each error.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Failure::BadRequest(_) => StatusCode::BAD_REQUEST,
            Failure::NotFound(_) => StatusCode::NOT_FOUND,
            Failure::Denied(_) | Failure::Forbidden(_) | Failure::UnknownToken(_) => {
                StatusCode::FORBIDDEN
            }
            Failure::NoAccessControl => StatusCode::UNAUTHORIZED,
            Failure::Method { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Failure::Conflict(_) => StatusCode::CONFLICT,
            Failure::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Failure::Incomplete(_) => StatusCode::REQUEST_TIMEOUT,
            Failure::Datacenter
            | Failure::Elsewhere(_)
            | Failure::NotPrimary
            | Failure::Refused(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Failure::Cluster(error) => cluster_status(error),
        }
    }

    pub(crate) fn into_response(self) -> Response {
        let mut response = text(self.status(), self.to_string());
        if let Failure::Method { allowed, .. } = self {
            response.headers_mut().insert(ALLOW, allowed);
        }
        response
    }
}

/// The status of a failure of the cluster. As in Consul, most refusals of a write have status 500.
fn cluster_status(error: &callboard_cluster::Error) -> StatusCode {
    use callboard_cluster::Error;

    match error {
        Error::Refused(
            Refusal::UnknownInstance(_)
            | Refusal::UnknownCheck(_)
            | Refusal::NoSuchInstance(_)
            | Refusal::UnknownQuery,
        ) => StatusCode::NOT_FOUND,
        Error::Refused(Refusal::Acl(AclRefusal::Bootstrapped(_) | AclRefusal::NoToken)) => {
            StatusCode::FORBIDDEN
        }
        Error::Refused(Refusal::Quota(_)) => StatusCode::INSUFFICIENT_STORAGE,
        Error::Refused(_)
        | Error::NoLeader
        | Error::Propose(_)
        | Error::Forwarded(_)
        | Error::Denied(_)
        | Error::NeedsUpgrade(_)
        | Error::Behind
        | Error::Diverged
        | Error::Displaced(_)
        | Error::Stopping => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// A response without a body.
pub(crate) fn empty() -> Response {
    Response::new(ResponseBody::default())
}

/// A text response.
pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Response {
    let mut response = Response::new(ResponseBody::Whole(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, PLAIN);
    response
}

/// A JSON response from encoded bytes.
pub(crate) fn json_bytes(body: Bytes) -> Response {
    let mut response = Response::new(ResponseBody::Whole(body));
    let headers = response.headers_mut();
    headers.reserve(READ_HEADERS);
    headers.insert(CONTENT_TYPE, JSON);
    response
}

/// A response with bytes; the caller sets the content type.
pub(crate) fn bytes(body: Bytes) -> Response {
    Response::new(ResponseBody::Whole(body))
}

/// A JSON response.
pub(crate) fn json<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Response {
    json_bytes(encode(value, pretty))
}

/// The response to `OPTIONS`.
pub(crate) fn options(allowed: HeaderValue) -> Response {
    let mut response = empty();
    response.headers_mut().insert(ALLOW, allowed);
    response
}

/// A redirect.
pub(crate) fn redirect(location: &str) -> Response {
    let mut response = empty();
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// Adds the headers of every response below `/v1/`.
pub(crate) fn with_common_headers(mut response: Response, fallback: Fallback) -> Response {
    let headers = response.headers_mut();
    headers.insert(POLICY, HeaderValue::from_static(fallback.as_str()));
    headers.insert(VARY, const { HeaderValue::from_static("Accept-Encoding") });
    response
}

/// Sets the header that tells the client that rows were left out by access control.
pub(crate) fn mark_filtered(response: &mut Response) {
    response
        .headers_mut()
        .insert(LEFT_OUT, HeaderValue::from_static("true"));
}

/// As [`mark_filtered`] if a permission is missing, which the response then names.
pub(crate) fn mark_missing(response: &mut Response, missing: Option<MissingPermission>) {
    let Some(missing) = missing else { return };
    mark_filtered(response);
    if let Ok(name) = HeaderValue::from_bytes(missing.to_string().as_bytes()) {
        let headers = response.headers_mut();
        headers.insert(meta::MISSING_PERMISSION, name);
    }
}

/// Encodes JSON; pretty output has four spaces of indentation and a final newline.
pub(crate) fn encode<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Bytes {
    let mut body = Vec::with_capacity(256);
    serde_json::to_writer(&mut body, value)
        .expect("responses are maps with text keys and always encode");
    if pretty {
        body = indent(&body);
        body.push(b'\n');
    }
    body.into()
}
