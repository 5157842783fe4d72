//! Limits of the HTTP API that the operator configures: sizes, rates, paths and networks. A reload
//! can change them.
//!
//! Pure: time is an argument.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use callboard::internal::TokenBucket;
use callboard_proto::browser::HostNames;
use callboard_proto::index::{WAIT_DEFAULT, WAIT_MAX, wait_within};
use http::{HeaderName, HeaderValue, StatusCode};
use ipnet::IpNet;
use parking_lot::Mutex;

/// The longest wait of a blocking query, and the longest silence of a change stream, at a server
/// that is cut off. Each response lets the client try another server.
pub(crate) const CUT_OFF_WAIT_MAX: Duration = Duration::from_millis(1500);

/// What happens to requests beyond the rate limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RateMode {
    /// Excess requests are logged and served.
    #[default]
    Permissive,
    /// Excess requests are rejected with status 429.
    Enforcing,
}

/// The limits and headers.
#[derive(Debug)]
pub struct HttpLimits {
    /// The maximum number of connections per client address; others are closed after an error
    /// response. An HTTP/2 connection carries up to 1024 requests at a time.
    pub connections_per_client: usize,
    /// The largest value of a key, in bytes.
    pub kv_value_max: usize,
    /// The largest transaction, in bytes.
    pub txn_body_max: usize,
    /// The largest headers of one request, in bytes, for new connections.
    pub header_bytes_max: usize,
    /// The wait of a blocking query that sets none.
    pub wait_default: Duration,
    /// The longest wait of a blocking query.
    pub wait_max: Duration,
    /// Headers of every response.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// Path prefixes that are rejected.
    pub block_endpoints: Vec<String>,
    /// Networks that may send requests other than GET; empty allows all.
    pub allow_write_from: Vec<IpNet>,
    /// The names by which browsers may use a node that needs no token.
    pub hosts: HostNames,
    /// Whether paths with control characters are accepted.
    pub unprintable_paths: bool,
    /// What happens to requests beyond the rate limits.
    pub rate_mode: RateMode,
    /// Reads per second; `None` is unlimited.
    pub reads: Option<Rate>,
    /// Writes per second; `None` is unlimited.
    pub writes: Option<Rate>,
}

impl Default for HttpLimits {
    fn default() -> HttpLimits {
        HttpLimits {
            connections_per_client: 200,
            kv_value_max: callboard_proto::kv::VALUE_MAX,
            txn_body_max: callboard_proto::kv::VALUE_MAX,
            header_bytes_max: 400 * 1024,
            wait_default: WAIT_DEFAULT,
            wait_max: WAIT_MAX,
            response_headers: Vec::new(),
            block_endpoints: Vec::new(),
            allow_write_from: Vec::new(),
            hosts: HostNames::default(),
            unprintable_paths: false,
            rate_mode: RateMode::Permissive,
            reads: None,
            writes: None,
        }
    }
}

/// The status and text of a rejected request.
pub(crate) type Rejection = (StatusCode, String);

impl HttpLimits {
    /// How long a blocking query may wait. `dice` is a random number.
    pub(crate) fn wait(&self, wish: Option<Duration>, dice: u64) -> Duration {
        wait_within(wish, self.wait_default, self.wait_max, dice)
    }

    /// Whether a request is accepted. `peer` is `None` for a Unix socket.
    pub(crate) fn admits(
        &self,
        path: &str,
        writes: bool,
        peer: Option<IpAddr>,
    ) -> Result<(), Rejection> {
        let is_blocked = |prefix: &String| path.starts_with(prefix.as_str());
        if self.block_endpoints.iter().any(is_blocked) {
            let text = "Endpoint is blocked by agent configuration";
            return Err((StatusCode::FORBIDDEN, text.to_owned()));
        }

        // A socket for both families shows an IPv4 client as a mapped IPv6 address.
        let networks = &self.allow_write_from;
        if writes
            && !networks.is_empty()
            && let Some(peer) = peer.map(|peer| peer.to_canonical())
            && !networks.iter().any(|network| network.contains(&peer))
        {
            let text =
                format!("Writes are not accepted from {peer} (http_config.allow_write_http_from)");
            return Err((StatusCode::FORBIDDEN, text));
        }
        Ok(())
    }

    /// Counts a request for the rate limits.
    pub(crate) fn count(&self, path: &str, writes: bool, now: Instant) -> Result<(), Rejection> {
        let (rate, name) = if writes {
            (&self.writes, "write_rate")
        } else {
            (&self.reads, "read_rate")
        };
        let Some(rate) = rate.as_ref().filter(|rate| !rate.take(now)) else {
            return Ok(());
        };

        match self.rate_mode {
            RateMode::Permissive => {
                tracing::debug!(path, limit = name, "request exceeds the rate limit");
                Ok(())
            }
            RateMode::Enforcing => {
                let text = format!(
                    "rate limit exceeded, try again later or against a different server \
                     (limits.request_limits.{name} = {})",
                    rate.per_second
                );
                Err((StatusCode::TOO_MANY_REQUESTS, text))
            }
        }
    }
}

/// A token bucket that holds the tokens of one second.
#[derive(Debug)]
pub struct Rate {
    per_second: f64,
    bucket: Mutex<TokenBucket>,
}

impl Rate {
    /// A rate per second; must be greater than zero.
    #[must_use]
    pub fn new(per_second: f64) -> Rate {
        Rate {
            per_second,
            bucket: Mutex::new(TokenBucket::new(per_second, 0)),
        }
    }

    fn take(&self, now: Instant) -> bool {
        self.bucket.lock().try_take(now.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn blocked_paths_and_networks_are_rejected() {
        let rules = HttpLimits {
            block_endpoints: vec!["/v1/acl".to_owned(), "/v1/kv/x".to_owned()],
            allow_write_from: vec!["10.0.0.0/8".parse().unwrap()],
            ..HttpLimits::default()
        };
        let check = |path: &str, writes: bool, peer: &str, expect: Option<u16>| {
            let barred = rules
                .admits(path, writes, peer.parse().ok())
                .err()
                .map(|barred| barred.0.as_u16());
            assert_eq!(barred, expect, "{path} {writes} {peer}");
        };
        check("/v1/acl/token", false, "10.1.1.1", Some(403));
        check("/v1/kv/xy", true, "10.1.1.1", Some(403));
        check("/v1/kv/y", true, "10.1.1.1", None);
        check("/v1/kv/y", true, "::ffff:10.1.1.1", None);
        check("/v1/kv/y", true, "192.0.2.1", Some(403));
        check("/v1/kv/y", false, "192.0.2.1", None);
        check("/v1/kv/y", true, "a socket", None);
    }

    #[test]
    fn requests_beyond_the_rate_are_rejected_or_only_logged() {
        let now = Instant::now();
        let rules = |rate_mode| HttpLimits {
            rate_mode,
            reads: Some(Rate::new(2.0)),
            ..HttpLimits::default()
        };
        let is_accepted =
            |rules: &HttpLimits, path: &str, now| rules.count(path, false, now).is_ok();
        let enforcing = rules(RateMode::Enforcing);
        let first: Vec<bool> = (0..4)
            .map(|_| is_accepted(&enforcing, "/v1/kv/a", now))
            .collect();
        assert_eq!(first, [true, true, false, false]);
        assert!(is_accepted(
            &enforcing,
            "/v1/kv/a",
            now + Duration::from_millis(500)
        ));
        assert!(!is_accepted(
            &enforcing,
            "/v1/kv/a",
            now + Duration::from_millis(500)
        ));
        let permissive = rules(RateMode::Permissive);
        assert!((0..4).all(|_| is_accepted(&permissive, "/v1/kv/a", now)));
    }

    proptest! {
        #[test]
        fn no_second_accepts_more_than_twice_the_rate(rate in 1u32..50, gaps in prop::collection::vec(0u64..200, 1..300)) {
            let bucket = Rate::new(f64::from(rate));
            let mut now = Instant::now();
            let mut accepted = Vec::new();
            for gap in gaps {
                now += Duration::from_millis(gap);
                if bucket.take(now) {
                    accepted.push(now);
                }
            }
            for (place, first) in accepted.iter().enumerate() {
                let within = accepted[place..].iter().take_while(|at| **at - *first < Duration::from_secs(1)).count();
                prop_assert!(within <= 2 * rate as usize, "{within} in a second at {rate}");
            }
        }
    }
}
