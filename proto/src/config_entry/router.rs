//! `service-router`: routes calls by their properties, and sets timeouts and retries.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::rules::{HeaderModifiers, InvalidEntry, Rules, count_set, is_default};
use crate::duration::GoDuration;

/// The conditions of [`RouteDestination::retry_on`].
pub const RETRY_ON: [&str; 13] = [
    "5xx",
    "gateway-error",
    "reset",
    "reset-before-request",
    "connect-failure",
    "envoy-ratelimited",
    "retriable-4xx",
    "refused-stream",
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

/// The routes of a service; the first match applies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRouter {
    /// The service.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    /// The routes, in order; a call without a match goes to the service itself.
    pub routes: Vec<Route>,
    #[serde(skip_serializing_if = "is_default")]
    /// Arbitrary key-value metadata.
    pub meta: BTreeMap<String, String>,
}

/// One route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Route {
    #[serde(rename = "Match", skip_serializing_if = "Option::is_none")]
    /// The condition; `None` for all calls.
    pub matches: Option<RouteMatch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The destination; `None` for the service itself.
    pub destination: Option<RouteDestination>,
}

/// The condition of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteMatch {
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    /// The condition on an HTTP request; `None` for any.
    pub http: Option<HttpMatch>,
}

/// A condition on a request; every given field must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpMatch {
    #[serde(skip_serializing_if = "is_default")]
    /// The exact path. At most one of the three path fields may be set.
    pub path_exact: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The prefix of the path.
    pub path_prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A regular expression for the whole path.
    pub path_regex: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether exact path and prefix match without regard to case.
    pub case_insensitive: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Headers, all of which must match.
    pub header: Vec<HeaderMatch>,
    #[serde(skip_serializing_if = "is_default")]
    /// Query parameters, all of which must match.
    pub query_param: Vec<QueryMatch>,
    #[serde(skip_serializing_if = "is_default")]
    /// Upper-case methods, one of which must match; empty for any.
    pub methods: Vec<String>,
}

/// A condition on a header; exactly one of the six tests is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderMatch {
    /// Its name.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The header or parameter is present.
    pub present: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Its exact value.
    pub exact: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The prefix of its value.
    pub prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The suffix of its value.
    pub suffix: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A part of its value.
    pub contains: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A regular expression for its whole value.
    pub regex: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether the condition is inverted.
    pub invert: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether to ignore case; for exact, prefix, suffix and contains.
    pub ignore_case: bool,
}

/// A condition on a query parameter; exactly one of the three tests is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct QueryMatch {
    /// Its name.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The header or parameter is present.
    pub present: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Its exact value.
    pub exact: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A regular expression for its whole value.
    pub regex: String,
}

/// The destination of a call, with timeouts and retries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteDestination {
    #[serde(skip_serializing_if = "is_default")]
    /// The service; empty for the routed one.
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its subset; empty for its default.
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The replacement of the matched path or prefix.
    pub prefix_rewrite: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The timeout of the whole request; 0 for the default.
    pub request_timeout: GoDuration,
    #[serde(skip_serializing_if = "is_default")]
    /// The idle timeout; 0 for the default.
    pub idle_timeout: GoDuration,
    #[serde(skip_serializing_if = "is_default")]
    /// The number of retries.
    pub num_retries: u32,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether to retry after a failed connect.
    pub retry_on_connect_failure: bool,
    #[serde(skip_serializing_if = "is_default")]
    /// Conditions for a retry, from [`RETRY_ON`].
    pub retry_on: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    /// Status codes that are retried.
    pub retry_on_status_codes: Vec<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Changes to the request.
    pub request_headers: Option<HeaderModifiers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Changes to the response.
    pub response_headers: Option<HeaderModifiers>,
}

impl ServiceRouter {
    /// Converts methods to upper case, as in requests.
    pub(super) fn normalise(&mut self) {
        let matches = self
            .routes
            .iter_mut()
            .filter_map(|route| route.matches.as_mut()?.http.as_mut());
        for method in matches.flat_map(|http| &mut http.methods) {
            method.make_ascii_uppercase();
        }
    }

    pub(super) fn validate(&self) -> Result<(), InvalidEntry> {
        for (number, route) in self.routes.iter().enumerate() {
            let field_path = format!("Routes[{number}]");
            let http = route
                .matches
                .as_ref()
                .and_then(|matches| matches.http.as_ref());
            if let Some(http) = http {
                http.validate(&field_path)?;
            }

            if let Some(destination) = &route.destination {
                destination.validate(&field_path, http)?;
            }
        }
        Ok(())
    }
}

impl HttpMatch {
    /// Checks the conditions on path, headers, query parameters and methods.
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let rules = Rules(field_path);

        rules.require(
            count_set(&[&self.path_exact, &self.path_prefix, &self.path_regex]) <= 1,
            "only one of PathExact, PathPrefix and PathRegex may be given",
        )?;
        for (field, path) in [
            ("PathExact", &self.path_exact),
            ("PathPrefix", &self.path_prefix),
        ] {
            if !path.is_empty() && !path.starts_with('/') {
                return rules.broken(format!("{field} doesn't start with '/': {path:?}"));
            }
        }
        rules.pattern("PathRegex", &self.path_regex)?;

        for (number, header) in self.header.iter().enumerate() {
            header.validate(&format!("{field_path}.Header[{number}]"))?;
        }
        for (number, query) in self.query_param.iter().enumerate() {
            query.validate(&format!("{field_path}.QueryParam[{number}]"))?;
        }

        let mut seen = BTreeSet::new();
        for method in &self.methods {
            rules.require(!method.is_empty(), "Methods holds an empty one")?;
            if !seen.insert(method) {
                return rules.broken(format!("Methods contains {method:?} more than once"));
            }
        }
        Ok(())
    }
}

impl QueryMatch {
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let rules = Rules(field_path);
        rules.require(!self.name.is_empty(), "Name is missing")?;

        let tests = count_set(&[&self.exact, &self.regex]) + usize::from(self.present);
        rules.require(
            tests == 1,
            "exactly one of Present, Exact and Regex is required",
        )?;
        rules.pattern("Regex", &self.regex)
    }
}

impl HeaderMatch {
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let rules = Rules(field_path);
        rules.require(!self.name.is_empty(), "Name is missing")?;

        let literal_tests = count_set(&[&self.exact, &self.prefix, &self.suffix, &self.contains]);
        let tests = literal_tests + count_set(&[&self.regex]) + usize::from(self.present);
        rules.require(
            tests == 1,
            "exactly one of Present, Exact, Prefix, Suffix, Contains and Regex is required",
        )?;
        rules.require(
            !self.ignore_case || literal_tests == 1,
            "IgnoreCase is for Exact, Prefix, Suffix and Contains only",
        )?;
        rules.pattern("Regex", &self.regex)
    }
}

impl RouteDestination {
    /// Checks the destination of a route whose condition is `http_match`.
    fn validate(
        &self,
        field_path: &str,
        http_match: Option<&HttpMatch>,
    ) -> Result<(), InvalidEntry> {
        let field_path = format!("{field_path}.Destination");
        let rules = Rules(&field_path);
        rules.only_default("Namespace", &self.namespace)?;
        rules.only_default("Partition", &self.partition)?;

        // A rewrite replaces the matched part of the path.
        let matches_literal_path = http_match
            .is_some_and(|http| !http.path_exact.is_empty() || !http.path_prefix.is_empty());
        rules.require(
            self.prefix_rewrite.is_empty() || matches_literal_path,
            "PrefixRewrite needs a match by PathExact or PathPrefix",
        )?;

        rules.not_negative("RequestTimeout", self.request_timeout)?;
        rules.not_negative("IdleTimeout", self.idle_timeout)?;

        for condition in &self.retry_on {
            if !RETRY_ON.contains(&condition.as_str()) {
                return rules.broken(format!(
                    "RetryOn contains an invalid condition: {condition:?}"
                ));
            }
        }
        for status in &self.retry_on_status_codes {
            if !(100..600).contains(status) {
                return rules.broken(format!(
                    "RetryOnStatusCodes contains {status}, which is not a status code"
                ));
            }
        }

        if let Some(headers) = &self.request_headers {
            headers.validate(&format!("{field_path}.RequestHeaders"))?;
        }
        if let Some(headers) = &self.response_headers {
            headers.validate(&format!("{field_path}.ResponseHeaders"))?;
        }
        Ok(())
    }
}
