//! `service-router`: routes calls by their properties, and sets timeouts and retries.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::rules::{HeaderModifiers, InvalidEntry, Validator, count_set, is_default};
use crate::duration::GoDuration;
use crate::json::null_as_empty;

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
    #[serde(deserialize_with = "null_as_empty")]
    pub routes: Vec<Route>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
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
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Headers, all of which must match.
    pub header: Vec<HeaderMatch>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Query parameters, all of which must match.
    pub query_param: Vec<QueryMatch>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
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
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Conditions for a retry, from [`RETRY_ON`].
    pub retry_on: Vec<String>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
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
    /// Validates `Match.HTTP` of a route in a `service-router` entry: the conditions that a request
    /// must meet to take the route. All are optional. `field_path`, such as `Routes[0]`, is the
    /// prefix of error messages.
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);

        validator.require(
            count_set(&[&self.path_exact, &self.path_prefix, &self.path_regex]) <= 1,
            "only one of PathExact, PathPrefix and PathRegex may be given",
        )?;
        for (field, path) in [
            ("PathExact", &self.path_exact),
            ("PathPrefix", &self.path_prefix),
        ] {
            if !path.is_empty() && !path.starts_with('/') {
                return validator.fail(format!("{field} doesn't start with '/': {path:?}"));
            }
        }
        validator.require_valid_regex("PathRegex", &self.path_regex)?;

        for (number, header) in self.header.iter().enumerate() {
            header.validate(&format!("{field_path}.Header[{number}]"))?;
        }
        for (number, query) in self.query_param.iter().enumerate() {
            query.validate(&format!("{field_path}.QueryParam[{number}]"))?;
        }

        let mut seen = BTreeSet::new();
        for method in &self.methods {
            validator.require(!method.is_empty(), "Methods holds an empty one")?;
            if !seen.insert(method) {
                return validator.fail(format!("Methods contains {method:?} more than once"));
            }
        }
        Ok(())
    }
}

impl QueryMatch {
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        validator.require(!self.name.is_empty(), "Name is missing")?;

        let tests = count_set(&[&self.exact, &self.regex]) + usize::from(self.present);
        validator.require(
            tests == 1,
            "exactly one of Present, Exact and Regex is required",
        )?;
        validator.require_valid_regex("Regex", &self.regex)
    }
}

impl HeaderMatch {
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        validator.require(!self.name.is_empty(), "Name is missing")?;

        let literal_tests = count_set(&[&self.exact, &self.prefix, &self.suffix, &self.contains]);
        let tests = literal_tests + count_set(&[&self.regex]) + usize::from(self.present);
        validator.require(
            tests == 1,
            "exactly one of Present, Exact, Prefix, Suffix, Contains and Regex is required",
        )?;
        validator.require(
            !self.ignore_case || literal_tests == 1,
            "IgnoreCase is for Exact, Prefix, Suffix and Contains only",
        )?;
        validator.require_valid_regex("Regex", &self.regex)
    }
}

impl RouteDestination {
    /// Validates the `Destination` of a route in a `service-router` entry: its path rewrite,
    /// timeouts, retries and header changes.
    ///
    /// `http_match` is the condition of the same route, on which a rewrite depends. `field_path`,
    /// such as `Routes[0]`, is the prefix of error messages.
    fn validate(
        &self,
        field_path: &str,
        http_match: Option<&HttpMatch>,
    ) -> Result<(), InvalidEntry> {
        let field_path = format!("{field_path}.Destination");
        let validator = Validator::at(&field_path);
        validator.require_default_tenant("Namespace", &self.namespace)?;
        validator.require_default_tenant("Partition", &self.partition)?;

        // `PrefixRewrite` replaces the part of the path that matched. So the route must match a
        // literal path or prefix, not a regular expression.
        let matches_literal_path = http_match
            .is_some_and(|http| !http.path_exact.is_empty() || !http.path_prefix.is_empty());
        validator.require(
            self.prefix_rewrite.is_empty() || matches_literal_path,
            "PrefixRewrite needs a match by PathExact or PathPrefix",
        )?;

        validator.require_not_negative("RequestTimeout", self.request_timeout)?;
        validator.require_not_negative("IdleTimeout", self.idle_timeout)?;

        for condition in &self.retry_on {
            if !RETRY_ON.contains(&condition.as_str()) {
                return validator.fail(format!(
                    "RetryOn contains an invalid condition: {condition:?}"
                ));
            }
        }
        for status in &self.retry_on_status_codes {
            if !(100..600).contains(status) {
                return validator.fail(format!(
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
