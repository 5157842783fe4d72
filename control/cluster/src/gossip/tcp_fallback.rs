//! Decides which datagrams of gossip also travel over TCP, because UDP does not get through. Pure.
//!
//! A ping without a response is repeated over TCP, so a member that responds there is not suspected.
//! From then on that member gets every datagram both ways, until it responds over UDP again. A node
//! to which no member responds over UDP does so for all of them.

use std::collections::HashMap;
use std::net::SocketAddr;

/// The number of probes in a row after which UDP to a member counts as closed, and not as lossy.
const CLOSED_AFTER: usize = 3;
/// The most probes that it takes to find UDP closed to all members.
const ALL_CLOSED_AFTER_MAX: usize = 30;

/// How a datagram has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Udp,
    Tcp,
}

/// The probe that is under way.
struct Probe {
    to: SocketAddr,
    /// The ping, until it has been sent over TCP.
    ping: Option<Vec<u8>>,
    /// The better of the protocols over which the member has responded.
    response: Option<Protocol>,
}

#[derive(Default)]
pub(super) struct TcpFallback {
    probe: Option<Probe>,
    /// For each member, the number of its last probes to which it has responded only over TCP.
    only_tcp: HashMap<SocketAddr, usize>,
    /// The same for all members together.
    only_tcp_in_all: usize,
    is_udp_closed: bool,
}

impl TcpFallback {
    /// Records a ping, which ends the probe before it. `others` is the number of members that are
    /// up. Returns the member of that earlier probe, if UDP to it has just turned out to be closed.
    pub(super) fn begin_probe(
        &mut self,
        to: SocketAddr,
        ping: &[u8],
        others: usize,
    ) -> Option<SocketAddr> {
        let closed = self.end_probe(others);
        self.probe = Some(Probe {
            to,
            ping: (!self.is_needed_for(to)).then(|| ping.to_vec()),
            response: None,
        });
        closed
    }

    fn end_probe(&mut self, others: usize) -> Option<SocketAddr> {
        // A member that does not respond at all says nothing about UDP.
        let probe = self.probe.take()?;
        if probe.response? == Protocol::Udp {
            self.only_tcp.remove(&probe.to);
            self.only_tcp_in_all = 0;
            self.is_udp_closed = false;
            return None;
        }

        // Members are probed in shuffled rounds, so any two rounds' worth of probes include each.
        self.only_tcp_in_all += 1;
        let enough = (2 * others).clamp(CLOSED_AFTER, ALL_CLOSED_AFTER_MAX);
        self.is_udp_closed |= self.only_tcp_in_all >= enough;

        let count = self.only_tcp.entry(probe.to).or_default();
        *count += 1;
        (*count == CLOSED_AFTER).then_some(probe.to)
    }

    /// Records that a member has responded to a ping.
    pub(super) fn record_response(&mut self, from: SocketAddr, protocol: Protocol) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.to == from)
            && probe.response != Some(Protocol::Udp)
        {
            probe.response = Some(protocol);
        }
    }

    /// The ping to repeat over TCP, when the time for a response over UDP is over.
    pub(super) fn take_overdue_ping(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        let probe = self.probe.as_mut().filter(|it| it.response.is_none())?;
        Some((probe.to, probe.ping.take()?))
    }

    /// Whether a member gets its datagrams over TCP too.
    pub(super) fn is_needed_for(&self, member: SocketAddr) -> bool {
        self.is_udp_closed || self.only_tcp.contains_key(&member)
    }

    /// Whether the members respond to this node only over TCP.
    pub(super) fn is_udp_closed(&self) -> bool {
        self.is_udp_closed
    }

    pub(super) fn forget(&mut self, member: SocketAddr) {
        self.only_tcp.remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u16) -> SocketAddr {
        ([10, 0, 0, 1], number).into()
    }

    /// Probes one of two members, and returns what the probe before it has found.
    fn probe(fallback: &mut TcpFallback, to: u16, responses: &[Protocol]) -> Option<SocketAddr> {
        let closed = fallback.begin_probe(member(to), b"ping", 2);
        for protocol in responses {
            fallback.record_response(member(to), *protocol);
        }
        closed
    }

    #[test]
    fn a_ping_is_repeated_once_and_only_without_a_response() {
        let mut fallback = TcpFallback::default();
        probe(&mut fallback, 1, &[Protocol::Udp]);
        assert_eq!(fallback.take_overdue_ping(), None);

        probe(&mut fallback, 1, &[]);
        let ping = (member(1), b"ping".to_vec());
        assert_eq!(fallback.take_overdue_ping(), Some(ping));
        assert_eq!(fallback.take_overdue_ping(), None);
    }

    #[test]
    fn one_member_without_udp_gets_tcp_until_udp_works_again() {
        let mut fallback = TcpFallback::default();
        let mut closed = Vec::new();
        for _ in 0..10 {
            closed.extend(probe(&mut fallback, 1, &[Protocol::Tcp]));
            closed.extend(probe(&mut fallback, 2, &[Protocol::Udp]));
        }
        assert_eq!(closed, [member(1)]);
        assert!(fallback.is_needed_for(member(1)) && !fallback.is_needed_for(member(2)));
        assert!(!fallback.is_udp_closed());

        probe(&mut fallback, 1, &[Protocol::Udp, Protocol::Tcp]);
        probe(&mut fallback, 2, &[]);
        assert!(!fallback.is_needed_for(member(1)));
    }

    #[test]
    fn udp_is_closed_when_no_member_responds_over_it() {
        let mut fallback = TcpFallback::default();
        for to in [1, 2, 2, 1] {
            probe(&mut fallback, to, &[Protocol::Tcp]);
            assert!(!fallback.is_udp_closed());
        }

        probe(&mut fallback, 1, &[Protocol::Udp]);
        assert!(fallback.is_udp_closed() && fallback.is_needed_for(member(3)));
        probe(&mut fallback, 2, &[]);
        assert!(!fallback.is_udp_closed());
    }
}
