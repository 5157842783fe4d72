//! Finds the route for a host and a path. Pure.
//!
//! The most specific host wins, and among its routes the longest path. A host without a route for
//! the path leaves the request to the less specific ones.

use std::cmp::Reverse;
use std::collections::HashMap;

use super::path;
use crate::config::HostPattern;

/// The path at which a CA asks for the proof that a host is ours (RFC 8555 section 8.3).
const ACME_PATH: &str = "/.well-known/acme-challenge";

pub(super) fn is_acme_challenge(path: &str) -> bool {
    path::after(ACME_PATH, path).is_some()
}

/// Returns the token in the path of a challenge. It has only the letters of base64url.
pub(super) fn challenge_token(path: &str) -> Option<&str> {
    let token = path::after(ACME_PATH, path)?.strip_prefix('/')?;
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (!token.is_empty() && token.bytes().all(is_base64url)).then_some(token)
}

/// Routes of type `T`.
pub(super) struct RouteTable<T> {
    /// Each list has the longest path first.
    exact: HashMap<String, Vec<Row<T>>>,
    /// The most specific pattern first, and then the longest path.
    wildcards: Vec<Row<T>>,
}

struct Row<T> {
    host: HostPattern,
    path: String,
    route: T,
}

impl<T> RouteTable<T> {
    /// Of two routes with the same host and path, the first wins.
    pub(super) fn new(routes: impl IntoIterator<Item = (HostPattern, String, T)>) -> Self {
        let rows = routes.into_iter();
        let mut rows: Vec<_> = rows
            .map(|(host, path, route)| Row { host, path, route })
            .collect();
        rows.sort_by_key(|row| Reverse((specificity(&row.host), row.path.len())));

        let mut table = RouteTable {
            exact: HashMap::new(),
            wildcards: Vec::new(),
        };
        for row in rows {
            match &row.host {
                HostPattern::Exact(host) => table.exact.entry(host.clone()).or_default().push(row),
                _ => table.wildcards.push(row),
            }
        }
        table
    }

    /// `host` is in lower case and has no port, and `path` is normalized.
    pub(super) fn find(&self, host: &str, path: &str) -> Option<&T> {
        self.find_row(host, path).map(|row| &row.route)
    }

    /// Returns whether a request takes a route that is just for challenges.
    pub(super) fn is_for_challenges(&self, host: &str, path: &str) -> bool {
        self.find_row(host, path)
            .is_some_and(|row| is_acme_challenge(&row.path))
    }

    fn find_row(&self, host: &str, path: &str) -> Option<&Row<T>> {
        let exact = self.exact.get(host).into_iter().flatten();
        let wildcards = self.wildcards.iter().filter(|row| takes(&row.host, host));
        let mut rows = exact
            .chain(wildcards)
            .filter(|row| path::after(&row.path, path).is_some());

        // One ACME client serves all hosts, although each of them has a route for all its paths.
        if is_acme_challenge(path)
            && let Some(row) = rows.clone().find(|row| is_acme_challenge(&row.path))
        {
            return Some(row);
        }
        rows.next()
    }

    pub(super) fn routes(&self) -> impl Iterator<Item = &T> {
        let rows = self.exact.values().flatten().chain(&self.wildcards);
        rows.map(|row| &row.route)
    }
}

/// Orders the patterns as Envoy does: by their kind, and then by their length.
fn specificity(pattern: &HostPattern) -> (u8, usize) {
    match pattern {
        HostPattern::Exact(_) => (3, 0),
        HostPattern::Suffix(suffix) => (2, suffix.len()),
        HostPattern::Prefix(prefix) => (1, prefix.len()),
        HostPattern::Any => (0, 0),
    }
}

fn takes(pattern: &HostPattern, host: &str) -> bool {
    match pattern {
        HostPattern::Exact(exact) => host == exact,
        HostPattern::Suffix(suffix) => host.len() > suffix.len() && host.ends_with(suffix),
        HostPattern::Prefix(prefix) => host.len() > prefix.len() && host.starts_with(prefix),
        HostPattern::Any => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RouteMatch;

    #[test]
    fn the_most_specific_host_wins_and_then_the_longest_path() {
        let table = RouteTable::new(
            [
                "/api",
                "/.well-known/acme-challenge",
                "*.test",
                "*.a.test",
                "web.ingress.*",
                "shop.test",
                "shop.test/api",
                "shop.test/api/v2",
                "docs.a.test/v1",
            ]
            .map(|text| match text.parse().unwrap() {
                RouteMatch::Http { host, path } => (host, path, text),
                RouteMatch::Tcp(_) => panic!("{text}"),
            }),
        );

        for (host, path, expected) in [
            ("shop.test", "/", Some("shop.test")),
            ("shop.test", "/api/v1", Some("shop.test/api")),
            ("shop.test", "/api/v2/", Some("shop.test/api/v2")),
            ("shop.test", "/apis", Some("shop.test")),
            ("docs.a.test", "/v2", Some("*.a.test")),
            ("x.y.a.test", "/api", Some("*.a.test")),
            ("a.test", "/", Some("*.test")),
            ("web.ingress.consul", "/", Some("web.ingress.*")),
            ("other", "/api", Some("/api")),
            ("test", "/", None),
            ("shop.test.example", "/", None),
            (
                "shop.test",
                "/.well-known/acme-challenge/x",
                Some("/.well-known/acme-challenge"),
            ),
        ] {
            assert_eq!(table.find(host, path).copied(), expected, "{host}{path}");
        }
    }
}
