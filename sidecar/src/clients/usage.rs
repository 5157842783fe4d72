//! What each client of the edge has in use, so that one cannot take what the others need.
//!
//! A client is an IPv4 address, or a network of IPv6 addresses. All workers share the counts.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;

use super::capacity::Closable;
use super::limits::{Limit, ReachedLimits};

/// The requests that a client may cancel before their responses. Each costs an instance some work
/// and, over HTTP/2, its client next to nothing.
const CANCELLED_MAX: u32 = 500;
/// How many of those are forgotten each second.
const FORGOTTEN_MAX: u32 = 50;

/// The clients that have something in use.
#[derive(Default)]
pub(crate) struct Clients(Mutex<HashMap<IpAddr, Arc<Usage>>>);

/// The counts of one client.
#[derive(Default)]
pub(crate) struct Usage {
    connections: AtomicU32,
    requests: AtomicU32,
    cancelled: AtomicU32,
    pub(crate) closable: Closable,
    /// Held while a worker signs a handshake for this client.
    pub(crate) signing: tokio::sync::Mutex<()>,
}

/// Why a client may not begin a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OverLimit {
    #[error("the client has {0} requests in flight, the limit set by client_requests_max")]
    Requests(u32),
    #[error("the client has cancelled {CANCELLED_MAX} requests in a short time")]
    Cancelled,
}

/// Counts a connection until it is dropped.
pub(crate) struct ConnectionSlot(Arc<Usage>);

/// Counts a request until it is dropped.
pub(crate) struct RequestSlot(Arc<Usage>);

impl Clients {
    /// Returns the counts of the client with this address.
    pub(crate) fn usage_of(&self, address: IpAddr) -> Arc<Usage> {
        let client = match address {
            IpAddr::V4(_) => address,
            // A host chooses the second half of its address freely.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        };
        Arc::clone(self.0.lock().entry(client).or_default())
    }

    /// Forgets some cancelled requests, and the clients that have left. Called once a second.
    pub(crate) fn sweep(&self) {
        self.0.lock().retain(|_, usage| {
            let forget = |count: u32| (count > 0).then(|| count.saturating_sub(FORGOTTEN_MAX));
            let had_cancelled = usage.cancelled.try_update(Relaxed, Relaxed, forget);
            had_cancelled.is_ok() || Arc::strong_count(usage) > 1
        });
    }
}

impl Usage {
    /// Counts a new connection. If the client has `max` already, it replaces an idle one, because
    /// many users may share an address. Returns none if there is no such connection.
    pub(crate) fn connect(
        self: Arc<Usage>,
        max: u32,
        reached: &ReachedLimits,
    ) -> Option<ConnectionSlot> {
        if add_within(&self.connections, max) {
            return Some(ConnectionSlot(self));
        }
        reached.record(Limit::ClientConnections);

        // A client does not repeat the first request of a connection.
        let has_closed = self
            .closable
            .close_longest_idle(1, |state, _| state.activity() > 0);
        // The replaced connections count until their workers have closed them.
        let is_admitted = has_closed && add_within(&self.connections, max.saturating_mul(2));
        is_admitted.then(|| ConnectionSlot(self))
    }

    /// Counts a new request, of which the client may have `max` in flight.
    pub(crate) fn begin_request(self: Arc<Usage>, max: u32) -> Result<RequestSlot, OverLimit> {
        if self.cancelled.load(Relaxed) >= CANCELLED_MAX {
            return Err(OverLimit::Cancelled);
        }
        if !add_within(&self.requests, max) {
            return Err(OverLimit::Requests(max));
        }
        Ok(RequestSlot(self))
    }
}

fn add_within(count: &AtomicU32, max: u32) -> bool {
    let added = count.try_update(Relaxed, Relaxed, |count| (count < max).then(|| count + 1));
    added.is_ok()
}

impl ConnectionSlot {
    pub(crate) fn usage(&self) -> &Arc<Usage> {
        &self.0
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

impl RequestSlot {
    /// Ends a request that its client has given up before the response.
    pub(crate) fn cancel(self) {
        self.0.cancelled.fetch_add(1, Relaxed);
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_of_ipv6_shares_its_connections() {
        let clients = Clients::default();
        let connect = |address: &str| {
            clients
                .usage_of(address.parse().unwrap())
                .connect(1, &ReachedLimits::default())
        };

        let first = connect("2001:db8::1").unwrap();
        assert!(connect("2001:db8::2").is_none());
        assert!(connect("2001:db8:0:1::1").is_some());
        drop(first);
        assert!(connect("2001:db8::2").is_some());
    }

    #[test]
    fn cancelled_requests_outlast_the_connection_and_are_forgotten_in_time() {
        let clients = Clients::default();
        let begin = || clients.usage_of([192, 0, 2, 1].into()).begin_request(1);
        for _ in 0..CANCELLED_MAX {
            begin().unwrap().cancel();
        }
        assert_eq!(begin().err(), Some(OverLimit::Cancelled));

        clients.sweep();
        assert!(begin().is_ok());
        for _ in 0..CANCELLED_MAX / FORGOTTEN_MAX {
            clients.sweep();
        }
        assert!(clients.0.lock().is_empty());
    }
}
