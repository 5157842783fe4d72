//! The changes that a rule makes to a request or response: headers, and the beginning of the path.

use callboard_proto::config_entry::{HeaderModifiers, HttpMatch};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

use super::error::RuleError;

/// Removes, sets and adds headers, in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderChanges {
    remove: Vec<HeaderName>,
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderChanges {
    /// Compiles the changes of a config entry.
    ///
    /// # Errors
    /// [`RuleError::Malformed`] for an invalid header name or value.
    pub fn new(entry: Option<&HeaderModifiers>) -> Result<Self, RuleError> {
        let Some(entry) = entry else {
            return Ok(Self::default());
        };

        let remove = entry.remove.iter().map(|name| header_name(name));
        Ok(Self {
            remove: remove.collect::<Result<_, _>>()?,
            set: entry.set.iter().map(header).collect::<Result<_, _>>()?,
            add: entry.add.iter().map(header).collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.remove.is_empty() && self.set.is_empty() && self.add.is_empty()
    }

    /// Changes headers.
    pub fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
    }
}

// The errors of `http` say no more than that a name or value is invalid.
pub(super) fn header_name(text: &str) -> Result<HeaderName, RuleError> {
    HeaderName::from_bytes(text.as_bytes())
        .map_err(|_invalid| RuleError::malformed("header name", text))
}

fn header((name, value): (&String, &String)) -> Result<(HeaderName, HeaderValue), RuleError> {
    let value = HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_invalid| RuleError::malformed("header value", value))?;
    Ok((header_name(name)?, value))
}

/// Replaces the path, or path prefix, that a route matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewrite {
    matched: usize,
    with: String,
}

impl Rewrite {
    /// Compiles a rewrite; none when the route matched no path.
    #[must_use]
    pub fn new(with: &str, http: Option<&HttpMatch>) -> Option<Self> {
        let http = http?;
        let matched = http.path_exact.len().max(http.path_prefix.len());
        (!with.is_empty() && matched > 0).then(|| Self {
            matched,
            with: with.to_owned(),
        })
    }

    /// Changes a target whose path matched; the query stays. If the result were invalid, the target
    /// stays unchanged.
    pub fn apply(&self, uri: &mut Uri) {
        let rest = uri.path().get(self.matched..).unwrap_or_default();
        let query = uri
            .query()
            .map_or(String::new(), |query| format!("?{query}"));
        let Ok(path) = PathAndQuery::try_from(format!("{}{rest}{query}", self.with)) else {
            return;
        };

        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(path);
        if let Ok(changed) = Uri::from_parts(parts) {
            *uri = changed;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn headers_are_removed_set_and_added() {
        let entry = serde_json::from_value(
            json!({"Remove": ["a"], "Set": {"B": "new"}, "Add": {"c": "more"}}),
        )
        .unwrap();
        let mut headers = HeaderMap::new();
        for (name, value) in [("a", "1"), ("b", "old"), ("b", "older"), ("c", "there")] {
            headers.append(name, HeaderValue::from_static(value));
        }
        HeaderChanges::new(Some(&entry))
            .unwrap()
            .apply(&mut headers);
        let all = |name: &str| {
            headers
                .get_all(name)
                .iter()
                .map(HeaderValue::as_bytes)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            (all("a"), all("b"), all("c")),
            (vec![], vec![&b"new"[..]], vec![&b"there"[..], b"more"])
        );
        let bad = serde_json::from_value(json!({"Set": {"a b": "x"}})).unwrap();
        assert!(HeaderChanges::new(Some(&bad)).is_err());
    }

    #[test]
    fn the_matched_part_of_the_path_is_replaced() {
        for (rule, with, from, to) in [
            (
                json!({"PathPrefix": "/api/"}),
                "/",
                "/api/users?x=1",
                "/users?x=1",
            ),
            (
                json!({"PathPrefix": "/api"}),
                "/v2",
                "http://h/api/users",
                "http://h/v2/users",
            ),
            (json!({"PathExact": "/old"}), "/new", "/old?a=b", "/new?a=b"),
            (json!({"PathPrefix": "/api"}), "/v 2", "/api/x", "/api/x"),
        ] {
            let mut uri: Uri = from.parse().unwrap();
            let http: HttpMatch = serde_json::from_value(rule).unwrap();
            Rewrite::new(with, Some(&http)).unwrap().apply(&mut uri);
            assert_eq!(uri.to_string(), to);
        }
        assert_eq!(Rewrite::new("/x", None), None);
    }
}
