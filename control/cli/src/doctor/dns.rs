//! Queries the node's DNS server from where its clients are: from here, or from its own host if it
//! listens on loopback.

use std::net::SocketAddr;

pub(super) use callboard_node::dns::probe::Reply;
use callboard_node::dns::probe::ask;
use serde_json::Value;

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};

/// The DNS server of a node.
#[derive(Debug)]
pub(super) struct DnsServer {
    host: String,
    pub(super) port: u16,
    pub(super) domain: String,
    /// Whether it listens only on loopback, and not at the address of the API.
    pub(super) is_private: bool,
}

impl DnsServer {
    /// Reads the `DebugConfig` of the node at `host`; `None` if it has no DNS server.
    pub(super) fn of(host: &str, settings: &Value) -> Option<DnsServer> {
        let port = u16::try_from(settings["DNSPort"].as_u64()?)
            .ok()
            .filter(|port| *port > 0)?;
        let domain = settings["DNSDomain"]
            .as_str()
            .unwrap_or("consul")
            .trim_end_matches('.')
            .to_owned();
        let is_private = |listener: &Value| {
            let address = listener
                .as_str()
                .and_then(|text| text.parse::<SocketAddr>().ok());
            address.is_some_and(|it| {
                it.ip().is_loopback() && host.trim_matches(['[', ']']).parse() != Ok(it.ip())
            })
        };
        let is_private = settings["DNSAddrs"]
            .as_array()
            .is_some_and(|all| all.iter().all(is_private));
        Some(DnsServer {
            host: host.to_owned(),
            port,
            domain,
            is_private,
        })
    }

    /// Returns the response for the name of a service, or why there is none.
    ///
    /// # Errors
    /// If the node cannot be reached any more.
    pub(super) async fn look_up(
        &self,
        api: &Api,
        service: &str,
    ) -> Result<Result<Reply, String>, Failure> {
        let by_node = if self.is_private {
            api.look_if_known(Target::of("/v1/agent/dns/", service))
                .await?
        } else {
            None
        };
        Ok(match by_node {
            Some(ReadResult::Seen { value, .. }) => Ok(value),
            Some(ReadResult::Denied(reason) | ReadResult::Failed(reason)) => Err(reason),
            None => {
                ask(
                    &self.host,
                    self.port,
                    &format!("{service}.service.{}.", self.domain),
                )
                .await
            }
        })
    }
}
