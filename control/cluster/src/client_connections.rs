//! Counts open connections by client address, so that one address cannot take all of them.
//!
//! Used by the HTTP ports and by the port between nodes.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;

/// The number of open connections by client address; clones share it.
#[derive(Clone, Default)]
pub struct ClientConnections(Arc<Mutex<HashMap<IpAddr, Counts>>>);

#[derive(Default)]
struct Counts {
    ordinary: usize,
    apart: usize,
}

/// Marks a response that occupies its connection indefinitely. It does not count against the
/// client's ordinary connections.
#[derive(Clone, Copy)]
pub struct CountedApart;

/// Counts as one connection until it is dropped.
pub struct ConnectionPermit {
    clients: ClientConnections,
    /// The client's address.
    pub address: IpAddr,
    is_apart: AtomicBool,
}

impl ClientConnections {
    /// Counts a connection; `None` if the address already has `max`.
    pub fn enter(&self, address: IpAddr, max: usize) -> Option<ConnectionPermit> {
        let mut counts = self.0.lock();
        let counts = counts.entry(address).or_default();
        if counts.ordinary >= max {
            return None;
        }
        counts.ordinary += 1;
        Some(ConnectionPermit {
            clients: self.clone(),
            address,
            is_apart: AtomicBool::new(false),
        })
    }
}

impl ConnectionPermit {
    /// Counts the connection apart from the ordinary ones, unless the address already has `max` of
    /// that kind.
    pub fn count_apart(&self, max: usize) {
        if let Some(counts) = self.clients.0.lock().get_mut(&self.address)
            && counts.apart < max
            && !self.is_apart.swap(true, Relaxed)
        {
            counts.ordinary -= 1;
            counts.apart += 1;
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut all = self.clients.0.lock();
        let Some(counts) = all.get_mut(&self.address) else {
            return;
        };
        match self.is_apart.get_mut() {
            true => counts.apart -= 1,
            false => counts.ordinary -= 1,
        }
        if counts.ordinary + counts.apart == 0 {
            all.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_that_count_apart_have_a_limit_of_their_own() {
        let clients = ClientConnections::default();
        let enter = || {
            clients
                .enter([127, 0, 0, 1].into(), 1)
                .inspect(|permit| permit.count_apart(1))
        };
        let permits = [enter(), enter(), enter()];
        assert_eq!(permits.map(|permit| permit.is_some()), [true, true, false]);
        assert!(clients.0.lock().is_empty());
    }
}
