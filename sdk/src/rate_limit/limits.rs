//! Reads `RateLimits` of a `service-defaults` entry, and finds the bucket of a request.

use callboard_proto::api::decode::{DecodeError, Unknown, from_value};
use callboard_proto::config_entry::{ConfigEntry, HttpMatch};
use callboard_proto::json::null_as_empty;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::route::{CallView, Matcher, RuleError, normalized};
use crate::token_bucket::TokenBucket;

/// Checks the rate limits of a config entry, if it has any.
///
/// # Errors
/// Names the field that instances could not apply.
pub fn validate(entry: &ConfigEntry) -> Result<(), String> {
    let ConfigEntry::Defaults(defaults) = entry else {
        return Ok(());
    };
    if let Some(written) = &defaults.rate_limits {
        Limits::parse(written, Unknown::Refuse).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Why the value of `RateLimits` cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidLimits {
    #[error("RateLimits: {}", .0.detail())]
    Malformed(DecodeError),
    #[error("RateLimits.InstanceLevel: RequestsMaxBurst needs RequestsPerSecond")]
    BurstWithoutRate,
    #[error("RateLimits.InstanceLevel.Routes[{position}]: {reason}")]
    Route {
        position: usize,
        reason: InvalidRoute,
    },
}

/// Why the limit of a route cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidRoute {
    #[error("exactly one of PathExact, PathPrefix and PathRegex is required")]
    PathCount,
    #[error("the path must begin with /")]
    RelativePath,
    #[error("RequestsPerSecond must be at least 1")]
    ZeroRate,
    #[error(transparent)]
    Matcher(#[from] RuleError),
}

/// The buckets of one instance. The default limits nothing.
#[derive(Debug, Default)]
pub(super) struct Limits {
    routes: Vec<(Matcher, Mutex<TokenBucket>)>,
    /// For the requests that match no route.
    rest: Option<Mutex<TokenBucket>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Written {
    instance_level: InstanceLevel,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct InstanceLevel {
    requests_per_second: u32,
    requests_max_burst: u32,
    #[serde(deserialize_with = "null_as_empty")]
    routes: Vec<Route>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Route {
    path_exact: String,
    path_prefix: String,
    path_regex: String,
    requests_per_second: u32,
    requests_max_burst: u32,
}

impl Limits {
    /// Builds full buckets from the value of `RateLimits`, which may be null.
    pub(super) fn parse(written: &Value, unknown: Unknown) -> Result<Self, InvalidLimits> {
        if written.is_null() {
            return Ok(Self::default());
        }
        let limits: Written =
            from_value(written.clone(), unknown).map_err(InvalidLimits::Malformed)?;
        let level = limits.instance_level;

        // Without a rate for the instance, only its routes are limited.
        let rest = match (level.requests_per_second, level.requests_max_burst) {
            (0, 0) => None,
            (0, _) => return Err(InvalidLimits::BurstWithoutRate),
            (per_second, burst) => Some(Mutex::new(TokenBucket::new(per_second.into(), burst))),
        };

        let mut routes = Vec::new();
        for (position, route) in level.routes.into_iter().enumerate() {
            let compiled = route.compile();
            routes.push(compiled.map_err(|reason| InvalidLimits::Route { position, reason })?);
        }
        Ok(Self { routes, rest })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_none() && self.routes.is_empty()
    }

    /// Takes a token for a request. Returns false if its bucket is empty.
    pub(super) fn take(&self, call: &CallView<'_>) -> bool {
        // Another spelling of a path must not escape the limit of its route.
        let uri = normalized(call.uri);
        let call = CallView { uri: &uri, ..*call };

        let mut routes = self.routes.iter();
        let bucket = match routes.find(|(matcher, _)| matcher.matches(&call)) {
            Some((_, bucket)) => Some(bucket),
            None => self.rest.as_ref(),
        };

        // The time is read under the lock, so that it never goes backwards for a bucket.
        bucket.is_none_or(|bucket| bucket.lock().try_take(Instant::now()))
    }
}

impl Route {
    /// Validates the route, and builds its matcher and a full bucket.
    fn compile(self) -> Result<(Matcher, Mutex<TokenBucket>), InvalidRoute> {
        // An empty field is one that is not set.
        let paths = [&self.path_exact, &self.path_prefix, &self.path_regex];
        if paths.iter().filter(|path| !path.is_empty()).count() != 1 {
            return Err(InvalidRoute::PathCount);
        }
        for literal in [&self.path_exact, &self.path_prefix] {
            if !literal.is_empty() && !literal.starts_with('/') {
                return Err(InvalidRoute::RelativePath);
            }
        }
        if self.requests_per_second == 0 {
            return Err(InvalidRoute::ZeroRate);
        }

        let matcher = Matcher::new(&HttpMatch {
            path_exact: self.path_exact,
            path_prefix: self.path_prefix,
            path_regex: self.path_regex,
            ..HttpMatch::default()
        })?;
        let bucket = TokenBucket::new(self.requests_per_second.into(), self.requests_max_burst);
        Ok((matcher, Mutex::new(bucket)))
    }
}
