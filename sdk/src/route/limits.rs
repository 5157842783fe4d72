//! Reads `RateLimits` of a `service-defaults` entry, and finds the buckets of a request.
//!
//! Applications read a path in different ways, as intentions know. A request takes a token from
//! every bucket that one of those readings leads to.

use callboard_proto::api::decode::{DecodeError, Unknown, from_value};
use callboard_proto::config_entry::{ConfigEntry, ServiceDefaults};
use callboard_proto::enforce::{Comparison, PathReadings, normal_path};
use callboard_proto::json::null_as_empty;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::call_view::CallView;
use super::conditions::Evaluator;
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

/// Returns whether an entry limits any request.
#[must_use]
pub fn has_limits(defaults: &ServiceDefaults) -> bool {
    let written = defaults.rate_limits.as_ref();
    let limits = written.and_then(|it| from_value::<Written>(it.clone(), Unknown::Ignore).ok());
    limits.is_some_and(|Written { instance_level }| {
        instance_level.requests_per_second > 0 || !instance_level.routes.is_empty()
    })
}

/// Why the value of `RateLimits` cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidLimits {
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
pub(crate) enum InvalidRoute {
    #[error("exactly one of PathExact, PathPrefix and PathRegex is required")]
    PathCount,
    #[error("the path must begin with /")]
    RelativePath,
    #[error("RequestsPerSecond must be at least 1")]
    ZeroRate,
    #[error("PathRegex: {0}")]
    Pattern(#[from] regex::Error),
}

/// The limits of each instance of a service. The default limits nothing.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    routes: Vec<(PathReadings, Rate)>,
    /// For the requests that match no route.
    rest: Option<Rate>,
    evaluator: Evaluator,
}

#[derive(Debug, Clone, Copy)]
struct Rate {
    per_second: u32,
    burst: u32,
}

/// The buckets of one instance, as [`Limits`] has them.
#[derive(Debug, Default)]
pub(crate) struct Buckets {
    routes: Vec<Mutex<TokenBucket>>,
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
    /// Reads the value of `RateLimits`, which may be null.
    pub(crate) fn parse(written: &Value, unknown: Unknown) -> Result<Self, InvalidLimits> {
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
            (per_second, burst) => Some(Rate { per_second, burst }),
        };

        let mut routes = Vec::new();
        let mut evaluator = Evaluator::with_unicode();
        for (position, route) in level.routes.into_iter().enumerate() {
            let compiled = route.compile(&mut evaluator);
            routes.push(compiled.map_err(|reason| InvalidLimits::Route { position, reason })?);
        }
        Ok(Self {
            routes,
            rest,
            evaluator,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_none() && self.routes.is_empty()
    }

    /// Returns full buckets for one instance.
    pub(crate) fn buckets(&self) -> Buckets {
        let bucket = |rate: &Rate| Mutex::new(TokenBucket::new(rate.per_second.into(), rate.burst));
        Buckets {
            routes: self.routes.iter().map(|(_, rate)| bucket(rate)).collect(),
            rest: self.rest.as_ref().map(bucket),
        }
    }

    /// Takes the tokens for a request. Returns false if one of its buckets is empty.
    pub(crate) fn take(&self, buckets: &Buckets, call: &CallView<'_>) -> bool {
        // The time is read under the lock, so that it never goes backwards for a bucket.
        let take = |bucket: &Mutex<TokenBucket>| bucket.lock().try_take(Instant::now());

        // Outside the mesh, the application gets the path as it was sent.
        let sent = call.uri.path();
        let normal = normal_path(sent, false);
        let paths = if normal == sent {
            &[sent][..]
        } else {
            &[sent, &normal]
        };

        for ((readings, _), bucket) in self.routes.iter().zip(&buckets.routes) {
            let holds = |condition, path| self.evaluator.holds(condition, call, path);
            if !paths.iter().any(|path| holds(&readings.some, path)) {
                continue;
            }
            if !take(bucket) {
                return false;
            }
            if paths.iter().all(|path| holds(&readings.every, path)) {
                return true;
            }
        }
        buckets.rest.as_ref().is_none_or(take)
    }
}

impl Route {
    /// Validates the route, and compiles its conditions.
    fn compile(self, evaluator: &mut Evaluator) -> Result<(PathReadings, Rate), InvalidRoute> {
        // An empty field is one that is not set.
        let paths = [
            (Comparison::Exact, &self.path_exact),
            (Comparison::Prefix, &self.path_prefix),
            (Comparison::Regex, &self.path_regex),
        ];
        let mut set = paths.into_iter().filter(|(_, path)| !path.is_empty());
        let (Some((comparison, path)), None) = (set.next(), set.next()) else {
            return Err(InvalidRoute::PathCount);
        };
        for literal in [&self.path_exact, &self.path_prefix] {
            if !literal.is_empty() && !literal.starts_with('/') {
                return Err(InvalidRoute::RelativePath);
            }
        }
        if self.requests_per_second == 0 {
            return Err(InvalidRoute::ZeroRate);
        }

        // Alone first, so that an error shows the pattern as it is written.
        if comparison == Comparison::Regex {
            regex::bytes::Regex::new(path)?;
        }
        let readings = PathReadings::of(comparison, path);
        evaluator.compile(&readings.some)?;
        evaluator.compile(&readings.every)?;

        let rate = Rate {
            per_second: self.requests_per_second,
            burst: self.requests_max_burst,
        };
        Ok((readings, rate))
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_spelling_of_a_path_escapes_its_limit_or_borrows_a_larger_one() {
        let written = json!({"InstanceLevel": {"RequestsPerSecond": 3, "Routes": [
            {"PathExact": "/login", "RequestsPerSecond": 1},
            {"PathPrefix": "/static/", "RequestsPerSecond": 9},
            {"PathRegex": "/users/[0-9]+", "RequestsPerSecond": 2},
        ]}});
        let limits = Limits::parse(&written, Unknown::Refuse).unwrap();

        for (paths, expected) in [
            (
                "/login /login/ /LOGIN //login /%6cogin /login;a /x/../login /x/..;/login /static/../a",
                1,
            ),
            ("/users/1 /Users/1 /users/1/ /users//1", 2),
            ("/other /STATIC/a", 3),
            ("/static/a", 9),
        ] {
            for path in paths.split(' ') {
                let buckets = limits.buckets();
                let request = Request::get(path).body(()).unwrap();
                let served = (0..20).filter(|_| limits.take(&buckets, &CallView::of(&request)));
                assert_eq!(served.count(), expected, "{path}");
            }
        }
    }
}
