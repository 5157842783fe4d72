//! The settings of the connection pool.

use std::time::Duration;

use super::dialer::Dialer;

/// The protocol of new connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// HTTP/1.1: one request at a time per connection.
    #[default]
    Http1,
    /// HTTP/2 with prior knowledge, in clear text: many requests on one connection.
    Http2,
}

/// Settings of a connection pool.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PoolSettings {
    /// The protocol.
    pub protocol: Protocol,
    /// The time allowed for opening a connection.
    pub connect_timeout: Duration,
    /// How long an idle connection is kept. Should be shorter than the keep-alive of the servers;
    /// otherwise they close first and requests meet closed connections.
    pub idle_timeout: Duration,
    /// Maximum number of idle connections per key.
    pub idle_max: usize,
    /// Maximum number of connections in total.
    pub connections_max: usize,
    /// How connections are opened.
    pub dialer: Dialer,
}

impl Default for PoolSettings {
    fn default() -> Self {
        Self {
            protocol: Protocol::Http1,
            connect_timeout: Duration::from_secs(1),
            idle_timeout: Duration::from_secs(20),
            idle_max: 256,
            connections_max: 8192,
            dialer: Dialer::Tcp,
        }
    }
}

impl PoolSettings {
    /// Sets [`protocol`](field@Self::protocol).
    #[must_use]
    pub fn protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// Sets [`connect_timeout`](field@Self::connect_timeout).
    #[must_use]
    pub fn connect_timeout(mut self, connect_timeout: Duration) -> Self {
        self.connect_timeout = connect_timeout;
        self
    }

    /// Sets [`idle_timeout`](field@Self::idle_timeout).
    #[must_use]
    pub fn idle_timeout(mut self, idle_timeout: Duration) -> Self {
        self.idle_timeout = idle_timeout;
        self
    }

    /// Sets [`idle_max`](field@Self::idle_max).
    #[must_use]
    pub fn idle_max(mut self, idle_max: usize) -> Self {
        self.idle_max = idle_max;
        self
    }

    /// Sets [`connections_max`](field@Self::connections_max).
    #[must_use]
    pub fn connections_max(mut self, connections_max: usize) -> Self {
        self.connections_max = connections_max;
        self
    }

    /// Sets [`dialer`](field@Self::dialer).
    #[must_use]
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.dialer = dialer;
        self
    }
}

/// How a silent HTTP/2 connection is checked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ping {
    /// How long a connection is silent before a ping is sent.
    pub(crate) interval: Duration,
    /// The time allowed for the acknowledgement; then the connection is closed.
    pub(crate) timeout: Duration,
    /// Whether a connection without a request is checked too.
    pub(crate) while_idle: bool,
}

impl Default for Ping {
    /// A gRPC server ends a connection that pings more often than every five minutes, or without a
    /// call (gRFC A8).
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(310),
            timeout: Duration::from_secs(20),
            while_idle: false,
        }
    }
}

impl Ping {
    /// Doubles the interval of which a server has complained, as gRPC's clients do. Several
    /// connections with that interval double it only once.
    pub(super) fn back_off(&mut self, refused: Duration) {
        let interval = refused.saturating_mul(2);
        if interval > self.interval {
            tracing::warn!(
                ?interval,
                "a server allows fewer pings; new connections ping less often"
            );
            self.interval = interval;
        }
    }

    /// Pings after `interval`, and waits as long for the acknowledgement, or the default time if that
    /// is shorter.
    pub(crate) fn every(interval: Duration) -> Self {
        let default = Self::default();
        Self {
            interval,
            timeout: default.timeout.min(interval),
            ..default
        }
    }
}

/// Limits on the connections to one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Connections that are open or being opened.
    pub connections: u32,
    /// Connections that are being opened; a request waits for each.
    pub opening: u32,
    /// The time allowed for opening one; the pool's own when unset.
    pub connect_timeout: Option<Duration>,
}

impl Bounds {
    /// No limits except those of the pool.
    pub const NONE: Self = Self {
        connections: u32::MAX,
        opening: u32::MAX,
        connect_timeout: None,
    };
}
