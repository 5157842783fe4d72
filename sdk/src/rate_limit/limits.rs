//! Reads `RateLimits` of a `service-defaults` entry, and finds the bucket of a request.

use callboard_proto::api::decode::{Unknown, from_value};
use callboard_proto::config_entry::{ConfigEntry, HttpMatch};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::route::{CallView, Matcher, normalized};
use crate::token_bucket::TokenBucket;

/// Checks the rate limits of a config entry, if it has any.
///
/// # Errors
/// Names the field that instances could not apply.
pub fn validate(entry: &ConfigEntry) -> Result<(), String> {
    let ConfigEntry::Defaults(defaults) = entry else {
        return Ok(());
    };
    defaults.rate_limits.as_ref().map_or(Ok(()), |written| {
        Limits::parse(written, Unknown::Refuse).map(drop)
    })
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
    pub(super) fn parse(written: &Value, unknown: Unknown) -> Result<Self, String> {
        if written.is_null() {
            return Ok(Self::default());
        }
        let Written {
            instance_level: level,
        } = from_value(written.clone(), unknown)
            .map_err(|error| format!("RateLimits: {}", error.detail()))?;
        let rest = match (level.requests_per_second, level.requests_max_burst) {
            (0, 0) => None,
            (0, _) => {
                return Err(
                    "RateLimits.InstanceLevel: RequestsMaxBurst needs RequestsPerSecond".to_owned(),
                );
            }
            (per_second, burst) => Some(Mutex::new(TokenBucket::new(per_second.into(), burst))),
        };
        let routes = level.routes.into_iter().enumerate().map(|(number, route)| {
            route
                .compile()
                .map_err(|reason| format!("RateLimits.InstanceLevel.Routes[{number}]: {reason}"))
        });
        Ok(Self {
            routes: routes.collect::<Result<_, _>>()?,
            rest,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_none() && self.routes.is_empty()
    }

    /// Takes a token for a request. Returns false if its bucket is empty.
    pub(super) fn take(&self, call: &CallView<'_>) -> bool {
        let uri = normalized(call.uri);
        let call = CallView { uri: &uri, ..*call };
        let of_route = self
            .routes
            .iter()
            .find(|(matcher, _)| matcher.matches(&call))
            .map(|(_, bucket)| bucket);
        // The time is read under the lock, so that it never goes backwards for a bucket.
        of_route
            .or(self.rest.as_ref())
            .is_none_or(|bucket| bucket.lock().try_take(Instant::now()))
    }
}

impl Route {
    fn compile(self) -> Result<(Matcher, Mutex<TokenBucket>), String> {
        let Self {
            path_exact,
            path_prefix,
            path_regex,
            requests_per_second,
            requests_max_burst,
        } = self;
        if [&path_exact, &path_prefix, &path_regex]
            .iter()
            .filter(|path| !path.is_empty())
            .count()
            != 1
        {
            return Err(
                "exactly one of PathExact, PathPrefix and PathRegex is required".to_owned(),
            );
        }
        if [&path_exact, &path_prefix]
            .iter()
            .any(|path| !path.is_empty() && !path.starts_with('/'))
        {
            return Err("the path must begin with /".to_owned());
        }
        if requests_per_second == 0 {
            return Err("RequestsPerSecond must be at least 1".to_owned());
        }
        let matcher = Matcher::new(&HttpMatch {
            path_exact,
            path_prefix,
            path_regex,
            ..HttpMatch::default()
        });
        let bucket = TokenBucket::new(requests_per_second.into(), requests_max_burst);
        Ok((
            matcher.map_err(|error| error.to_string())?,
            Mutex::new(bucket),
        ))
    }
}
