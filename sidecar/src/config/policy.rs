//! The balancing policies that the settings can name, and their text, such as
//! `ring-hash:header=x-user`. The SDK has the algorithms.

use std::fmt;
use std::str::FromStr;

use callboard::balance;
use http::HeaderName;

/// The balancing policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Policy {
    /// Each instance in turn.
    RoundRobin,
    /// Each instance in turn, by weight.
    Weighted,
    /// A random instance.
    Random,
    /// Of two random instances, the one with fewer requests in flight.
    LeastRequest,
    /// Of two random instances, the one with the lower expected latency.
    PeakEwma,
    /// An instance that recently reported low load; peak EWMA among instances that do not respond
    /// to probes.
    #[default]
    Prequal,
    /// The same key goes to the same instance.
    Hash(Hash, HashBy),
}

/// The consistent hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// DxHash, over the slots that the registry assigns.
    Slots,
    /// A hash ring compatible with nginx.
    Ring,
    /// Maglev, compatible with Envoy.
    Maglev,
}

/// The source of the key of a consistent hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HashBy {
    /// A request header. Requests without it may go to any instance.
    Header(HeaderName),
    /// The path of the request, without its query.
    Path,
    /// The address of the client.
    Source,
}

impl Policy {
    /// Returns the SDK's policy that this one names.
    pub(crate) fn algorithm(&self) -> balance::Policy {
        match self {
            Policy::RoundRobin => balance::Policy::RoundRobin,
            Policy::Weighted => balance::Policy::SmoothWeighted,
            Policy::Random => balance::Policy::Random,
            Policy::LeastRequest => balance::Policy::LEAST_REQUEST,
            Policy::PeakEwma => balance::Policy::PeakEwma,
            Policy::Prequal => balance::Policy::PREQUAL,
            Policy::Hash(Hash::Slots, _) => balance::Policy::DX_HASH,
            Policy::Hash(Hash::Ring, _) => balance::Policy::RING_HASH,
            Policy::Hash(Hash::Maglev, _) => balance::Policy::Maglev,
        }
    }
}

impl FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Policy, String> {
        let (name, detail) = match text.split_once(':') {
            Some((name, detail)) => (name, Some(detail)),
            None => (text, None),
        };

        match (name, detail) {
            ("round-robin", None) => Ok(Policy::RoundRobin),
            ("weighted", None) => Ok(Policy::Weighted),
            ("random", None) => Ok(Policy::Random),
            ("least-request", None) => Ok(Policy::LeastRequest),
            ("peak-ewma", None) => Ok(Policy::PeakEwma),
            ("prequal", None) => Ok(Policy::Prequal),
            ("hash", key) => Ok(Policy::Hash(Hash::Slots, HashBy::parse(key)?)),
            ("ring-hash", key) => Ok(Policy::Hash(Hash::Ring, HashBy::parse(key)?)),
            ("maglev", key) => Ok(Policy::Hash(Hash::Maglev, HashBy::parse(key)?)),
            _ => Err(format!(
                "unknown policy {text:?}; expected round-robin, weighted, random, least-request, \
                 peak-ewma, prequal, or hash, ring-hash or maglev, each with \
                 [:header=NAME|:path|:source]"
            )),
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Policy::RoundRobin => f.write_str("round-robin"),
            Policy::Weighted => f.write_str("weighted"),
            Policy::Random => f.write_str("random"),
            Policy::LeastRequest => f.write_str("least-request"),
            Policy::PeakEwma => f.write_str("peak-ewma"),
            Policy::Prequal => f.write_str("prequal"),
            Policy::Hash(Hash::Slots, by) => write!(f, "hash:{by}"),
            Policy::Hash(Hash::Ring, by) => write!(f, "ring-hash:{by}"),
            Policy::Hash(Hash::Maglev, by) => write!(f, "maglev:{by}"),
        }
    }
}

impl HashBy {
    /// Parses the text after the name of a hash policy; by default the client's address.
    fn parse(text: Option<&str>) -> Result<HashBy, String> {
        match text {
            Some("path") => Ok(HashBy::Path),
            Some("source") | None => Ok(HashBy::Source),
            Some(text) => match text.strip_prefix("header=") {
                // The cause says only that the name is invalid.
                Some(name) => HeaderName::from_str(name)
                    .map(HashBy::Header)
                    .map_err(|_invalid| format!("{name:?} is not a header name")),
                None => Err(format!(
                    "unknown hash key {text:?}; expected header=NAME, path or source"
                )),
            },
        }
    }
}

impl fmt::Display for HashBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HashBy::Header(name) => write!(f, "header={name}"),
            HashBy::Path => f.write_str("path"),
            HashBy::Source => f.write_str("source"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_shown_as_it_is_written() {
        for text in [
            "round-robin",
            "weighted",
            "random",
            "least-request",
            "peak-ewma",
            "prequal",
            "hash:source",
            "ring-hash:header=x-user",
            "maglev:path",
        ] {
            assert_eq!(text.parse::<Policy>().unwrap().to_string(), text);
        }
    }
}
