//! The datagrams of the gossip task: their kinds, who handles each, and over which protocol they
//! are sent.

use std::net::SocketAddr;
use std::time::Instant;

use foca::{Codec as _, Header, Message, PostcardCodec};
use tracing::{debug, warn};

use super::GossipTask;
use crate::gossip::coordinate_probe::ProbeResult;
use crate::gossip::member_info::MemberInfo;
use crate::gossip::tcp_fallback::Protocol;

/// The first byte of a datagram: which part of this module it is for.
const FOCA: u8 = 1;
const PROBE: u8 = 2;
/// What a member states about itself.
const STATEMENT: u8 = 3;

impl GossipTask {
    /// Decrypts a datagram that has arrived over UDP, and handles it.
    pub(super) fn receive(&mut self, datagram: &[u8], from: SocketAddr) {
        let keyring = self.outbox.keyring.clone();
        let Some(plain) = keyring.decrypt(datagram) else {
            debug!(%from, "dropped a gossip datagram that no key of this node decrypts");
            return;
        };
        let Some((&PROBE, message)) = plain.split_first() else {
            return self.dispatch(&plain, Protocol::Udp);
        };

        // The probe measures round trips for the network coordinates, so it never uses TCP.
        let probe = self.probe.as_mut();
        match probe.map(|probe| probe.receive(message, Instant::now())) {
            Some(ProbeResult::Reply(reply)) => self.probe_messages.push((from, reply)),
            Some(ProbeResult::Moved(coordinate)) => {
                self.outputs.coordinate.send_replace(coordinate);
            }
            Some(ProbeResult::Ignored) | None => {}
        }
    }

    /// Passes a datagram on by its first byte: to foca (SWIM), or to the store of what members
    /// state about themselves.
    pub(super) fn dispatch(&mut self, datagram: &[u8], protocol: Protocol) {
        match datagram.split_first() {
            Some((&FOCA, packet)) => self.receive_packet(packet, protocol),
            Some((&STATEMENT, statements)) => self.statements.receive(statements),
            // An unknown kind of message, as a later Callboard release may send, is ignored.
            _ => {}
        }
    }

    fn receive_packet(&mut self, packet: &[u8], protocol: Protocol) {
        if let Some(Header { src, message, .. }) = header(packet) {
            // foca would merge the members of two clusters. Client agents move to a new cluster
            // one by one, and must not lose each other meanwhile.
            let involves_server = src.is_server() || self.foca.identity().is_server();
            if involves_server && self.meet(&src).is_some() {
                return;
            }

            if matches!(message, Message::Ack(_)) {
                self.fallback.record_response(src.gossip, protocol);
            }
            if protocol == Protocol::Tcp {
                self.reply_over_tcp = Some(src.gossip);
            }
        }

        if let Err(error) = self.foca.handle_data(packet, &mut self.runtime) {
            debug!(
                error = &error as &dyn std::error::Error,
                "ignored a malformed gossip datagram"
            );
        }
    }

    /// Sends what foca and the task have queued.
    pub(super) async fn send_queued(&mut self) {
        // Probes go first, because their round-trip time is measured.
        for (to, message) in std::mem::take(&mut self.probe_messages) {
            let probe = datagram(PROBE, &message);
            self.outbox.send_over_udp(&probe, to).await;
        }

        let statement_to = std::mem::take(&mut self.statement_to);
        if !statement_to.is_empty() {
            let statement = datagram(STATEMENT, &self.statements.encode_own());
            for to in statement_to {
                self.send(&statement, to).await;
            }
        }

        while let Some((to, packet)) = self.runtime.to_send() {
            let sent = datagram(FOCA, &packet);
            if header(&packet).is_some_and(|header| matches!(header.message, Message::Ping(_))) {
                self.begin_probe(to.gossip, &sent);
            }
            self.send(&sent, to.gossip).await;
        }
        self.reply_over_tcp = None;
    }

    fn begin_probe(&mut self, to: SocketAddr, ping: &[u8]) {
        let others = self.foca.num_members();
        if let Some(address) = self.fallback.begin_probe(to, ping, others) {
            warn!(
                %address,
                own_port = self.foca.identity().gossip.port(),
                "a member responds over TCP, but not over UDP; open both ports for UDP"
            );
        }
    }

    async fn send(&self, datagram: &[u8], to: SocketAddr) {
        // UDP is used in any case, so that its return is noticed.
        self.outbox.send_over_udp(datagram, to).await;
        if self.fallback.is_needed_for(to) || self.reply_over_tcp == Some(to) {
            self.outbox.send_over_tcp(datagram.to_vec(), to);
        }
    }
}

fn datagram(kind: u8, content: &[u8]) -> Vec<u8> {
    [&[kind], content].concat()
}

/// The sender and the kind of a packet of foca; `None` if it is malformed.
fn header(packet: &[u8]) -> Option<Header<MemberInfo>> {
    PostcardCodec.decode_header(packet).ok()
}
