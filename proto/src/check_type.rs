//! The types of health checks: their names, and which of them run.
//!
//! A check in the catalog may have a type without a `Probe`, as one of another node has.

use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

/// A type of health check. `Probe` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the variants of `Probe` have the same names")]
pub enum CheckType {
    Ttl,
    Http,
    Tcp,
    Udp,
    Grpc,
    H2Ping,
    Script,
    Alias,
}

impl CheckType {
    /// Returns the type of a check by its `Type` in a response.
    #[must_use]
    pub fn named(name: &str) -> Option<CheckType> {
        CheckType::deserialize(StrDeserializer::<Error>::new(name)).ok()
    }

    /// Returns the `Type` of such a check in responses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ttl => "ttl",
            Self::Http => "http",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Grpc => "grpc",
            Self::H2Ping => "h2ping",
            Self::Script => "script",
            Self::Alias => "alias",
        }
    }

    /// Returns whether it runs at an interval. The status of the others is set from outside.
    #[must_use]
    pub fn is_periodic(self) -> bool {
        match self {
            Self::Http | Self::Tcp | Self::Udp | Self::Grpc | Self::H2Ping | Self::Script => true,
            Self::Ttl | Self::Alias => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_is_found_by_the_name_that_consul_gives_it() {
        for name in [
            "ttl", "http", "tcp", "udp", "grpc", "h2ping", "script", "alias",
        ] {
            assert_eq!(CheckType::named(name).map(CheckType::name), Some(name));
        }
        assert_eq!(CheckType::named("docker"), None);
    }
}
