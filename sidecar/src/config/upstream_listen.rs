//! Parses the local address of an upstream, which may be a fixed name such as `db:5432`.

use std::net::{Ipv4Addr, SocketAddr};
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer};

use super::address::ListenAddress;
use super::value::{Listen, address_text};

/// The local address of an upstream, as the settings give it.
#[derive(Debug, Clone)]
pub(super) struct UpstreamListen {
    /// With a name, only its port counts: see `fixed_name`.
    pub(super) address: ListenAddress,
    pub(super) fixed_name: Option<String>,
}

impl UpstreamListen {
    pub(super) const AUTO: UpstreamListen = UpstreamListen {
        address: ListenAddress::AUTO,
        fixed_name: None,
    };
}

impl FromStr for UpstreamListen {
    type Err = String;

    /// Parses an address to listen on, or `HOST:PORT`.
    fn from_str(text: &str) -> Result<UpstreamListen, String> {
        let error = match text.parse() {
            Ok(address) => {
                return Ok(UpstreamListen {
                    address,
                    fixed_name: None,
                });
            }
            Err(error) => error,
        };

        let (name, port) = text.rsplit_once(':').unwrap_or_default();
        let name = name.to_ascii_lowercase();
        match port.parse::<u16>() {
            Ok(port @ 1..) if can_be_fixed(&name) => Ok(UpstreamListen {
                address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into(),
                fixed_name: Some(name),
            }),
            Ok(_) | Err(_) => Err(error),
        }
    }
}

impl<'de> Deserialize<'de> for UpstreamListen {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        address_text(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

impl JsonSchema for UpstreamListen {
    fn inline_schema() -> bool {
        Listen::inline_schema()
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        Listen::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Listen::json_schema(generator)
    }
}

/// Returns whether a hosts file can give a name its address. A mistyped address is no such name.
fn can_be_fixed(name: &str) -> bool {
    let last_label = name.rsplit('.').next().unwrap_or_default();
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_allowed);
    name.split('.').all(is_label)
        && last_label.starts_with(|first: char| first.is_ascii_alphabetic())
        && !["localhost", "unix"].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_address_is_no_name() {
        for text in [
            "127.0.1:80",
            "10.0.0.256:80",
            "db",
            "db:0",
            "db:x",
            "d b:80",
            "db.:80",
            "[::g]:80",
            "unix:80",
            "LOCALHOST:80",
        ] {
            assert!(text.parse::<UpstreamListen>().is_err(), "{text}");
        }
        let local: UpstreamListen = "localhost:80".parse().unwrap();
        assert_eq!(local.fixed_name, None);
    }
}
