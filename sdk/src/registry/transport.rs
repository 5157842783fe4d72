//! The way to the registry's servers: their list, their protocols and the connections to them.
//!
//! Watches share one HTTP/2 connection where the server supports it. The methods that send
//! requests are in `failover` and `streaming`, those for the token in `token_renewal`. Used by
//! [`crate::Client`], `watch` and `registration`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use http_body_util::Full;
use tokio::time::Instant;

use super::connection_limits::{ConnectionLimits, Turn};
use super::http2_detection::{ServerProtocol, detect_protocol};
use super::login::Login;
use super::round_trip::Requester;
use super::servers::{Refresh, Server, Servers};
use crate::error::Error;
use crate::net::{
    self, Address, Dialer, Ping, Pool, PoolSettings, Protocol, Resolver, Tasks, TokenFile,
};

/// The keep-alive pings by which blocking queries notice a server that has stopped responding.
const PING: Ping = Ping {
    interval: Duration::from_millis(2500),
    timeout: Duration::from_secs(2),
    while_idle: true,
};

/// The maximum number of idle connections to one server.
const IDLE_CONNECTIONS_MAX: usize = 8;

/// Settings of a [`Transport`].
#[derive(Debug, Clone)]
pub(crate) struct TransportSettings {
    /// The servers, in the order in which they are tried until their latencies are known.
    pub servers: Vec<Address>,
    /// The ACL token.
    pub token: Option<HeaderValue>,
    /// The `Authorization` header, for a proxy in front of the servers.
    pub authorization: Option<HeaderValue>,
    /// The time allowed for opening a connection.
    pub connect_timeout: Duration,
    /// How connections are opened.
    pub dialer: Dialer,
    /// Whether blocking queries share a connection where the server supports HTTP/2.
    pub multiplex: bool,
    /// The DNS server that resolves the servers' names; the system's when unset.
    #[cfg(feature = "dns")]
    pub name_server: Option<std::net::SocketAddr>,
}

impl TransportSettings {
    /// Builds the resolver of the servers' names; none if no name has to be resolved.
    fn resolver(&self) -> Option<Resolver> {
        let has_names = self
            .servers
            .iter()
            .any(|server| server.socket().is_none() && !server.is_unix());
        if !has_names || !self.dialer.is_network() {
            return None;
        }

        #[cfg(feature = "dns")]
        if let Some(name_server) = self.name_server {
            return Some(Resolver::At(name_server));
        }
        Some(Resolver::System)
    }
}

/// Sends requests to the registry's servers.
#[derive(Debug)]
pub(crate) struct Transport {
    pub(super) servers: Servers,
    pub(super) requester: Requester,
    connect_timeout: Duration,
    dialer: Dialer,
    multiplex: bool,
    /// By the ID of the server.
    pub(super) http1_pool: Pool<u32, Full<Bytes>>,
    /// For watches, by the ID of the server and the number of the connection.
    pub(super) http2_pool: Pool<(u32, u32), Full<Bytes>>,
    pub(super) limits: ConnectionLimits,
}

impl Transport {
    /// Builds a transport. Opens no connection yet.
    ///
    /// # Errors
    /// [`Error::Config`] when there is no server.
    pub(crate) fn new(settings: TransportSettings) -> Result<Self, Error> {
        if settings.servers.is_empty() {
            return Err(Error::Config {
                setting: "servers",
                reason: "at least one server is required".into(),
            });
        }

        let resolver = settings.resolver();
        let http1 = PoolSettings {
            connect_timeout: settings.connect_timeout,
            idle_max: IDLE_CONNECTIONS_MAX,
            dialer: settings.dialer.clone(),
            ..PoolSettings::default()
        };
        let http2 = PoolSettings {
            protocol: Protocol::Http2,
            ..http1.clone()
        };

        Ok(Self {
            servers: Servers::new(settings.servers, resolver),
            requester: Requester {
                token: settings.token,
                token_file: None,
                login: None,
                authorization: settings.authorization,
                tasks: Tasks::default(),
            },
            connect_timeout: settings.connect_timeout,
            dialer: settings.dialer,
            multiplex: settings.multiplex,
            http2_pool: Pool::pinging(http2, PING),
            http1_pool: Pool::new(http1),
            limits: ConnectionLimits::default(),
        })
    }

    /// Sets the sources of a token that take precedence over the token of the settings.
    pub(crate) fn with_tokens(
        mut self,
        file: Option<Arc<TokenFile>>,
        login: Option<Arc<Login>>,
    ) -> Self {
        self.requester.token_file = file;
        self.requester.login = login;
        self
    }

    /// Sets where connections are driven. Watches share them with requests, whose runtime may stop
    /// at any time.
    pub(crate) fn driven_by(mut self, tasks: Tasks) -> Self {
        self.requester.tasks = tasks;
        self
    }

    /// Returns the servers as configured.
    #[must_use]
    pub(crate) fn servers(&self) -> &[Address] {
        self.servers.addresses()
    }

    /// Closes idle connections.
    pub(crate) fn close(&self) {
        self.http1_pool.clear();
        self.http2_pool.clear();
    }

    /// Waits until a blocking query may be sent. The turn is held until its response has arrived.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        self.resolve(Refresh::IfNeeded).await;
        let Some(server) = self.preferred() else {
            return Turn::SHARED;
        };
        if !self.counts_connections(&server) {
            return Turn::SHARED;
        }

        match self.protocol(&server).await {
            ServerProtocol::Http2 { .. } => Turn::SHARED,
            ServerProtocol::Http1 => self.limits.turn().await,
        }
    }

    /// Returns whether a server may limit the connections from this address.
    pub(super) fn counts_connections(&self, server: &Server) -> bool {
        self.dialer.is_network() && !server.address.is_unix()
    }

    /// Returns the server that is tried first.
    pub(super) fn preferred(&self) -> Option<Arc<Server>> {
        self.servers.order().into_iter().next()
    }

    /// Returns whether a server is the one that is tried first.
    pub(super) fn is_preferred(&self, server: &Server) -> bool {
        self.preferred().is_some_and(|first| first.id == server.id)
    }

    /// Resolves the names of the servers if that is due, and closes the idle connections to servers
    /// that have left the list.
    pub(super) async fn resolve(&self, refresh: Refresh) {
        if self.servers.refresh(refresh).await {
            self.http1_pool.retain(|id| self.servers.contains(*id));
            self.http2_pool.retain(|(id, _)| self.servers.contains(*id));
        }
    }

    /// Returns the protocol of a server, which the first request of a watch detects.
    pub(super) async fn protocol(&self, server: &Server) -> ServerProtocol {
        if !self.multiplex {
            return ServerProtocol::Http1;
        }

        // The lock is held during the detection, so that concurrent queries share its result.
        let waiting_since = Instant::now();
        let mut detected = server.protocol.lock().await;
        if let Some(protocol) = *detected {
            return protocol;
        }

        // They share a timeout too. Otherwise each would wait for that of all before it.
        if waiting_since.elapsed() >= self.connect_timeout / 2 {
            return ServerProtocol::Http1;
        }

        let authority = server.address.authority();
        match net::open(&self.dialer, authority, server.socket, self.connect_timeout).await {
            Ok(stream) => *detected.insert(detect_protocol(stream).await),
            // The request itself will report the failure.
            Err(_) => ServerProtocol::Http1,
        }
    }
}
