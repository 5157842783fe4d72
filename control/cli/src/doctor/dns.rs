//! Queries the node's DNS server from where its clients are: from here, or from its own host if it
//! listens on loopback.

use std::net::SocketAddr;

use callboard_common::dns_probe::ask;

pub(super) use callboard_common::dns_probe::Reply;
use serde::Deserialize;

use crate::client::{Api, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};

/// What the `DebugConfig` of a node says about DNS.
#[derive(Debug, Default, Deserialize)]
pub(super) struct DnsSettings {
    /// -1 if there is no DNS server.
    #[serde(rename = "DNSPort")]
    port: Option<i64>,
    #[serde(rename = "DNSDomain")]
    domain: Option<String>,
    #[serde(rename = "DNSAddrs")]
    listeners: Option<Vec<String>>,
}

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
    pub(super) fn of(host: &str, settings: &DnsSettings) -> Option<DnsServer> {
        let port = u16::try_from(settings.port?)
            .ok()
            .filter(|port| *port > 0)?;
        let domain = settings.domain.as_deref().unwrap_or("consul");
        let domain = domain.trim_end_matches('.').to_owned();

        let host_ip = host.trim_matches(['[', ']']).parse().ok();
        let is_out_of_reach =
            |address: SocketAddr| address.ip().is_loopback() && Some(address.ip()) != host_ip;
        let is_private = settings.listeners.as_ref().is_some_and(|all| {
            all.iter()
                .all(|listener| listener.parse().is_ok_and(is_out_of_reach))
        });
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
