//! Compresses responses with gzip (RFC 1952).
//!
//! A body that many readers share is compressed once: recent results are cached by their input.
//! Large bodies are compressed on a separate thread, so that other requests are not delayed.

use std::io::Write as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};

use crate::response::body::ResponseBody;
use crate::response::byte_cache::{ByteCache, byte_cache, store};
use crate::response::reply::Response;
use crate::response::unread::UnreadBodies;

/// The minimum body size for compression, in bytes: a smaller response fits into one packet anyway.
const BODY_MIN: usize = 1400;
/// From this size on, compression runs on a separate thread, in bytes.
const BODY_LARGE: usize = 256 * 1024;
/// The maximum number of cached bodies, and their total size in bytes.
const CACHED_MAX: usize = 64;
const CACHED_BYTES_MAX: usize = 16 << 20;

/// A cache of compressed bodies.
#[derive(Debug)]
pub(crate) struct GzipCache {
    /// The original and the compressed bytes, by the address and length of the original. Holding
    /// the original keeps its address from being reused.
    bodies: ByteCache<(usize, usize), (Bytes, Bytes)>,
}

impl Default for GzipCache {
    fn default() -> GzipCache {
        GzipCache {
            bodies: byte_cache(CACHED_MAX, CACHED_BYTES_MAX),
        }
    }
}

/// Whether a client accepts gzip (RFC 9110, section 12.5.3).
pub(crate) fn accepts(headers: &HeaderMap) -> bool {
    headers
        .get_all(http::header::ACCEPT_ENCODING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .any(|value| {
            value.split(',').any(|coding| {
                let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
                let refused = weight
                    .trim()
                    .strip_prefix("q=")
                    .is_some_and(|weight| weight.parse() == Ok(0.0_f32));
                name.trim().eq_ignore_ascii_case("gzip") && !refused
            })
        })
}

impl GzipCache {
    /// Compresses a response, if it is worth it.
    pub(crate) async fn compress_response(
        &self,
        mut response: Response,
        unread: &UnreadBodies,
    ) -> Response {
        let ResponseBody::Whole(body) = response.body() else {
            return response;
        };
        let headers = response.headers();
        if body.len() < BODY_MIN || headers.contains_key(CONTENT_ENCODING) {
            return response;
        }

        // The console's scripts do not change, so their compressed form is reused from the cache,
        // and is worth the slower, stronger compression.
        let is_script = headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"text/javascript"));
        let level = if is_script {
            Compression::default()
        } else {
            Compression::fast()
        };

        // Large bodies would otherwise pile up uncounted while they wait for a processor.
        let counted = UnreadBodies::is_large(body).then(|| unread.hold(body.clone()));
        if let Some(counted) = &counted {
            counted.pin();
        }

        let zipped = match self.compress_cached(body.clone(), level).await {
            Ok(zipped) => zipped,
            Err(error) => {
                // The uncompressed response is correct too.
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "could not compress a response; sending it uncompressed"
                );
                return response;
            }
        };

        let headers = response.headers_mut();
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        headers.remove(CONTENT_LENGTH);
        *response.body_mut() = ResponseBody::Whole(zipped);
        response
    }

    async fn compress_cached(&self, body: Bytes, level: Compression) -> std::io::Result<Bytes> {
        let key = (body.as_ptr().addr(), body.len());
        if let Some(((_, zipped), _)) = self.bodies.get(&key) {
            return Ok(zipped);
        }

        let zipped = if body.len() < BODY_LARGE {
            compress(&body, level)?
        } else {
            let body = body.clone();
            tokio::task::spawn_blocking(move || compress(&body, level))
                .await
                .map_err(std::io::Error::other)??
        };

        let size = body.len() + zipped.len();
        store(&self.bodies, key, (body, zipped.clone()), size);
        Ok(zipped)
    }

    /// Frees all bodies.
    pub(crate) fn clear(&self) {
        self.bodies.clear();
    }
}

fn compress(body: &Bytes, level: Compression) -> std::io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), level);
    encoder.write_all(body)?;
    encoder.finish().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::response::reply;

    #[test]
    fn the_accept_encoding_header_is_parsed() {
        let check = |value: &str, expect: bool| {
            let mut headers = HeaderMap::new();
            headers.insert(
                http::header::ACCEPT_ENCODING,
                HeaderValue::from_str(value).unwrap(),
            );
            assert_eq!(accepts(&headers), expect, "{value}");
        };
        check("gzip", true);
        check("deflate, GZIP;q=0.5", true);
        check("gzip;q=0, identity", false);
        check("gzip; q=0.0", false);
        check("identity", false);
        check("xgzip", false);
        assert!(!accepts(&HeaderMap::new()));
    }

    #[tokio::test]
    async fn a_shared_body_is_compressed_once() {
        let zipped = GzipCache::default();
        let unread = UnreadBodies::default();
        let body = Bytes::from("abc".repeat(1000));
        let mut seen = Vec::new();
        for _ in 0..2 {
            let response = zipped
                .compress_response(reply::json_bytes(body.clone()), &unread)
                .await;
            assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
            let ResponseBody::Whole(small) = response.into_body() else {
                panic!("a whole body stays whole")
            };
            let mut text = String::new();
            flate2::read::GzDecoder::new(&small[..])
                .read_to_string(&mut text)
                .unwrap();
            assert_eq!(text.as_bytes(), &body[..]);
            seen.push(small.as_ptr());
        }
        assert_eq!(seen[0], seen[1]);
        let tiny = zipped
            .compress_response(reply::json_bytes(Bytes::from_static(b"[]")), &unread)
            .await;
        assert!(!tiny.headers().contains_key(CONTENT_ENCODING));
        for number in 0..1000 {
            let response = zipped
                .compress_response(
                    reply::json_bytes(Bytes::from(format!("{number}").repeat(2000))),
                    &unread,
                )
                .await;
            assert!(response.headers().contains_key(CONTENT_ENCODING));
        }
        assert!(zipped.bodies.len() <= CACHED_MAX);
    }
}
