//! The sidecar's own response for a failure: a status, a header with the kind of failure, and a
//! text that names the service and the reason.
//!
//! A gRPC client reads only `grpc-status`, so its response has that and the text as `grpc-message`.

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use callboard::internal::net::is_grpc;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response};

use super::response_body::ResponseBody;
use crate::outcome::{ERROR_HEADER, Failure, GRPC_MESSAGE, GRPC_STATUS};

/// How a client reads a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyFormat {
    /// The status, and a text as the body.
    Http,
    /// Status 200 with a gRPC status in the headers.
    Grpc,
}

impl ReplyFormat {
    /// Returns the format for the client of a request.
    #[inline]
    pub(crate) fn of(headers: &HeaderMap) -> ReplyFormat {
        if is_grpc(headers) {
            ReplyFormat::Grpc
        } else {
            ReplyFormat::Http
        }
    }
}

impl Failure {
    /// Builds the response that reports this failure. `text` names the service and the reason.
    pub(crate) fn local_reply(
        self,
        format: ReplyFormat,
        text: impl Display,
    ) -> Response<ResponseBody> {
        let mut response = match format {
            ReplyFormat::Http => http_response(self, text),
            ReplyFormat::Grpc => grpc_response(self, text),
        };

        response
            .headers_mut()
            .insert(ERROR_HEADER, HeaderValue::from_static(self.name()));
        response.body_mut().set_outcome(self.outcome());
        response
    }
}

/// Replaces the text in the response of a sidecar, this one or that of an instance.
pub(crate) fn replace_text(response: &mut Response<ResponseBody>, text: impl Display) {
    let (body, message) = match ReplyFormat::of(response.headers()) {
        ReplyFormat::Http => (Bytes::from(format!("{text}\n")), None),
        ReplyFormat::Grpc => (Bytes::new(), grpc_message(text)),
    };

    let headers = response.headers_mut();
    headers.remove(GRPC_MESSAGE);
    match message {
        Some(message) => headers.insert(GRPC_MESSAGE, message),
        None => {
            // An application may have compressed the text that it passes on.
            headers.remove(CONTENT_ENCODING);
            headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()))
        }
    };
    response.body_mut().replace_with_text(body);
}

fn http_response(failure: Failure, text: impl Display) -> Response<ResponseBody> {
    let text = format!("{text}\n");
    let length = text.len();
    let mut response = Response::new(ResponseBody::text(Bytes::from(text)));
    *response.status_mut() = failure.status();

    let headers = response.headers_mut();
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    headers.insert(CONTENT_TYPE, content_type);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    response
}

fn grpc_response(failure: Failure, text: impl Display) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::empty());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(GRPC_STATUS, HeaderValue::from(failure.grpc_status()));
    if let Some(message) = grpc_message(text) {
        headers.insert(GRPC_MESSAGE, message);
    }
    response
}

fn grpc_message(text: impl Display) -> Option<HeaderValue> {
    HeaderValue::from_str(&percent_encoded(&text.to_string())).ok()
}

/// Encodes a text as the gRPC protocol requires for `grpc-message`.
fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b' '..=b'~') && byte != b'%' {
            encoded.push(char::from(byte));
        } else {
            _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failure_is_an_error_and_has_a_counter() {
        for (position, failure) in Failure::ALL.into_iter().enumerate() {
            assert_eq!(failure as usize, position);
            let response = failure.local_reply(ReplyFormat::Http, "why");
            assert!(response.status().is_client_error() || response.status().is_server_error());
            assert_eq!(response.headers()[ERROR_HEADER], failure.name());
            let response = failure.local_reply(ReplyFormat::Grpc, "100% ü");
            assert_eq!(response.status(), 200);
            assert_ne!(response.headers()[GRPC_STATUS], "0");
            assert_eq!(response.headers()[GRPC_MESSAGE], "100%25 %C3%BC");
        }
    }

    #[test]
    fn a_grpc_client_is_recognized_by_its_content_type() {
        for (kind, format) in [
            ("application/grpc", ReplyFormat::Grpc),
            ("application/grpc+proto", ReplyFormat::Grpc),
            ("application/grpc-web+proto", ReplyFormat::Http),
            ("application/json", ReplyFormat::Http),
        ] {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().unwrap())]);
            assert_eq!(ReplyFormat::of(&headers), format, "{kind}");
        }
    }
}
