//! Decides which responses the edge compresses, and gives them the headers that caches need.
//!
//! `listeners` keeps the [`Negotiation`] of a request until its response. `forward::gzip_body`
//! compresses the bytes.

use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE,
    ETAG, IF_NONE_MATCH, RANGE, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body as _;

use crate::forward::response_body::ResponseBody;

/// A shorter body fits into one packet as it is.
const BODY_BYTES_MIN: u64 = 1_024;

/// The headers that describe the bytes of a body, which must then stay as they are.
const BOUND_TO_BYTES: [&str; 5] = [
    "content-encoding",
    "content-digest",
    "repr-digest",
    "digest",
    "content-md5",
];

/// What a request says about the compression of its response.
pub(crate) struct Negotiation {
    allows_gzip: bool,
    /// The entity tags of the responses that the client has stored.
    stored_tags: Vec<HeaderValue>,
}

impl Negotiation {
    /// Reads a request. The result is in a box, so that it takes little room in each request's future.
    #[inline(never)]
    pub(crate) fn of<B>(request: &Request<B>) -> Box<Negotiation> {
        let headers = request.headers();
        // HTTP/1.0 has no chunks. Without its length, a body that breaks off would look whole.
        let allows_gzip = prefers_gzip(headers)
            && request.version() > Version::HTTP_10
            && request.method() != Method::HEAD
            && !headers.contains_key(RANGE)
            && !forbids_transform(headers);

        Box::new(Negotiation {
            allows_gzip,
            stored_tags: headers.get_all(IF_NONE_MATCH).iter().cloned().collect(),
        })
    }

    /// Compresses a response, if it is worthwhile and both the client and the service allow it.
    #[inline(never)]
    pub(crate) fn apply(&self, response: &mut Response<ResponseBody>) {
        if !depends_on_encoding(response) {
            return;
        }
        // Also without compression. Otherwise a cache would give this response to every client.
        add_vary(response.headers_mut());

        match response.status() {
            StatusCode::NOT_MODIFIED => self.confirm_stored_tag(response.headers_mut()),
            StatusCode::PARTIAL_CONTENT => {}
            _ if self.allows_gzip && !response.body().is_end_stream() => {
                describe_gzip(response.headers_mut());
                response.body_mut().compress();
            }
            _ => {}
        }
    }

    /// Gives a response with status 304 the weak tag, if the client has stored it with a compressed
    /// body. A cache finds its entry by that tag (RFC 9111 section 4.3.4).
    fn confirm_stored_tag(&self, headers: &mut HeaderMap) {
        let Some(weak) = weakened_tag(headers) else {
            return;
        };

        let lists = self.stored_tags.iter().map(HeaderValue::as_bytes);
        let mut candidates = lists.flat_map(|list| list.windows(weak.len()));
        if candidates.any(|candidate| candidate == weak.as_bytes()) {
            headers.insert(ETAG, weak);
        }
    }
}

/// Returns whether some request for this resource would get a compressed response.
fn depends_on_encoding(response: &Response<ResponseBody>) -> bool {
    let headers = response.headers();
    if forbids_transform(headers) || BOUND_TO_BYTES.iter().any(|it| headers.contains_key(*it)) {
        return false;
    }

    let has_text = text_of(headers, &CONTENT_TYPE).map(is_text);
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS | StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT => {
            false
        }
        // It seldom names a type, and its `Vary` replaces that of the stored response.
        StatusCode::NOT_MODIFIED => has_text != Some(false),
        // Its length is that of a part.
        StatusCode::PARTIAL_CONTENT => has_text == Some(true),
        _ => has_text == Some(true) && !is_short(response),
    }
}

fn is_short(response: &Response<ResponseBody>) -> bool {
    // The header comes first, because the response to `HEAD` has no body.
    let stated = text_of(response.headers(), &CONTENT_LENGTH).and_then(|it| it.parse().ok());
    let length = stated.or_else(|| response.body().size_hint().exact());
    length.is_some_and(|length| length < BODY_BYTES_MIN)
}

/// Returns whether a `Content-Type` is that of a document in text.
fn is_text(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();

    match media_type.split_once('/') {
        None | Some(("text", "event-stream")) => false,
        // These frame and compress their own messages, also as `grpc+json`.
        Some((_, subtype)) if subtype.starts_with("grpc") || subtype.starts_with("connect+") => {
            false
        }
        Some(
            ("text", _)
            | (
                "application",
                "json" | "x-ndjson" | "javascript" | "x-javascript" | "xml" | "yaml" | "wasm",
            ),
        ) => true,
        Some((_, subtype)) => matches!(subtype.rsplit_once('+'), Some((_, "json" | "xml"))),
    }
}

/// Returns whether `Accept-Encoding` allows gzip, and does not rank the plain body above it (RFC
/// 9110 section 12.5.3).
fn prefers_gzip(headers: &HeaderMap) -> bool {
    let weight_of = |wanted: &str| {
        elements(headers, &ACCEPT_ENCODING).find_map(|element| {
            let (coding, parameter) = element.split_once(';').unwrap_or((element, "q=1"));
            let is_wanted = coding.trim().eq_ignore_ascii_case(wanted);
            // A coding with an invalid weight counts as refused: the plain body is always safe.
            is_wanted.then(|| weight(parameter).unwrap_or(0.0))
        })
    };

    let others = weight_of("*").unwrap_or(0.0);
    let gzip = weight_of("gzip").or_else(|| weight_of("x-gzip"));
    let gzip = gzip.unwrap_or(others);
    gzip > 0.0 && gzip >= weight_of("identity").unwrap_or(others)
}

/// Parses a parameter such as `q=0.5`.
fn weight(parameter: &str) -> Option<f32> {
    let number = parameter
        .trim()
        .strip_prefix(['q', 'Q'])?
        .strip_prefix('=')?;
    number.parse().ok().filter(|it| (0.0..=1.0).contains(it))
}

fn forbids_transform(headers: &HeaderMap) -> bool {
    elements(headers, &CACHE_CONTROL).any(|it| it.eq_ignore_ascii_case("no-transform"))
}

fn add_vary(headers: &mut HeaderMap) {
    let is_covered =
        elements(headers, &VARY).any(|it| it == "*" || it.eq_ignore_ascii_case("accept-encoding"));
    if !is_covered {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Changes the headers of a plain body into those of the compressed one.
fn describe_gzip(headers: &mut HeaderMap) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(CONTENT_LENGTH);
    // The service's ranges are those of the plain body.
    headers.remove(ACCEPT_RANGES);

    // A strong tag promises the same bytes, but these depend on when the service pauses. A weak one
    // still matches in `If-None-Match`, and never in `If-Range`.
    if let Some(weak) = weakened_tag(headers) {
        headers.insert(ETAG, weak);
    }
}

/// Returns the weak form of a response's `ETag`; none unless it has a strong one.
fn weakened_tag(headers: &HeaderMap) -> Option<HeaderValue> {
    let tag = headers.get(ETAG)?.as_bytes();
    if tag.starts_with(b"W/") {
        return None;
    }
    HeaderValue::from_bytes(&[b"W/", tag].concat()).ok()
}

fn text_of<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Returns the elements of a header that is a list, from all its lines.
fn elements<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .filter_map(|element| str::from_utf8(element.trim_ascii()).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weights_of_accept_encoding_decide() {
        for (accepted, expected) in [
            ("gzip, deflate, br, zstd", true),
            ("br;q=1.0, GZIP ; Q=0.001", true),
            ("x-gzip", true),
            ("*", true),
            ("gzip, *;q=0", true),
            ("identity;q=0.5, gzip;q=0.5", true),
            ("", false),
            ("br, gzipped", false),
            ("gzip;q=0", false),
            ("*, gzip;q=0.000", false),
            ("*;q=0", false),
            ("gzip;q=0.5, identity", false),
            ("gzip;q=0.5, *", false),
            ("gzip;q=2", false),
            ("gzip;q=NaN", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, accepted.parse().unwrap())]);
            assert_eq!(prefers_gzip(&headers), expected, "{accepted}");
        }
    }

    #[test]
    fn only_documents_in_text_are_compressed() {
        for (content_type, expected) in [
            ("Text/HTML; charset=utf-8", true),
            ("application/json", true),
            ("application/problem+json", true),
            ("image/svg+xml", true),
            ("text/event-stream ; charset=utf-8", false),
            ("application/grpc+json", false),
            ("application/grpc-web-text", false),
            ("application/connect+json", false),
            ("image/png", false),
            ("text", false),
        ] {
            assert_eq!(is_text(content_type), expected, "{content_type}");
        }
    }
}
