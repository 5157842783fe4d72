//! Finds an agent's xDS address: from the flag, the environment, or the agent itself.

use callboard::internal::ClientExt as _;
use serde::Deserialize;

use crate::client::{Api, Target};
use crate::error::{Failure, Kind};
use crate::output::print_note;
use crate::responses::or_default;

/// The gRPC port of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GrpcAddress {
    /// The host name or IP address.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: bool,
}

impl GrpcAddress {
    /// Parses `HOST:PORT`, with an optional `http://` or `https://`.
    fn parse(text: &str) -> Option<GrpcAddress> {
        let (tls, rest) = match text.split_once("://") {
            None => (false, text),
            Some(("http" | "grpc", rest)) => (false, rest),
            Some(("https" | "grpcs", rest)) => (true, rest),
            Some(_) => return None,
        };
        let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        (!host.is_empty()).then_some(GrpcAddress {
            host: host.to_owned(),
            port: port.parse().ok()?,
            tls,
        })
    }

    /// `HOST:PORT`.
    pub(crate) fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// The gRPC ports that an agent reports.
#[derive(Default)]
pub(crate) struct Ports {
    pub(crate) plain: Option<u16>,
    pub(crate) tls: Option<u16>,
}

#[derive(Deserialize)]
struct AgentSelf {
    #[serde(rename = "xDS", default, deserialize_with = "or_default")]
    xds: Xds,
}

#[derive(Default, Deserialize)]
struct Xds {
    #[serde(rename = "Ports", default, deserialize_with = "or_default")]
    ports: XdsPorts,
}

#[derive(Default, Deserialize)]
struct XdsPorts {
    #[serde(rename = "Plaintext")]
    plaintext: Option<i64>,
    #[serde(rename = "TLS")]
    tls: Option<i64>,
}

/// Asks the agent for its gRPC ports.
pub(crate) async fn ports(api: &Api) -> Result<Ports, Failure> {
    let target = Target::new("/v1/agent/self");
    let own: AgentSelf = api.json("Error querying the agent", target).await?;
    // A port that is off is -1.
    let port = |number: Option<i64>| u16::try_from(number?).ok();
    Ok(Ports {
        plain: port(own.xds.ports.plaintext),
        tls: port(own.xds.ports.tls),
    })
}

/// The address from the flag or the environment.
pub(crate) fn configured(given: Option<&str>) -> Option<String> {
    let variable = || {
        ["CALLBOARD_GRPC_ADDR", "CONSUL_GRPC_ADDR"]
            .iter()
            .find_map(|name| std::env::var(name).ok())
    };
    given
        .map(str::to_owned)
        .or_else(variable)
        .filter(|text| !text.is_empty())
}

/// Finds the gRPC port: `given`, `CALLBOARD_GRPC_ADDR`, `CONSUL_GRPC_ADDR`, or the port that the
/// agent reports.
pub(crate) async fn find(api: &Api, given: Option<&str>) -> Result<GrpcAddress, Failure> {
    if let Some(text) = configured(given) {
        let wrong = || {
            Failure::usage(format!(
                "the gRPC address {text:?} is invalid; accepted: HOST:PORT"
            ))
        };
        return GrpcAddress::parse(&text).ok_or_else(wrong);
    }

    let ports = match ports(api).await {
        Err(failure) if failure.kind == Kind::Denied => {
            print_note(
                "The token lacks agent:read; assuming the usual gRPC port. Set -grpc-addr for \
                 another one",
            );
            if api.uses_https() {
                Ports {
                    plain: None,
                    tls: Some(8503),
                }
            } else {
                Ports {
                    plain: Some(8502),
                    tls: None,
                }
            }
        }
        ports => ports?,
    };

    // The gRPC port is on the host of the HTTP address.
    let authority = api
        .client
        .servers()
        .first()
        .map(|server| server.authority().to_owned())
        .unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
            host.trim_matches(['[', ']'])
        }
        // A Unix socket is on this host.
        _ => "127.0.0.1",
    };

    let found = |port, tls| GrpcAddress {
        host: host.to_owned(),
        port,
        tls,
    };
    // The port without TLS is preferred if the agent has both.
    let plain = ports.plain.map(|port| found(port, false));
    plain
        .or_else(|| ports.tls.map(|port| found(port, true)))
        .ok_or_else(|| {
            Failure::new(Kind::Failed, "the agent does not serve xDS")
                .hint("set ports.grpc in its configuration, or -grpc-addr here for another agent")
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let check = |text: &str, expected: Option<(&str, bool)>| {
            let found = GrpcAddress::parse(text).map(|address| (address.authority(), address.tls));
            assert_eq!(
                found,
                expected.map(|(authority, tls)| (authority.to_owned(), tls)),
                "{text}"
            );
        };
        check("127.0.0.1:8502", Some(("127.0.0.1:8502", false)));
        check("https://agent:8503/", Some(("agent:8503", true)));
        check("[::1]:8502", Some(("[::1]:8502", false)));
        for text in ["", "agent", ":8502", "unix:///x", "agent:x"] {
            check(text, None);
        }
    }
}
