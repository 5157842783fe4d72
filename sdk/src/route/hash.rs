//! The hash of a call for consistent hashing, from the sources that a resolver names: headers,
//! cookies, query parameters and the client's address.
//!
//! As in Envoy, so that both choose the same endpoint: the hash of each source is the XXH64 of its
//! text, and they are combined by rotating the previous value left by one bit and XORing it with
//! the next. A terminal source ends the list if it has a value.

use std::time::Duration;

use callboard_proto::api::query::Params;
use callboard_proto::config_entry::{CookieConfig, HashPolicy};
use http::header::COOKIE;
use http::{HeaderName, HeaderValue};

use super::call_view::CallView;
use super::change::header_name;
use super::error::RuleError;
use crate::balance::hash::xx64;

#[derive(Debug)]
enum HashSource {
    Header(HeaderName),
    Cookie(String, Option<CookieConfig>),
    Query(String),
    SourceAddress,
}

/// Computes the hash of a call.
// Each source comes with whether it is terminal.
#[derive(Debug, Default)]
pub struct Hashes(Vec<(HashSource, bool)>);

/// A cookie for the response, so that the client returns to the same endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCookie {
    name: String,
    value: u64,
    path: String,
    ttl: Option<Duration>,
}

impl NewCookie {
    /// Returns a cookie for all paths.
    pub(super) fn for_site(name: &str, value: u64, ttl: Duration) -> Self {
        Self {
            name: name.to_owned(),
            value,
            path: "/".to_owned(),
            ttl: Some(ttl),
        }
    }

    /// Returns the value of the `Set-Cookie` header (RFC 6265, section 4.1); none if the name is
    /// not valid in a header.
    #[must_use]
    pub fn header(&self) -> Option<HeaderValue> {
        let mut text = format!("{}={:016x}", self.name, self.value);
        if let Some(ttl) = self.ttl {
            text.push_str(&format!("; Max-Age={}", ttl.as_secs()));
        }
        text.push_str(&format!("; Path={}; HttpOnly", self.path));
        HeaderValue::from_bytes(text.as_bytes()).ok()
    }
}

impl Hashes {
    /// Compiles a list of hash policies.
    ///
    /// # Errors
    /// [`RuleError::Malformed`] for an unknown source.
    pub fn new(list: &[HashPolicy]) -> Result<Self, RuleError> {
        let mut sources = Vec::new();
        for policy in list {
            sources.push((HashSource::new(policy)?, policy.terminal));
        }
        Ok(Self(sources))
    }

    /// Returns whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the hash of a call, if it has any of the sources, and the cookie for its response.
    /// `random` is any random number, from which a new cookie is made.
    #[must_use]
    pub fn hash(&self, call: &CallView<'_>, random: u64) -> (Option<u64>, Option<NewCookie>) {
        let mut combined: Option<u64> = None;
        let mut new_cookie = None;
        for (source, is_terminal) in &self.0 {
            let mut hash = source.hash(call);

            // A missing cookie is created, at most one for a call. It is hashed as the text that
            // the client sends back, so that later calls reach the same endpoint.
            if hash.is_none()
                && new_cookie.is_none()
                && let Some(cookie) = source.new_cookie(random)
            {
                hash = Some(xx64(format!("{random:016x}").as_bytes()));
                new_cookie = Some(cookie);
            }

            let Some(hash) = hash else {
                continue;
            };
            combined = Some(combined.map_or(hash, |previous| previous.rotate_left(1) ^ hash));
            if *is_terminal {
                break;
            }
        }
        (combined, new_cookie)
    }
}

impl HashSource {
    fn new(policy: &HashPolicy) -> Result<Self, RuleError> {
        if policy.source_ip {
            return Ok(Self::SourceAddress);
        }

        let name = &policy.field_value;
        match policy.field.as_str() {
            "header" => Ok(Self::Header(header_name(name)?)),
            "cookie" => Ok(Self::Cookie(name.clone(), policy.cookie_config.clone())),
            "query_parameter" => Ok(Self::Query(name.clone())),
            other => Err(RuleError::malformed("field of a hash policy", other)),
        }
    }

    /// Returns a cookie with this value, if the source is a cookie with a configured lifetime.
    fn new_cookie(&self, value: u64) -> Option<NewCookie> {
        let Self::Cookie(name, Some(config)) = self else {
            return None;
        };
        let has_lifetime = config.session || config.ttl.0 > 0;
        has_lifetime.then(|| NewCookie {
            name: name.clone(),
            value,
            path: config.path_or_root().to_owned(),
            ttl: config.ttl.positive(),
        })
    }

    /// Returns the hash of this source's value; none if the call has no such value.
    fn hash(&self, call: &CallView<'_>) -> Option<u64> {
        match self {
            HashSource::Header(name) => call.headers.get(name).map(|value| xx64(value.as_bytes())),
            HashSource::Cookie(name, _) => {
                cookie_value(call.headers, name).map(|value| xx64(value.as_bytes()))
            }
            HashSource::Query(name) => {
                let params = Params::parse(call.uri.query()?).ok()?;
                params.get(name).map(|value| xx64(value.as_bytes()))
            }
            HashSource::SourceAddress => call
                .source
                .map(|source| xx64(source.to_string().as_bytes())),
        }
    }
}

pub(super) fn cookie_value<'a>(headers: &'a http::HeaderMap, name: &str) -> Option<&'a str> {
    // Another cookie in the same header may have bytes beyond ASCII.
    headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'))
        .filter_map(|pair| std::str::from_utf8(pair).ok()?.split_once('='))
        .find(|(cookie_name, _)| cookie_name.trim() == name)
        .map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::{Value, json};

    use super::*;
    use crate::route::SourceAddress;

    fn hash(list: Value, request: http::request::Builder) -> (Option<u64>, Option<NewCookie>) {
        let list: Vec<HashPolicy> = serde_json::from_value(list).unwrap();
        let mut request = request.body(()).unwrap();
        request
            .extensions_mut()
            .insert(SourceAddress("10.0.0.1".parse().unwrap()));
        Hashes::new(&list).unwrap().hash(&CallView::of(&request), 7)
    }

    #[test]
    fn each_source_is_hashed_as_text() {
        let request = || {
            Request::get("/?user=anna")
                .header("x-user", "anna")
                .header("cookie", "a=b; user=anna")
        };
        for list in [
            json!([{"Field": "header", "FieldValue": "X-User"}]),
            json!([{"Field": "cookie", "FieldValue": "user"}]),
            json!([{"Field": "query_parameter", "FieldValue": "user"}]),
        ] {
            assert_eq!(hash(list, request()).0, Some(xx64(b"anna")));
        }
        assert_eq!(
            hash(json!([{"SourceIP": true}]), request()).0,
            Some(xx64(b"10.0.0.1"))
        );
        assert_eq!(
            hash(
                json!([{"Field": "header", "FieldValue": "x-none"}]),
                request()
            )
            .0,
            None
        );
    }

    #[test]
    fn sources_are_combined_up_to_a_terminal_one() {
        let request = || Request::get("/").header("a", "1").header("b", "2");
        let list = |terminal: bool| {
            json!([{"Field": "header", "FieldValue": "a", "Terminal": terminal},
            {"Field": "header", "FieldValue": "b"}])
        };
        let one = xx64(b"1");
        let two = xx64(b"2");
        assert_eq!(
            hash(list(false), request()).0,
            Some(one.rotate_left(1) ^ two)
        );
        assert_eq!(hash(list(true), request()).0, Some(one));
        assert_eq!(
            hash(list(true), Request::get("/").header("b", "2")).0,
            Some(two),
            "only if the terminal source has a value"
        );
    }

    #[test]
    fn a_missing_cookie_is_created() {
        let list = json!([{"Field": "cookie", "FieldValue": "stay", "CookieConfig": {"TTL": "60s", "Path": "/"}}]);
        let (made, cookie) = hash(list.clone(), Request::get("/"));
        let header = cookie.unwrap().header().unwrap();
        assert_eq!(
            header,
            "stay=0000000000000007; Max-Age=60; Path=/; HttpOnly"
        );
        let again = Request::get("/").header("cookie", "stay=0000000000000007");
        assert_eq!(
            hash(list, again),
            (made, None),
            "the returned cookie leads to the same endpoint"
        );
    }
}
