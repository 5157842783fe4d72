//! A [short](super::short_message) response that stays encoded on its way through a proxy.
//!
//! A proxy reads few headers of a response. Only those are decoded; the others are checked and copied, which costs much less
//! than a header map. Pure.

use std::mem::MaybeUninit;

use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};

use super::short_message::{self, Framing, HEADERS_MAX, is_name};

/// The room for headers that a proxy adds, in bytes.
const ADDED_MAX: usize = 64;

/// A response without its decoded headers.
#[derive(Debug)]
pub(crate) struct EncodedResponse {
    message: Vec<u8>,
    /// Where the empty line begins.
    headers_end: usize,
}

/// Whether a call or a proxy may read or remove a header of a response.
fn is_decoded(name: &[u8]) -> bool {
    let has = |prefix: &[u8]| name.get(..prefix.len()).is_some_and(|start| is_name(start, prefix));
    match name.first().map(u8::to_ascii_lowercase) {
        Some(b'c') => has(b"callboard-"),
        Some(b'g') => has(b"grpc-"),
        Some(b'k') => is_name(name, b"keep-alive"),
        Some(b'p') => has(b"proxy-"),
        Some(b'r') => is_name(name, b"retry-after"),
        Some(b'x') => has(b"x-callboard-"),
        _ => false,
    }
}

impl EncodedResponse {
    /// Reads bytes that are exactly one short response with a date, and without a gRPC status.
    pub(super) fn parse(bytes: &[u8]) -> Option<Response<Self>> {
        let (mut parsed, mut lines) = (httparse::Response::new(&mut []), [MaybeUninit::uninit(); HEADERS_MAX]);
        let head = httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, bytes, &mut lines);
        let httparse::Status::Complete(head) = head.ok()? else { return None };
        let (status, body) = (StatusCode::from_u16(parsed.code?).ok()?, bytes.len() - head);
        // The parser also accepts empty lines before the message, and line ends without CR.
        let ends_line = |end: usize| bytes[end - 2] == b'\r';
        if !bytes.starts_with(b"HTTP/1.1 ") || bytes[12] != b' ' || !ends_line(head) || !ends_line(head - 2) {
            return None;
        }
        let (mut has_decoded, mut framing) = (false, Framing::default());
        let mut message = Vec::with_capacity(bytes.len() + ADDED_MAX);
        message.extend_from_slice(bytes);
        let mut end = head - 2;
        // From the last one, so that the removal of a line moves none that is still to come.
        for header in parsed.headers.iter().rev() {
            let (name, start) = (header.name.as_bytes(), header.name.as_ptr().addr() - bytes.as_ptr().addr());
            framing.note(name, header.value).filter(|()| ends_line(start))?;
            if is_decoded(name) || is_name(name, b"connection") {
                // Such a response is classified by its content type as well.
                if is_name(name, b"grpc-status") {
                    return None;
                }
                message.drain(start..end);
                has_decoded |= is_decoded(name);
            } else {
                // As hyper sends it.
                message[start..start + name.len()].make_ascii_lowercase();
            }
            end = start;
        }
        if !framing.has_date || !framing.fits(status, body) {
            return None;
        }
        let mut response = Response::new(Self { headers_end: message.len() - body - 2, message });
        *response.status_mut() = status;
        for header in parsed.headers.iter().filter(|header| has_decoded && is_decoded(header.name.as_bytes())) {
            let name = HeaderName::from_bytes(header.name.as_bytes()).ok()?;
            response.headers_mut().append(name, HeaderValue::from_bytes(header.value).ok()?);
        }
        Some(response)
    }

    pub(super) fn body_len(&self) -> usize {
        self.message.len() - self.headers_end - 2
    }

    /// Takes the message, with the decoded headers as they are now; none if it is not short with them.
    pub(super) fn take_message(&mut self, headers: &HeaderMap) -> Option<Vec<u8>> {
        if !headers.is_empty() {
            let (lines, framing) = short_message::encode_head(&[], headers, 0)?;
            if framing != Framing::default() {
                return None;
            }
            self.message.splice(self.headers_end..self.headers_end, lines);
        }
        Some(std::mem::take(&mut self.message))
    }

    /// Adds the remaining headers to the head, and returns the body.
    pub(super) fn decode(self, head: &mut Parts) -> Bytes {
        let whole = short_message::parse_response(&self.message.into()).expect("it was checked to be a short response");
        let (rest, body) = whole.into_parts();
        let decoded = std::mem::replace(&mut head.headers, rest.headers);
        head.headers.extend(decoded);
        head.extensions.extend(rest.extensions);
        body
    }
}

#[cfg(test)]
mod tests {
    use hyper::ext::ReasonPhrase;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const LINES: &[&str] = &[
        "HTTP/1.1 200 OK",
        "HTTP/1.1 200 Fine",
        "HTTP/1.1 404",
        "HTTP/1.1 204 ",
        "HTTP/1.0 200 OK",
        "\r\nHTTP/1.1 200 OK",
    ];
    const HEADERS: &[&str] = &[
        "X_A:\t1 ",
        "x_a: é",
        "x-empty:",
        "x-bare: 1\nx-end: 2",
        " folded",
        "content-length: 0",
        "Transfer-Encoding: chunked",
        "Connection: Keep-Alive",
        "connection: close",
        "Keep-Alive: timeout=5",
        "Retry-After: 1",
        "retry-after: 2",
    ];

    fn parts(head: Parts, body: Bytes) -> impl std::fmt::Debug + PartialEq {
        (head.status, head.extensions.get::<ReasonPhrase>().cloned(), head.headers, body)
    }

    #[test]
    fn only_the_headers_that_a_proxy_reads_are_decoded() {
        let bytes = b"HTTP/1.1 200 OK\r\nDate: Now\r\nConnection: keep-alive\r\nCallboard-Load: 1\r\nContent-Length: 2\r\n\r\nAb";
        let (mut head, mut encoded) = EncodedResponse::parse(bytes).unwrap().into_parts();
        assert_eq!(
            (head.headers.keys().collect::<Vec<_>>(), encoded.body_len()),
            (vec![&"callboard-load".parse().unwrap()], 2)
        );
        head.headers.insert("connection", HeaderValue::from_static("close"));
        assert_eq!(encoded.take_message(&head.headers), None, "hyper has to close the connection");
        head.headers.remove("connection");
        let message = String::from_utf8(encoded.take_message(&head.headers).unwrap()).unwrap();
        assert_eq!(message, "HTTP/1.1 200 OK\r\ndate: Now\r\ncontent-length: 2\r\ncallboard-load: 1\r\n\r\nAb");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn an_encoded_response_means_what_a_decoded_one_does(
            line in select(LINES),
            headers in prop::collection::vec(select(HEADERS), 0..4)
                .prop_flat_map(|headers| Just([headers, vec!["Date: now", "Content-Length: 2"]].concat()).prop_shuffle()),
            end in select(&["\r\n\r\nab", "\n\r\nab", "\r\n\nab", "\r\n\r\na"][..]),
        ) {
            let bytes = Bytes::from([&[line], &headers[..]].concat().join("\r\n") + end);
            let Some(response) = EncodedResponse::parse(&bytes) else { return Ok(()) };
            let read = |bytes: Bytes| {
                let (head, body) = short_message::parse_response(&bytes).unwrap().into_parts();
                parts(head, body)
            };
            let (head, mut encoded) = response.into_parts();
            let message = encoded.take_message(&head.headers).unwrap();
            prop_assert!(message.windows(2).all(|pair| pair[1] != b'\n' || pair[0] == b'\r'), "every line ends with CR LF");
            prop_assert_eq!(read(message.into()), read(bytes.clone()));
            let (mut head, encoded) = EncodedResponse::parse(&bytes).unwrap().into_parts();
            let body = encoded.decode(&mut head);
            prop_assert_eq!(parts(head, body), read(bytes));
        }
    }
}
