//! The settings of the inbound port, as a file or the flags give them.

use schemars::JsonSchema;
use serde::Deserialize;

use super::address::ListenAddress;
use super::settings::InboundConfig;
use super::upstream::Protocol;
use super::value::{Listen, Parsed, ProxyProtocol};
use crate::error::Error;

/// A port in front of the local application: it limits requests, tells callers the load, and lets
/// requests in flight finish in a drain.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct InboundLayer {
    /// Address for callers, such as `0.0.0.0:21000`. Default: no such port.
    #[schemars(with = "Option<String>")]
    listen: Option<Listen>,
    /// Protocol of the application: `http`, `http1`, `http2`, `grpc` or `tcp`. It is registered,
    /// so that callers follow it. Default: `http`, which is HTTP/2 for gRPC and where
    /// `service-defaults` say so.
    #[schemars(with = "Option<String>")]
    protocol: Option<Parsed<Protocol>>,
    /// Concurrent requests; further ones are refused with 503, and their callers try another
    /// instance. Default: no limit.
    requests_max: Option<u32>,
    /// Whether callers need a certificate of the registry's CA, and the permission of its
    /// intentions. Default: false.
    #[serde(default)]
    mesh: bool,
    /// With `mesh`: exact paths whose GET and HEAD need no certificate, such as `/metrics`.
    /// Default: none.
    #[serde(default)]
    expose: Vec<String>,
    /// Where the application listens: `ADDRESS:PORT` or `unix:/PATH`. Default: `service.port` on
    /// 127.0.0.1.
    #[schemars(with = "Option<String>")]
    application: Option<Listen>,
    /// Whether connections begin with a header of the PROXY protocol, as load balancers send it:
    /// the log then has the address of the client. Default: false.
    #[serde(default)]
    accept_proxy_protocol: bool,
    /// With `protocol = "tcp"`: begins each connection to the application with the client's
    /// address, as a header of the PROXY protocol, `v1` or `v2`. Default: no header.
    send_proxy_protocol: Option<ProxyProtocol>,
}

impl InboundLayer {
    /// The settings that flags can give.
    pub(super) fn at(listen: Option<Listen>, mesh: bool) -> Self {
        Self {
            listen,
            mesh,
            ..Self::default()
        }
    }

    /// Merges two layers. This one can only have what [`InboundLayer::at`] sets.
    pub(super) fn or(self, lower: Self) -> Self {
        Self {
            listen: self.listen.or(lower.listen),
            mesh: self.mesh || lower.mesh,
            ..lower
        }
    }

    /// Validates the `inbound` table, which configures the port in front of the local application,
    /// and fills in its defaults. Returns `None` if no such port is configured. `has_service` says
    /// whether the settings name that application, in `service.name`.
    pub(super) fn finish(self, has_service: bool) -> Result<Option<InboundConfig>, Error> {
        // Without `listen` these settings would silently have no effect, so that is an error.
        let has_port_settings =
            self.protocol.is_some() || self.requests_max.is_some() || !self.expose.is_empty();
        let listen = match self.listen {
            None if has_port_settings => {
                return Err(Error::usage(
                    "inbound needs the address for callers: inbound.listen",
                ));
            }
            None => return Ok(None),
            Some(Listen(ListenAddress::Tcp(address))) => address,
            Some(Listen(other)) => {
                return Err(Error::usage(format!(
                    "inbound.listen must be an address with a port, not {other}"
                )));
            }
        };

        if !has_service {
            return Err(Error::usage(
                "inbound.listen is given, but no service: service.name",
            ));
        }
        if self.requests_max == Some(0) {
            return Err(Error::usage("inbound.requests_max must be at least 1"));
        }
        let protocol = self
            .protocol
            .map(|Parsed(protocol)| protocol)
            .unwrap_or_default();
        check_exposed_paths(&self.expose, protocol)?;

        Ok(Some(InboundConfig {
            listen,
            protocol,
            requests_max: self.requests_max.unwrap_or(u32::MAX),
            mesh: self.mesh,
            expose: self.expose,
            application: self.application.map(|Listen(address)| address),
            accept_proxy_protocol: self.accept_proxy_protocol,
            send_proxy_protocol: self.send_proxy_protocol,
        }))
    }
}

fn check_exposed_paths(paths: &[String], protocol: Protocol) -> Result<(), Error> {
    for path in paths {
        let is_exact = path.starts_with('/') && !path.contains(['?', '*']);
        if !is_exact {
            return Err(Error::usage(format!(
                "inbound.expose takes exact paths such as /metrics, not {path:?}"
            )));
        }
    }

    if protocol == Protocol::Tcp && !paths.is_empty() {
        return Err(Error::usage(
            "inbound.expose needs an HTTP protocol, because TCP has no paths",
        ));
    }
    Ok(())
}
