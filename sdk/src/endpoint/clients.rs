//! Tells the failures that one client causes from those of the endpoint. Pure.
//!
//! A proxy for the public calls an endpoint for many clients. One of them may send only requests
//! that fail, or give each up early. That says nothing about an endpoint that serves the others.
//!
//! `History::blames_key` does the like for hash keys, but trusts only the last good call. Keys are
//! not hostile, and with two good calls a rare key would excuse the failures of a frequent one.

use std::net::IpAddr;
use std::num::NonZeroU16;

use super::failure::Class;

/// How long a good call shows that the endpoint works.
const PROOF_FOR_MS: u64 = 10_000;

/// The fingerprint of a client's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientId(NonZeroU16);

impl ClientId {
    pub(crate) fn of(address: IpAddr) -> Self {
        /// The largest prime that fits into 16 bits.
        const MODULUS: u64 = 65_521;

        let number = match address.to_canonical() {
            IpAddr::V4(address) => u64::from(address.to_bits()),
            // A host chooses the second half of its address freely.
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        };
        Self(NonZeroU16::MIN.saturating_add((number % MODULUS) as u16))
    }
}

/// The clients of the last calls to one endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clients {
    /// The last two clients with a good call, newest first. With one, a client could displace the
    /// others by a good call of its own.
    served: [Option<Served>; 2],
    /// The last clients with a bad call, newest first.
    failed: [Option<ClientId>; 4],
}

#[derive(Clone, Copy, Debug)]
struct Served {
    client: ClientId,
    at_ms: u64,
}

impl Clients {
    /// Notes a call. Returns whether its client is at fault and not the endpoint: the client failed
    /// before, while the endpoint serves another one.
    pub(super) fn blames(&mut self, client: ClientId, class: Class, now_ms: u64) -> bool {
        if class == Class::Good {
            if self.served[0].is_some_and(|newest| newest.client != client) {
                self.served[1] = self.served[0];
            }
            let at_ms = now_ms;
            self.served[0] = Some(Served { client, at_ms });
            return false;
        }

        // The good call of a client proves nothing once the same client fails.
        if class == Class::Failed {
            for slot in &mut self.served {
                slot.take_if(|served| served.client == client);
            }
        }

        // The first bad call of a client always counts against the endpoint.
        if !self.failed.contains(&Some(client)) {
            self.failed.rotate_right(1);
            self.failed[0] = Some(client);
            return false;
        }

        let mut served = self.served.iter().flatten();
        served.any(|served| served.client != client && now_ms <= served.at_ms + PROOF_FOR_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(address: &str) -> ClientId {
        ClientId::of(address.parse().unwrap())
    }

    #[test]
    fn a_client_is_at_fault_while_another_is_served() {
        let hostile = client("192.0.2.1");
        let other = client("192.0.2.2");
        let mut clients = Clients::default();
        clients.blames(other, Class::Good, 0);
        assert!(!clients.blames(hostile, Class::Failed, 1));

        for class in [Class::Failed, Class::NotFound, Class::Silent] {
            clients.blames(hostile, Class::Good, 2);
            assert!(clients.blames(hostile, class, 3), "{class:?}");
        }
        assert!(!clients.blames(hostile, Class::Failed, PROOF_FOR_MS + 1));
    }

    #[test]
    fn the_endpoint_is_at_fault_when_all_its_clients_fail() {
        let both = [client("192.0.2.1"), client("192.0.2.2")];
        let mut clients = Clients::default();
        for client in both {
            clients.blames(client, Class::Good, 0);
        }
        for client in both.repeat(3) {
            assert!(!clients.blames(client, Class::Failed, 1));
        }
    }

    #[test]
    fn a_network_of_ipv6_is_one_client() {
        assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:2"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
    }
}
