//! HTTP/1.1 messages that are written and read in one piece, without hyper.
//!
//! Most calls between services are short: a head, and perhaps a small body of a stated length. For them hyper's tasks and
//! channels cost more than the message. Only the plainest form counts as short; hyper decides about every other byte sequence,
//! valid or not. Pure.

use std::mem::MaybeUninit;

use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use hyper::ext::ReasonPhrase;

use super::relay::Relay;

/// The longest short message, in bytes.
pub const SHORT_MAX: usize = 16 * 1024;
/// The most headers of a short message.
pub(super) const HEADERS_MAX: usize = 64;

/// What the headers of a short message say about its body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Framing {
    length: Option<usize>,
    pub(super) has_date: bool,
}

impl Framing {
    /// Notes a header; none if a short message cannot have it.
    pub(super) fn note(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let is = |other: &[u8]| is_name(name, other);
        let is_short = if is(b"content-length") {
            self.length.replace(length(value)?).is_none()
        } else if is(b"connection") {
            value == b"keep-alive" || value.eq_ignore_ascii_case(b"keep-alive")
        } else {
            self.has_date |= is(b"date");
            !(is(b"transfer-encoding") || is(b"te") || is(b"upgrade") || is(b"expect"))
        };
        is_short.then_some(())
    }

    /// Whether a response with this status has exactly so many bytes of body.
    pub(super) fn fits(self, status: StatusCode, body: usize) -> bool {
        match status.as_u16() {
            ..200 => false,
            204 | 304 => self.length.is_none() && body == 0,
            _ => self.length == Some(body),
        }
    }
}

/// Compares a valid header name with one of lower-case letters and hyphens.
#[inline(always)]
pub(super) fn is_name(name: &[u8], lower: &[u8]) -> bool {
    name.len() == lower.len() && name.iter().zip(lower).all(|(given, lower)| given | 0x20 == *lower)
}

fn length(digits: &[u8]) -> Option<usize> {
    let is_number = (1..=5).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit);
    is_number.then(|| digits.iter().fold(0, |length, digit| length * 10 + usize::from(digit - b'0')))
}

/// The response to these methods is framed by other rules.
fn is_special(method: &Method) -> bool {
    matches!(*method, Method::HEAD | Method::CONNECT)
}

fn parse_headers(message: &Bytes, parsed: &[httparse::Header<'_>]) -> Option<(HeaderMap, Framing)> {
    // A proxy adds a few.
    let (mut headers, mut framing) = (HeaderMap::with_capacity(parsed.len() + 1), Framing::default());
    for header in parsed {
        let name = HeaderName::from_bytes(header.name.as_bytes()).ok()?;
        let value = HeaderValue::from_maybe_shared(message.slice_ref(header.value)).ok()?;
        framing.note(name.as_str().as_bytes(), header.value)?;
        // `keep-alive` is what HTTP/1.1 does anyway.
        if name != header::CONNECTION {
            headers.append(name, value);
        }
    }
    Some((headers, framing))
}

/// Begins a message with the parts of its first line and its headers.
pub(super) fn encode_head(line: &[&[u8]], headers: &HeaderMap, body: usize) -> Option<(Vec<u8>, Framing)> {
    let (mut message, mut framing) = (Vec::with_capacity(512 + body), Framing::default());
    line.iter().for_each(|part| message.extend_from_slice(part));
    for (name, value) in headers {
        framing.note(name.as_str().as_bytes(), value.as_bytes())?;
        push_header(&mut message, name, value.as_bytes());
    }
    Some((message, framing))
}

fn push_header(message: &mut Vec<u8>, name: &HeaderName, value: &[u8]) {
    message.extend_from_slice(name.as_str().as_bytes());
    push_two(message, *b": ");
    message.extend_from_slice(value);
    push_two(message, *b"\r\n");
}

/// Costs less than the call that copies a slice.
#[inline(always)]
fn push_two(message: &mut Vec<u8>, [first, second]: [u8; 2]) {
    message.push(first);
    message.push(second);
}

fn with_body(mut message: Vec<u8>, body: &[u8]) -> Vec<u8> {
    push_two(&mut message, *b"\r\n");
    message.extend_from_slice(body);
    message
}

/// Parses bytes that are exactly one short request.
#[must_use]
pub fn parse_request(message: &Bytes) -> Option<Request<Bytes>> {
    let (mut parsed, mut headers) = (httparse::Request::new(&mut []), [MaybeUninit::uninit(); HEADERS_MAX]);
    let httparse::Status::Complete(head) = parsed.parse_with_uninit_headers(message, &mut headers).ok()? else {
        return None;
    };
    let method = Method::from_bytes(parsed.method?.as_bytes()).ok()?;
    let (headers, framing) = parse_headers(message, parsed.headers)?;
    if parsed.version != Some(1) || is_special(&method) || framing.length.unwrap_or(0) != message.len() - head {
        return None;
    }
    let mut request = Request::new(message.slice(head..));
    *request.uri_mut() = Uri::from_maybe_shared(message.slice_ref(parsed.path?.as_bytes())).ok()?;
    (*request.method_mut(), *request.headers_mut()) = (method, headers);
    Some(request)
}

/// Encodes the head of a request with a body, if that is a short message.
pub(super) fn encode_request<B>(request: &Request<B>, body: &[u8], relay: &Relay<'_>) -> Option<Vec<u8>> {
    let (method, uri) = (request.method(), request.uri());
    let target = uri.path_and_query()?.as_str().as_bytes();
    let is_plain = request.version() == Version::HTTP_11 && uri.authority().is_none() && target.starts_with(b"/");
    if !is_plain || is_special(method) || body.len() > SHORT_MAX {
        return None;
    }
    let line = [method.as_str().as_bytes(), b" ", target, b" HTTP/1.1\r\n"];
    let (mut message, framing) = encode_head(&line, request.headers(), body.len())?;
    if let Some((name, value)) = relay.missing(request.headers()) {
        push_header(&mut message, name, value);
    }
    match framing.length {
        None if !body.is_empty() => message.extend(format!("content-length: {}\r\n", body.len()).bytes()),
        Some(length) if length != body.len() => return None,
        _ => {}
    }
    Some(with_body(message, body)).filter(|message| message.len() <= SHORT_MAX)
}

/// Parses bytes that are exactly one short response to a short request.
pub(super) fn parse_response(message: &Bytes) -> Option<Response<Bytes>> {
    let (mut parsed, mut headers) = (httparse::Response::new(&mut []), [MaybeUninit::uninit(); HEADERS_MAX]);
    let head = httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, message, &mut headers);
    let httparse::Status::Complete(head) = head.ok()? else { return None };
    let status = StatusCode::from_u16(parsed.code?).ok()?;
    let (headers, framing) = parse_headers(message, parsed.headers)?;
    if parsed.version != Some(1) || !framing.fits(status, message.len() - head) {
        return None;
    }
    let mut response = Response::new(message.slice(head..));
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    if parsed.reason != status.canonical_reason() {
        response.extensions_mut().insert(ReasonPhrase::try_from(parsed.reason?.as_bytes()).ok()?);
    }
    Some(response)
}

/// Encodes the head of a response to a short request with a body, if that is a short message. It needs a date, which
/// hyper would add.
pub(super) fn encode_response(head: &Parts, body: &[u8]) -> Option<Vec<u8>> {
    let status = head.status;
    let own_reason = head.extensions.get::<ReasonPhrase>().map(ReasonPhrase::as_bytes);
    let reason = own_reason.or_else(|| status.canonical_reason().map(str::as_bytes))?;
    let line = [b"HTTP/1.1 ", status.as_str().as_bytes(), b" ", reason, b"\r\n"];
    let (message, framing) = encode_head(&line, &head.headers, body.len())?;
    (framing.has_date && framing.fits(status, body.len())).then(|| with_body(message, body))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt as _, Full};
    use hyper::body::Incoming;
    use hyper_util::rt::TokioIo;
    use proptest::prelude::*;
    use proptest::sample::select;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    const REQUEST_LINES: &[&str] =
        &["GET / HTTP/1.1", "POST /a?b#c HTTP/1.1", "get http://a/ HTTP/1.1", "\r\nPUT * HTTP/1.1", "GET / HTTP/1.0"];
    const STATUS_LINES: &[&str] =
        &["HTTP/1.1 200 OK", "HTTP/1.1 404", "HTTP/1.1 204 None", "HTTP/1.1 103 Hints", "HTTP/1.0 200 OK"];
    const HEADERS: &[&str] = &[
        "Host: a",
        "X-A:\t1 ",
        "x-a: é",
        "x-empty:",
        " folded",
        "x-b : 1",
        "Content-Length: 2",
        "content-length: 02",
        "content-length: 0",
        "content-length: +2",
        "content-length: 2, 2",
        "transfer-encoding: chunked",
        "Connection: Keep-Alive",
        "connection: close",
    ];

    fn message(lines: &'static [&str]) -> impl Strategy<Value = Bytes> {
        let headers = prop::collection::vec(select(HEADERS), 0..3);
        (select(lines), headers, select(&["\r\n", "\n"][..]), select(&["", "ab"][..]))
            .prop_map(|(line, headers, end, body)| [&[line], &headers[..], &["", body]].concat().join(end).into())
    }

    fn run<F: Future>(work: F) -> F::Output {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
    }

    /// The first request that hyper's server reads from the bytes.
    async fn request_by_hyper(message: &[u8]) -> Request<Bytes> {
        let ((mut ours, theirs), (send, mut seen)) = (duplex(SHORT_MAX), tokio::sync::mpsc::unbounded_channel());
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let send = send.clone();
            async move {
                let (head, body) = request.into_parts();
                send.send(Request::from_parts(head, body.collect().await.unwrap().to_bytes())).unwrap();
                Ok::<_, Infallible>(Response::new(Full::<Bytes>::default()))
            }
        });
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(theirs), service));
        ours.write_all(message).await.unwrap();
        seen.recv().await.expect("hyper accepts the request")
    }

    /// The response that hyper's client reads from the bytes.
    async fn response_by_hyper(message: Bytes) -> Response<Bytes> {
        let (mut ours, theirs) = duplex(SHORT_MAX);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(theirs)).await.unwrap();
        tokio::spawn(connection);
        tokio::spawn(async move {
            ours.read_u8().await.unwrap();
            ours.write_all(&message).await.unwrap();
        });
        let (head, body) = sender.send_request(Request::new(String::new())).await.unwrap().into_parts();
        Response::from_parts(head, body.collect().await.unwrap().to_bytes())
    }

    #[test]
    fn plain_messages_are_short() {
        let request = Bytes::from("PUT /a HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\nab");
        let parsed = parse_request(&request).unwrap();
        assert_eq!(encode_request(&parsed, parsed.body(), &Relay::NONE).unwrap(), request);
        assert!((0..request.len()).all(|end| parse_request(&request.slice(..end)).is_none()));
        assert_eq!(encode_request(&parsed, b"abc", &Relay::NONE), None, "the length is another one");
        let response = Bytes::from("HTTP/1.1 200 Fine\r\ndate: now\r\ncontent-length: 2\r\n\r\nab");
        let (head, body) = parse_response(&response).unwrap().into_parts();
        assert_eq!(encode_response(&head, &body).unwrap(), response);
        assert!((0..response.len()).all(|end| parse_response(&response.slice(..end)).is_none()));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn hyper_reads_a_short_request_alike(message in message(REQUEST_LINES)) {
            let Some(ours) = parse_request(&message) else { return Ok(()) };
            let encoded = encode_request(&ours, ours.body(), &Relay::NONE);
            for message in [Some(message.to_vec()), encoded].into_iter().flatten() {
                let mut theirs = run(request_by_hyper(&message));
                theirs.headers_mut().remove(header::CONNECTION);
                prop_assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
            }
        }

        #[test]
        fn hyper_reads_a_short_response_alike(message in message(STATUS_LINES)) {
            let Some(ours) = parse_response(&message) else { return Ok(()) };
            let mut theirs = run(response_by_hyper(message));
            theirs.headers_mut().remove(header::CONNECTION);
            let parts = |response: Response<Bytes>| {
                let (head, body) = response.into_parts();
                (head.version, head.status, head.extensions.get::<ReasonPhrase>().cloned(), head.headers, body)
            };
            prop_assert_eq!(parts(ours), parts(theirs));
        }
    }
}
