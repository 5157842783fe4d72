//! Query strings: parses them as Consul does, and writes them for a server.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::duration::GoDuration;
use crate::index::Index;
use crate::text::clip;

/// The characters that need no escape in a path segment or a query value.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Escapes a text for use as one path segment or one query value.
#[must_use]
pub fn escape(text: &str) -> impl std::fmt::Display + '_ {
    utf8_percent_encode(text, PLAIN)
}

/// The parameter of `GET /v1/health/service/:name` that requests the slot of each instance, and
/// why its checks fail. An extension of Callboard: other servers respond without these.
pub const SLOTS_PARAM: &str = "slots";

/// The parameter of `GET /v1/config/:kind` that requests the entries as callers follow them, with
/// the shares of releases. An extension of Callboard: other servers respond with the stored entries.
pub const RELEASES_PARAM: &str = "with-releases";

/// The value of `near` for the node of the agent that is asked.
pub const NEAR_AGENT: &str = "_agent";
/// The value of `near`, for prepared queries, for the node with the caller's address.
pub const NEAR_IP: &str = "_ip";

/// The maximum number of parameters in a query string.
pub const PARAMS_MAX: usize = 256;

/// The parameters of a request, in order.
#[derive(Debug, Clone, Default)]
pub struct Params<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Params<'a> {
    /// Splits a raw query string (without the question mark).
    ///
    /// # Errors
    /// When there are more than [`PARAMS_MAX`] parameters or a value is not UTF-8 after decoding.
    pub fn parse(query: &'a str) -> Result<Params<'a>, QueryError> {
        let mut params = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            if params.len() == PARAMS_MAX {
                return Err(QueryError::TooMany);
            }
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            params.push((decode(name)?, decode(value)?));
        }
        Ok(Params(params))
    }

    /// The first value of a parameter.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_ref())
    }

    /// The first value of a parameter, if it is not empty.
    #[must_use]
    pub fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Returns whether the parameter is present with any value, which sets Consul's flags.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Removes every occurrence of a parameter.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(key, _)| key != name);
    }

    /// The names of all parameters.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_ref())
    }

    /// All values of a repeatable parameter.
    pub fn all<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s str> + 's {
        self.0
            .iter()
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.as_ref())
    }
}

fn decode(text: &str) -> Result<Cow<'_, str>, QueryError> {
    if !text.contains(['+', '%']) {
        return Ok(Cow::Borrowed(text));
    }
    let spaced = text.replace('+', " ");
    // The position of the invalid byte is of no use to the client.
    let decoded = percent_decode_str(&spaced)
        .decode_utf8()
        .map_err(|_not_utf8| QueryError::NotUtf8)?;
    Ok(Cow::Owned(decoded.into_owned()))
}

/// The consistency of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// The leader responds while its lease is valid.
    #[default]
    Leader,
    /// The leader responds after a quorum has confirmed it.
    Consistent,
    /// Any server responds, even without a leader.
    Stale,
}

impl Consistency {
    /// The name in the header of responses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Consistency::Leader => "leader",
            Consistency::Consistent => "consistent",
            Consistency::Stale => "stale",
        }
    }

    /// Parses the name in the header of responses.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Consistency> {
        [
            Consistency::Leader,
            Consistency::Consistent,
            Consistency::Stale,
        ]
        .into_iter()
        .find(|consistency| consistency.as_str() == word)
    }
}

/// The options that every read accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// Wait until the response's index is past this one.
    pub index: Option<Index>,
    /// The maximum time to wait.
    pub wait: Option<Duration>,
    /// The required consistency.
    pub consistency: Consistency,
    /// The maximum age of a stale response.
    pub max_stale: Option<Duration>,
    /// A filter expression for the rows.
    pub filter: Option<String>,
    /// Sort by distance from this node.
    pub near: Option<String>,
    /// Only rows of nodes with all of these pairs.
    pub node_meta: Vec<(String, String)>,
    /// The datacenter to query.
    pub datacenter: Option<String>,
    /// Only rows imported from this peer cluster.
    pub peer: Option<String>,
    /// Whether the response may come from the agent's cache.
    pub cached: bool,
    /// Whether to indent the JSON.
    pub pretty: bool,
}

/// Why a query string is invalid, in the wording that clients match on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// More than [`PARAMS_MAX`] parameters.
    #[error("Invalid query string: more than {PARAMS_MAX} parameters")]
    TooMany,
    /// A value is not UTF-8.
    #[error("Invalid query string: a parameter is not UTF-8 after decoding")]
    NotUtf8,
    /// `index` is not an unsigned number.
    #[error("Invalid index")]
    Index,
    /// `wait` is not a duration.
    #[error("Invalid wait time")]
    Wait,
    /// `max_stale` is not a duration.
    #[error("Invalid max_stale value {0:?}")]
    MaxStale(String),
    /// Two parameters exclude each other.
    #[error("Cannot specify ?{0} with ?consistent, conflicting semantics.")]
    Conflict(&'static str),
    /// A directive of the header `Cache-Control` is invalid.
    #[error("Invalid Cache-Control header.")]
    CacheControl,
    /// `passing` is neither empty nor a boolean.
    #[error("Invalid value for ?passing")]
    Passing,
}

impl ReadOptions {
    /// Parses the query parameters that the read endpoints of Consul's API have in common: those
    /// for blocking queries, the consistency mode, filters and the datacenter.
    ///
    /// A parameter with an empty value counts as absent, except for `node-meta` and for flags such
    /// as `cached`.
    ///
    /// # Errors
    /// A [`QueryError`] whose text is the body of the 400 response.
    pub fn from_params(params: &Params<'_>) -> Result<ReadOptions, QueryError> {
        // Clients compare error texts with Consul's, so the errors of the parsers are replaced.
        let mut max_stale = None;
        if let Some(text) = params.filled("max_stale") {
            let parsed = GoDuration::parse(text)
                .map_err(|_not_a_duration| QueryError::MaxStale(clip(text)))?;
            max_stale = Some(parsed.to_std());
        }
        let consistency = consistency(params)?;

        let index = match params.filled("index") {
            // Spring Cloud Consul sends -1 in its first request.
            None | Some("-1") => None,
            Some(text) => Some(
                text.parse::<Index>()
                    .map_err(|_not_a_number| QueryError::Index)?,
            ),
        };
        // A wait of zero or less becomes `None`, so the default wait applies.
        let wait = match params.filled("wait") {
            None => None,
            Some(text) => GoDuration::parse(text)
                .map_err(|_not_a_duration| QueryError::Wait)?
                .positive(),
        };

        Ok(ReadOptions {
            // As in Consul, a query with `index=0` does not block.
            index: index.filter(|index| *index > Index::ZERO),
            wait,
            consistency,
            max_stale,
            filter: params.filled("filter").map(str::to_owned),
            near: params.filled("near").map(str::to_owned),
            node_meta: params
                .all("node-meta")
                .map(|pair| pair.split_once(':').unwrap_or((pair, "")))
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            datacenter: params.filled("dc").map(str::to_lowercase),
            peer: params.filled("peer").map(str::to_owned),
            cached: params.has("cached"),
            pretty: params.has("pretty"),
        })
    }

    /// Appends these options to the query string of a client's request to a control node. This is
    /// the inverse of [`Self::from_params`], except that `pretty` is not sent.
    ///
    /// Every parameter is preceded by `&`, even the first. The results of `write!` are ignored,
    /// because writing to a `String` cannot fail.
    pub fn write_to(&self, query: &mut String) {
        // Only a blocking query waits, and only a query with an index blocks.
        if let Some(index) = self.index {
            _ = write!(query, "&index={index}");
            if let Some(wait) = self.wait {
                _ = write!(query, "&wait={}ms", wait.as_millis());
            }
        }

        match self.consistency {
            // Consul's default mode needs no parameter. The other two are flags without a value.
            Consistency::Leader => {}
            Consistency::Consistent => query.push_str("&consistent="),
            Consistency::Stale => query.push_str("&stale="),
        }
        if let Some(max_stale) = self.max_stale {
            _ = write!(query, "&max_stale={}", GoDuration::from(max_stale));
        }

        if let Some(filter) = &self.filter {
            _ = write!(query, "&filter={}", escape(filter));
        }
        if let Some(near) = &self.near {
            _ = write!(query, "&near={}", escape(near));
        }
        for (key, value) in &self.node_meta {
            _ = write!(query, "&node-meta={}:{}", escape(key), escape(value));
        }

        if let Some(datacenter) = &self.datacenter {
            _ = write!(query, "&dc={}", escape(datacenter));
        }
        if let Some(peer) = &self.peer {
            _ = write!(query, "&peer={}", escape(peer));
        }
        if self.cached {
            query.push_str("&cached=");
        }
    }
}

/// Determines the consistency that the parameters request. `max_stale` implies `stale`.
fn consistency(params: &Params<'_>) -> Result<Consistency, QueryError> {
    let is_consistent = params.has("consistent");
    let is_stale = params.has("stale") || params.filled("max_stale").is_some();
    if is_consistent && is_stale {
        return Err(QueryError::Conflict("stale"));
    }
    if is_consistent && params.has("cached") {
        return Err(QueryError::Conflict("cached"));
    }

    Ok(if is_stale {
        Consistency::Stale
    } else if is_consistent {
        Consistency::Consistent
    } else {
        Consistency::Leader
    })
}

/// Validates the `Cache-Control` header of a cached read: `max-age` and `stale-if-error` take
/// seconds, `must-revalidate` takes no value. Other directives are ignored, as everywhere in HTTP
/// (RFC 9111, 5.2).
///
/// # Errors
/// [`QueryError::CacheControl`].
pub fn check_cache_control(header: &str) -> Result<(), QueryError> {
    for directive in header.split(',').map(str::trim) {
        let (name, value) = match directive.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (directive, None),
        };

        let is_valid = match name.trim().to_ascii_lowercase().as_str() {
            "max-age" | "stale-if-error" => {
                value.is_some_and(|seconds| seconds.trim().parse::<u32>().is_ok())
            }
            "must-revalidate" => value.is_none(),
            _ => true,
        };
        if !is_valid {
            return Err(QueryError::CacheControl);
        }
    }
    Ok(())
}

/// Parses the flag `passing`: false when absent, true when empty, otherwise a boolean in Go's
/// spelling.
///
/// # Errors
/// [`QueryError::Passing`] for anything else.
pub fn passing(params: &Params<'_>) -> Result<bool, QueryError> {
    match params.get("passing") {
        None => Ok(false),
        Some("") => Ok(true),
        Some(text) => parse_bool(text).ok_or(QueryError::Passing),
    }
}

/// Parses a boolean in Go's spelling.
#[must_use]
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Some(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(query: &str) -> Result<ReadOptions, QueryError> {
        ReadOptions::from_params(&Params::parse(query)?)
    }

    #[test]
    fn a_flag_is_set_by_its_presence() {
        assert_eq!(read("stale=false").unwrap().consistency, Consistency::Stale);
        assert_eq!(
            read("consistent").unwrap().consistency,
            Consistency::Consistent
        );
        assert!(read("pretty=").unwrap().pretty);
    }

    #[test]
    fn invalid_cache_directives_are_refused() {
        for fine in [
            "",
            "max-age=0",
            "Max-Age=3, must-revalidate , stale-if-error=9",
            "no-cache",
            "private=\"a\"",
        ] {
            assert_eq!(check_cache_control(fine), Ok(()), "{fine}");
        }
        for wrong in [
            "max-age",
            "max-age=",
            "max-age=-1",
            "no-cache, stale-if-error=x",
            "must-revalidate=1",
        ] {
            assert_eq!(
                check_cache_control(wrong),
                Err(QueryError::CacheControl),
                "{wrong}"
            );
        }
    }

    #[test]
    fn an_error_names_the_invalid_value() {
        let check =
            |query: &str, text: &str| assert_eq!(read(query).unwrap_err().to_string(), text);
        check("index=abc", "Invalid index");
        check("index=1.5", "Invalid index");
        check("index=-2", "Invalid index");
        check("wait=10", "Invalid wait time");
        check("max_stale=x", "Invalid max_stale value \"x\"");
        check(
            "stale&consistent",
            "Cannot specify ?stale with ?consistent, conflicting semantics.",
        );
        check(
            "cached&consistent",
            "Cannot specify ?cached with ?consistent, conflicting semantics.",
        );
    }

    #[test]
    fn what_clients_send_is_read() {
        let options = read(
            "index=42&wait=120000ms&stale=&node-meta=os:linux&filter=Node+%3D%3D%20%22a%22&dc=DC1",
        )
        .unwrap();
        assert_eq!(options.index, Some(Index(42)));
        assert_eq!(options.wait, Some(Duration::from_secs(120)));
        assert_eq!(options.filter.as_deref(), Some("Node == \"a\""));
        assert_eq!(options.node_meta, [("os".to_owned(), "linux".to_owned())]);
        assert_eq!(options.datacenter.as_deref(), Some("dc1"));
        assert_eq!(read("index=-1").unwrap().index, None);
        assert_eq!(read("index=0").unwrap().index, None);
        assert_eq!(read("wait=-1s").unwrap().wait, None);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(index in 1u64.., millis in 1u64..1_000_000, filter in "[ -~é&=+%]{1,20}", stale: bool) {
            let options = ReadOptions {
                index: Some(Index(index)),
                wait: Some(Duration::from_millis(millis)),
                consistency: if stale { Consistency::Stale } else { Consistency::Leader },
                filter: Some(filter),
                ..ReadOptions::default()
            };
            let mut query = String::new();
            options.write_to(&mut query);
            prop_assert_eq!(read(&query), Ok(options));
        }

        #[test]
        fn no_query_panics(query in ".{0,80}") {
            let _ = read(&query);
        }
    }
}
