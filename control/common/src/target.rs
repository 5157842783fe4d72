//! Builds the path and the query of a request to the HTTP API.

use std::fmt;

use callboard_proto::api::query::escape;

/// A path with its query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target(String);

impl Target {
    /// Starts with a path.
    pub fn new(path: impl Into<String>) -> Self {
        Self(path.into())
    }

    /// Starts with a path and an escaped argument.
    pub fn of(path: &str, rest: &str) -> Self {
        // A segment of dots would be removed from the path.
        match rest {
            "." => Self(format!("{path}%2e")),
            ".." => Self(format!("{path}%2e%2e")),
            rest => Self(format!("{path}{}", escape(rest))),
        }
    }

    /// Adds a parameter without a value, if `wanted`.
    pub fn flag(mut self, name: &str, wanted: bool) -> Self {
        if wanted {
            self.0.push(if self.0.contains('?') { '&' } else { '?' });
            self.0.push_str(name);
        }
        self
    }

    /// Adds a parameter.
    pub fn parameter(self, name: &str, value: impl fmt::Display) -> Self {
        self.flag(&format!("{name}={}", escape(&value.to_string())), true)
    }

    /// Adds a parameter, if `wanted`.
    pub fn parameter_if(self, name: &str, value: &str, wanted: bool) -> Self {
        if wanted {
            self.parameter(name, value)
        } else {
            self
        }
    }

    /// Adds an optional parameter.
    pub fn maybe(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) if !value.is_empty() => self.parameter(name, value),
            _ => self,
        }
    }

    /// The path and the query, escaped.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_escaped() {
        let check = |target: Target, expect: &str| assert_eq!(target.0, expect);
        check(
            Target::of("/v1/kv/", "a/b c").flag("recurse", true),
            "/v1/kv/a%2Fb%20c?recurse",
        );
        check(Target::of("/v1/kv/", ".."), "/v1/kv/%2e%2e");
        check(
            Target::new("/a")
                .flag("x", false)
                .parameter("b", "c&d")
                .maybe("e", None)
                .parameter("f", 1),
            "/a?b=c%26d&f=1",
        );
    }
}
