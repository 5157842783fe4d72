//! The settings of the inbound port, as a file or the flags give them.

use std::str::FromStr;

use serde::{Deserialize, Deserializer};

use super::address::ListenAddress;
use super::calls::CallConfig;
use super::service::{Role, missing_port};
use super::settings::{InboundConfig, InboundListen};
use super::table::table;
use super::trusted_edge::TrustedEdge;
use super::upstream::Protocol;
use super::value::{Listen, NumberOrText, Parsed, ProxyProtocol, address_text, schema_as};
use crate::error::Error;

table! {
    /// A port in front of the local application: it limits requests, tells callers the load, and
    /// lets requests in flight finish in a drain.
    #[derive(clap::Args)]
    pub(crate) struct InboundLayer {
        /// Address for callers, such as `0.0.0.0:21000`, or `auto` for a free port on the
        /// registered address. Default: `auto` with `service.port = "auto"`, `protocol`,
        /// `requests_max`, `mesh` or `expose`, but without `mesh` no raw TCP for other hosts;
        /// otherwise no such port.
        #[arg(
            id = "inbound", long = "inbound", value_name = "ADDRESS:PORT",
            env = "CALLBOARD_SIDECAR_INBOUND", help_heading = "Inbound port",
            help = "Accept the application's callers at this address, which is registered \
                instead of its port; auto is a free port on the registered address [default: \
                auto with --port auto or a flag below]"
        )]
        pub(super) listen: Option<InboundAddress>,

        /// Protocol of the application: `http`, `http1`, `http2`, `grpc` or `tcp`. It is
        /// registered, so that callers follow it. Default: what `service-defaults` say, else HTTP.
        #[arg(
            long, value_name = "PROTOCOL", env = "CALLBOARD_SIDECAR_PROTOCOL",
            help_heading = "Inbound port",
            help = "Protocol of the application, which callers follow: http, http1, http2, \
                grpc or tcp [default: what service-defaults say, else HTTP]"
        )]
        pub(super) protocol: Option<Parsed<Protocol>>,

        /// Whether callers need a certificate of the registry's CA, and the permission of its
        /// intentions. Default: false.
        #[serde(default)]
        #[arg(
            long, help_heading = "Inbound port",
            help = "Require mutual TLS and an intention from callers; without a port, wait \
                for the certificate for calls"
        )]
        pub(super) mesh: bool,

        /// With `mesh`: whether the application may also listen on the address of its host, because
        /// a firewall closes its port. Default: false; `callboard status` then lists an open port.
        #[serde(default)]
        #[arg(
            long, help_heading = "Inbound port",
            help = "With --mesh: do not report an application that listens on all addresses, \
                because a firewall closes its port"
        )]
        pub(super) allow_open_port: bool,

        /// With `mesh`: exact paths whose GET and HEAD need no certificate, such as `/metrics`.
        /// Default: none.
        #[serde(default)]
        #[arg(
            long, value_name = "PATH", env = "CALLBOARD_SIDECAR_EXPOSE", value_delimiter = ',',
            help_heading = "Inbound port",
            help = "With --mesh: path whose GET needs no certificate, such as /metrics; repeatable"
        )]
        pub(super) expose: Vec<String>,

        /// The edges that are left out of `X-Forwarded-For`, so that it ends with their visitor:
        /// names of services in the mesh, and networks outside it. Default: `edge`, 127.0.0.1 and
        /// `::1`.
        #[arg(
            long = "trusted-edge", value_name = "NAME|NETWORK",
            env = "CALLBOARD_SIDECAR_TRUSTED_EDGES", value_delimiter = ',',
            help_heading = "Inbound port",
            help = "Edge to leave out of X-Forwarded-For: its name in the mesh, or else its \
                network; repeatable [default: edge, and loopback]"
        )]
        pub(super) trusted_edges: Option<Vec<Parsed<TrustedEdge>>>,

        /// Concurrent requests; further ones are refused with 503, and their callers try another
        /// instance. Default: no limit.
        #[arg(
            long, value_name = "COUNT", env = "CALLBOARD_SIDECAR_REQUESTS_MAX",
            help_heading = "Inbound port",
            help = "Concurrent requests; callers send further ones to another instance \
                [default: no limit]"
        )]
        pub(super) requests_max: Option<u32>,

        /// Whether the application gets no more requests than it can serve, once some are lost in
        /// its queue. Default: `calls.overload_limit`.
        #[arg(skip)]
        pub(super) overload_limit: Option<bool>,

        /// Where the application listens: `ADDRESS:PORT` or `unix:/PATH`. Default: `service.port`
        /// on 127.0.0.1, or on `::1` if a check finds it only there.
        #[arg(skip)]
        pub(super) application: Option<Listen>,

        /// Whether connections begin with a header of the PROXY protocol, as load balancers send
        /// it: the log then has the address of the client. Default: false.
        #[serde(default)]
        #[arg(skip)]
        pub(super) accept_proxy_protocol: bool,

        /// With `protocol = "tcp"`: begins each connection to the application with the client's
        /// address, as a header of the PROXY protocol, `v1` or `v2`. Default: no header.
        #[arg(skip)]
        pub(super) send_proxy_protocol: Option<ProxyProtocol>,
    }
}

/// Where the inbound port listens, as it is written.
#[derive(Debug, Clone)]
pub(crate) enum InboundAddress {
    Auto,
    Given(ListenAddress),
}

impl FromStr for InboundAddress {
    type Err = <ListenAddress as FromStr>::Err;

    fn from_str(text: &str) -> Result<InboundAddress, Self::Err> {
        match text {
            "auto" => Ok(InboundAddress::Auto),
            _ => text.parse().map(InboundAddress::Given),
        }
    }
}

impl<'de> Deserialize<'de> for InboundAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        address_text(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

schema_as!(InboundAddress => NumberOrText);

impl InboundLayer {
    /// Validates the `inbound` table, which configures the port in front of the local application,
    /// and fills in its defaults. Returns `None` if the application has no such port.
    pub(super) fn finish(
        self,
        role: &Role,
        calls: &CallConfig,
    ) -> Result<Option<InboundConfig>, Error> {
        let has_port_protocol = matches!(role, Role::Instance(service)
            if service.ports.iter().any(|named| named.protocol.is_some()));
        // `mesh` is not among these, because it also gives a certificate to a mere caller.
        let needs_port = self.listen.is_some()
            || has_port_protocol
            || self.protocol.is_some()
            || self.requests_max.is_some()
            || !self.expose.is_empty();
        let service = match role {
            Role::Instance(service) if needs_port || self.mesh || service.port == 0 => service,
            Role::Caller(name) if needs_port => return Err(missing_port(name)),
            Role::Unnamed if needs_port || self.mesh => {
                return Err(Error::Usage {
                    message: "inbound settings are given, but no service: service.name".to_owned(),
                    hint: Some("name the application, such as --service web".to_owned()),
                });
            }
            Role::Instance(_) | Role::Caller(_) | Role::Unnamed => return Ok(None),
        };

        let listen = match self.listen {
            None => InboundListen::Implied,
            Some(InboundAddress::Auto) => InboundListen::Auto,
            Some(InboundAddress::Given(ListenAddress::Tcp(address))) => {
                InboundListen::Given(address)
            }
            Some(InboundAddress::Given(other)) => {
                return Err(Error::usage(format!(
                    "inbound.listen must be an address with a port, not {other}"
                )));
            }
        };
        let has_fixed_port = listen.given().is_some_and(|address| address.port() != 0);
        if !has_fixed_port && service.published_port.is_some() {
            return Err(Error::Usage {
                message: "published_port needs a fixed inbound port".to_owned(),
                hint: Some("add --inbound 0.0.0.0:21000, and publish that port".to_owned()),
            });
        }
        if service.port == 0 && self.application.is_some() {
            return Err(Error::usage(
                "inbound.application contradicts service.port = \"auto\"",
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
            port_name: None,
            listen,
            protocol,
            requests_max: self.requests_max.unwrap_or(u32::MAX),
            overload_limit: self.overload_limit.unwrap_or(calls.overload_limit),
            mesh: self.mesh,
            expose: self.expose,
            trusted_edges: match self.trusted_edges {
                Some(edges) => edges.into_iter().map(|Parsed(edge)| edge).collect(),
                None => TrustedEdge::defaults(),
            },
            allow_open_port: self.allow_open_port,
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
