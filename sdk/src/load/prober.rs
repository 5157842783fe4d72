//! Probes the load of a service's endpoints, as often as its calls need it and off the request
//! path.
//!
//! There is one task and at most two sockets (IPv4, IPv6) per service. The task sleeps while there
//! are no calls, is woken by the first pick, and then sends what [`Schedule`] says is due, within
//! the process's [`ProbeBudget`]: to endpoints drawn by weight, one probe at a time each. A reply
//! counts if its nonce and sender match a pending probe. If an endpoint advertises a port but does
//! not reply, the load that this process measured itself is used; otherwise the endpoint would
//! never be chosen.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::Instant;
use tracing::debug;

use super::packet::{PACKET_LEN, Packet};
use super::schedule::{ProbeBudget, Schedule};
use crate::balance::{Balancer, Policy, ProbeTargets};
use crate::endpoint::{LONG_CALL_US, Load, ProbePool};
use crate::snapshot::Member;

/// Maximum number of pending probes. The lowest bits of a nonce are the index of the probe's slot.
const OUTSTANDING_MAX: usize = 64;
/// The interval between two rounds while there are calls.
const ROUND_INTERVAL: Duration = Duration::from_millis(1);
/// The interval between two checks for new endpoints while there are no calls.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of unanswered probes in a row after which an endpoint counts as silent.
const UNANSWERED_MAX: u32 = 3;

/// Settings of a [`Prober`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProberSettings {
    /// How long to wait for a reply; later ones are ignored. More than the paper's 3 ms, so that
    /// endpoints in another zone and a delayed reader do not count as silent.
    pub timeout: Duration,
}

impl Default for ProberSettings {
    fn default() -> Self {
        Self {
            timeout: Duration::from_millis(20),
        }
    }
}

/// Probes for one balancer while [`Self::run`] runs.
#[derive(Debug)]
pub struct Prober {
    balancer: Balancer,
    replies: Arc<ProbePool>,
    settings: ProberSettings,
    budget: Arc<ProbeBudget>,
    schedule: Schedule,
    /// For IPv4 and IPv6, each opened with its first probe.
    sockets: [Option<UdpSocket>; 2],
    slots: Vec<Option<PendingProbe>>,
    /// The unanswered probes in a row, by the endpoint's position in the snapshot.
    unanswered: HashMap<usize, u32>,
}

/// A pending probe.
#[derive(Debug)]
struct PendingProbe {
    nonce: u64,
    to: SocketAddr,
    position: usize,
    member: Arc<Member>,
    deadline: Instant,
}

impl Prober {
    /// Builds the prober of a balancer's service; none when its policy needs no probes, or the
    /// service already has a prober.
    #[must_use]
    pub fn new(
        balancer: Balancer,
        settings: ProberSettings,
        budget: Arc<ProbeBudget>,
    ) -> Option<Self> {
        let Policy::Prequal { probes } = *balancer.policy() else {
            return None;
        };
        let replies = Arc::clone(balancer.snapshot().probe_pool());
        if !replies.employ() {
            return None;
        }

        Some(Self {
            balancer,
            replies,
            settings,
            budget,
            schedule: Schedule::new(probes),
            sockets: [None, None],
            slots: (0..OUTSTANDING_MAX).map(|_| None).collect(),
            unanswered: HashMap::new(),
        })
    }

    /// Probes until the future is dropped. Must run within a tokio runtime.
    pub async fn run(mut self) {
        let mut targets = None;
        let mut generation = None;
        loop {
            let snapshot = self.balancer.snapshot();
            if generation != Some(snapshot.generation()) {
                generation = Some(snapshot.generation());
                targets = self.balancer.targets();
                // The positions belong to other endpoints now.
                self.unanswered.clear();
            }

            let idle = match &targets {
                None => true,
                Some(targets) => self.round(targets).await,
            };

            // An idle prober is woken by the next pick, and otherwise only looks for new endpoints.
            let pause = if idle { IDLE_INTERVAL } else { ROUND_INTERVAL };
            tokio::select! {
                () = self.replies.woken(), if idle => {}
                () = readable(&self.sockets) => self.receive(),
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Sends the probes that are due; returns whether none is due or pending.
    async fn round(&mut self, targets: &ProbeTargets) -> bool {
        self.expire();

        let picks = self.replies.picks();
        let noted = self.replies.noted();
        let due = self.schedule.due(picks, noted);
        let granted = self.budget.take(due);
        for _ in 0..granted {
            if let Some((position, port)) = targets.draw(fastrand::u64(..)) {
                self.send_probe(targets, position, port).await;
            }
        }
        self.schedule.sent(granted, picks, noted);

        let has_pending = self.slots.iter().any(Option::is_some);
        if granted != due || has_pending {
            return false;
        }
        // Returns false if there have been more picks meanwhile.
        self.replies.sleep(picks)
    }

    /// Asks one endpoint for its load with a UDP probe, for the Prequal policy. Does not wait for
    /// the reply: the probe is kept in a free entry of `self.slots` until it is answered or
    /// expires.
    ///
    /// `position` is the endpoint's index in the snapshot of `targets`, and `port` is its port for
    /// probes. Does nothing if the endpoint already has a pending probe or has no IP address, or if
    /// no slot is free.
    async fn send_probe(&mut self, targets: &ProbeTargets, position: usize, port: u16) {
        let mut pending = self.slots.iter().flatten();
        if pending.any(|probe| probe.position == position) {
            return;
        }
        let Some(slot_index) = self.slots.iter().position(Option::is_none) else {
            return;
        };
        let Some(member) = targets.snapshot().member(position) else {
            return;
        };
        let Some(host) = member.endpoint().socket() else {
            return;
        };

        // The reply echoes the nonce. It is random, except that `nonce % OUTSTANDING_MAX` is the
        // index of the slot, so the reply finds its probe without a search.
        let to = SocketAddr::new(host.ip(), port);
        let nonce =
            fastrand::u64(..) / OUTSTANDING_MAX as u64 * OUTSTANDING_MAX as u64 + slot_index as u64;

        let member = Arc::clone(member);
        let deadline = Instant::now() + self.settings.timeout;
        if let Err(error) = self.send(nonce, to).await {
            // The probe is stored anyway, so that it expires and counts as unanswered.
            debug!(%to, %error, "could not send load probe");
        }

        self.slots[slot_index] = Some(PendingProbe {
            nonce,
            to,
            position,
            member,
            deadline,
        });
    }

    async fn send(&mut self, nonce: u64, to: SocketAddr) -> io::Result<()> {
        let socket = &mut self.sockets[usize::from(to.is_ipv6())];
        let socket = match socket {
            Some(socket) => socket,
            None => {
                let any: IpAddr = if to.is_ipv6() {
                    Ipv6Addr::UNSPECIFIED.into()
                } else {
                    Ipv4Addr::UNSPECIFIED.into()
                };
                socket.insert(UdpSocket::bind((any, 0)).await?)
            }
        };

        socket.send_to(&Packet::Ask { nonce }.bytes(), to).await?;
        Ok(())
    }

    /// Handles the replies that have arrived, without waiting for more.
    fn receive(&mut self) {
        // One byte longer than a packet, to detect longer datagrams.
        let mut bytes = [0; PACKET_LEN + 1];
        for family in 0..self.sockets.len() {
            // Limited, so that foreign packets cannot keep the task busy.
            for _ in 0..OUTSTANDING_MAX {
                let Some(socket) = &self.sockets[family] else {
                    break;
                };
                match socket.try_recv_from(&mut bytes) {
                    Ok((len, from)) => self.receive_packet(&bytes[..len], from),
                    Err(_) => break,
                }
            }
        }
    }

    fn receive_packet(&mut self, bytes: &[u8], from: SocketAddr) {
        let Some(Packet::Reply { nonce, load }) = Packet::read(bytes) else {
            return;
        };

        // A forged or outdated reply leaves the pending probe in its slot.
        let slot = &mut self.slots[nonce as usize % OUTSTANDING_MAX];
        let Some(probe) = slot.take_if(|probe| probe.nonce == nonce && probe.to == from) else {
            return;
        };
        if Instant::now() > probe.deadline {
            self.record_unanswered(&probe);
            return;
        }

        self.unanswered.remove(&probe.position);
        let stats = probe.member.stats();
        self.replies
            .note(probe.position, stats, load, stats.clock().exact());
        self.schedule.replied();
    }

    fn expire(&mut self) {
        let now = Instant::now();
        for slot_index in 0..self.slots.len() {
            if let Some(probe) = self.slots[slot_index].take_if(|probe| now > probe.deadline) {
                self.record_unanswered(&probe);
            }
        }
    }

    fn record_unanswered(&mut self, probe: &PendingProbe) {
        let unanswered = self.unanswered.entry(probe.position).or_default();
        *unanswered = unanswered.saturating_add(1);

        // Without an entry in the pool, a silent endpoint would never be chosen. The load that this
        // process has measured takes the place of its reply.
        if *unanswered >= UNANSWERED_MAX {
            let stats = probe.member.stats();
            let latency = stats.latency().average() as u32;
            let in_flight = if latency < LONG_CALL_US {
                stats.in_flight_without_streams()
            } else {
                stats.in_flight()
            };
            let load = Load {
                in_flight: u32::try_from(in_flight).unwrap_or(u32::MAX),
                latency,
            };
            self.replies
                .stand_in(probe.position, stats, load, stats.clock().exact());
            self.schedule.replied();
        }
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.replies.dismiss();
    }
}

/// Waits until one of the sockets has data.
async fn readable(sockets: &[Option<UdpSocket>; 2]) {
    async fn readable_if_open(socket: &Option<UdpSocket>) {
        match socket {
            Some(socket) if socket.readable().await.is_ok() => {}
            _ => std::future::pending().await,
        }
    }

    tokio::select! {
        () = readable_if_open(&sockets[0]) => {}
        () = readable_if_open(&sockets[1]) => {}
    }
}
