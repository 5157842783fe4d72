//! The task that runs the gossip protocol: it passes datagrams and timers to foca, and carries out
//! what foca returns.
//!
//! foca decides which members are up. This file owns the clock and the socket, updates the member
//! list, and sends and receives broadcasts. Timers are returned to foca in the order in which they
//! are due, as it requires. `datagrams` has what the task sends and receives, and `exchange` what it
//! does with the whole state of another node.

mod datagrams;
mod exchange;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant as StdInstant};

use callboard_proto::coordinate::Coordinate;
use foca::{AccumulatingRuntime, Foca, OwnedNotification, PostcardCodec, Timer};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::broadcast::{Broadcast, BroadcastReceiver, TimedBroadcast};
use super::coordinate_probe::CoordinateProbe;
use super::displacement::Displacement;
use super::foca_config::{PeerRng, config};
use super::foreign::ForeignServers;
use super::member_info::MemberInfo;
use super::member_list::{MemberList, MemberStatus};
use super::name_clash::{NameClash, NameClashes};
use super::options::GossipOptions;
use super::outbox::Outbox;
use super::push_pull::ClusterState;
use super::statement::{Statement, Statements};
use super::tcp_fallback::{Protocol, TcpFallback};

/// The time between two probes; each goes to a random member.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member that was ordered to leave waits before it announces that it stays, so that the
/// status is visible.
const STAY_DELAY: Duration = Duration::from_secs(1);
/// The time between two removals of members that have been down for longer than their retention.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of members that wait to be removed when they are down.
const PRUNE_MAX: usize = 1024;

/// Why the state of another node was not merged.
pub(super) struct MergeRefusal {
    pub(super) reason: String,
    /// For a node of another cluster: a state that names only this node. The other one refuses it
    /// in turn, so that both know whom they have met.
    pub(super) introduction: Option<Box<ClusterState>>,
}

impl From<String> for MergeRefusal {
    fn from(reason: String) -> Self {
        MergeRefusal {
            reason,
            introduction: None,
        }
    }
}

/// A request to the task.
pub(super) enum TaskRequest {
    /// Returns the state of this node.
    GetState(oneshot::Sender<ClusterState>),
    /// Merges the state of another node and returns the result.
    MergeState(
        Box<ClusterState>,
        oneshot::Sender<Result<ClusterState, MergeRefusal>>,
    ),
    /// Sends a broadcast.
    Broadcast(Broadcast),
    /// Broadcasts that this member leaves.
    AnnounceLeave(oneshot::Sender<()>),
    /// Broadcasts that it stays after all.
    CancelLeave,
    /// Declares this member down.
    Leave(oneshot::Sender<()>),
    /// Sends the statement of this node to all servers.
    SendStatement,
    /// Notes that this node was refused, because the member at this address has its name.
    NameTaken(SocketAddr),
    /// Handles a datagram that has arrived over TCP.
    Datagram(Vec<u8>),
}

/// Where the task publishes its results.
pub(super) struct TaskOutputs {
    pub(super) members: watch::Sender<Arc<MemberList>>,
    pub(super) events: mpsc::Sender<TimedBroadcast>,
    pub(super) coordinate: watch::Sender<Coordinate>,
    pub(super) displacement: Displacement,
}

pub(super) struct GossipTask {
    foca: Foca<MemberInfo, PostcardCodec, PeerRng, BroadcastReceiver>,
    runtime: AccumulatingRuntime<MemberInfo>,
    timers: BTreeMap<(Instant, u64), Timer<MemberInfo>>,
    /// The number of timers so far, which orders those that are due at the same time.
    scheduled: u64,
    outbox: Outbox,
    fallback: TcpFallback,
    /// The member whose datagram has just arrived over TCP, and which needs the reply there too.
    reply_over_tcp: Option<SocketAddr>,
    foreign: ForeignServers,
    name_clashes: NameClashes,
    statements: Statements,
    /// Recipients of this node's statement.
    statement_to: Vec<SocketAddr>,
    broadcasts: BroadcastReceiver,
    members: MemberList,
    /// The names of members to remove from the list as soon as they are down.
    prune: Vec<String>,
    outputs: TaskOutputs,
    /// Measures the coordinate of this node, if enabled.
    probe: Option<CoordinateProbe>,
    /// Probe messages to send.
    probe_messages: Vec<(SocketAddr, Vec<u8>)>,
    /// When to announce that this member stays.
    stay_at: Option<Instant>,
    leaving: bool,
    /// The cluster size for which foca is configured.
    size: usize,
    failed_retention: Duration,
}

impl GossipTask {
    /// Prepares the task with this node as the only member, and publishes that list.
    pub(super) fn new(
        local: MemberInfo,
        outbox: Outbox,
        statements: Statements,
        outputs: TaskOutputs,
        options: GossipOptions,
    ) -> GossipTask {
        let broadcasts = BroadcastReceiver::default();

        // foca reports only other members, so this node adds itself.
        let mut members = MemberList::default();
        members.member_up(&local, StdInstant::now());

        let task = GossipTask {
            foca: Foca::with_custom_broadcast(
                local,
                config(1),
                PeerRng,
                PostcardCodec,
                broadcasts.clone(),
            ),
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            scheduled: 0,
            outbox,
            fallback: TcpFallback::default(),
            reply_over_tcp: None,
            foreign: ForeignServers::default(),
            name_clashes: NameClashes::default(),
            statements,
            statement_to: Vec::new(),
            broadcasts,
            members,
            prune: Vec::new(),
            outputs,
            probe: options
                .coordinates
                .then(|| CoordinateProbe::new(fastrand::Rng::new())),
            probe_messages: Vec::new(),
            stay_at: None,
            leaving: false,
            size: 1,
            failed_retention: options.failed_retention,
        };

        task.publish_members();
        task
    }

    /// Handles datagrams, timers and the requests of the handle, one at a time, until stopped.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::Receiver<TaskRequest>,
        stop: CancellationToken,
    ) {
        let mut datagram = vec![0; 64 * 1024];
        let mut removal = tokio::time::interval(REMOVAL_INTERVAL);
        removal.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut probing = tokio::time::interval(PROBE_INTERVAL);
        probing.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let socket = self.outbox.socket.clone();

        loop {
            // A node that knows no other has nothing to probe or to send; its timers fire when one
            // appears.
            let has_others = self.members.len() > 1 || self.foca.num_members() > 0;
            let due = self.next_timer().filter(|_| has_others);
            tokio::select! {
                () = stop.cancelled() => return,
                received = socket.recv_from(&mut datagram) => match received {
                    Ok((length, from)) => self.receive(&datagram[..length], from),
                    // Usually the ICMP response to an earlier datagram to a node that is down.
                    Err(error) => debug!(
                        error = &error as &dyn std::error::Error,
                        "receiving a gossip datagram failed"
                    ),
                },
                () = sleep_until(due) => self.fire_timers(),
                // Another member has announced that this node leaves (`receive_broadcast`). It is
                // still running, so it announces that it stays.
                () = sleep_until(self.stay_at) => {
                    self.stay_at = None;
                    self.broadcast(Broadcast::Stay { name: self.foca.identity().name.clone() });
                }
                request = requests.recv() => match request {
                    Some(request) => self.handle(request),
                    None => return,
                },
                // This tick is not about failures. It feeds the network coordinates, and repeats
                // what this node says about itself, such as its release, in case that was lost.
                _ = probing.tick(), if has_others || self.has_met_strangers() => {
                    self.measure_round_trip();
                    self.state_findings();
                    self.state_name_clash();
                    self.repeat_statement();
                }
                _ = removal.tick() => self.remove_expired_members(),
            }

            // foca, the SWIM library, only records what it wants done; nothing is sent or scheduled
            // before this.
            self.flush().await;
        }
    }

    /// Sends the statement, which is what this node announces about itself. A server sends it to
    /// every member; a client agent only to the servers.
    fn send_statement(&mut self) {
        let members = self.foca.iter_members().map(|it| it.id());
        let is_server = self.foca.identity().is_server();
        self.statement_to.extend(
            members
                .filter(|it| is_server || it.is_server())
                .map(|it| it.gossip),
        );
    }

    /// Puts into the statement of this node whether UDP is closed, and which server of another
    /// cluster it keeps meeting.
    fn state_findings(&mut self) {
        let has_joined = |name: &str| {
            let member = self.members.get(name).filter(|member| member.is_up());
            member.is_some_and(|it| self.statements.other_cluster_of(it.info.raft_id).is_none())
        };
        self.foreign.forget(StdInstant::now(), has_joined);

        let local = self.foca.identity();
        let stated = self.statements.of(local.raft_id).unwrap_or_default();
        let udp_closed = self.fallback.is_udp_closed();
        let foreign_server = self.foreign.repeated().cloned();
        if (udp_closed, &foreign_server) == (stated.udp_closed, &stated.foreign_server) {
            return;
        }

        if udp_closed && !stated.udp_closed {
            warn!(
                port = local.gossip.port(),
                "no member responds over UDP; gossip goes on over TCP. Open this port for UDP"
            );
        }
        if let Some(other) = foreign_server
            .as_ref()
            .filter(|_| stated.foreign_server.is_none())
        {
            error!(
                server = other.node,
                address = other.address,
                cluster = other.cluster,
                "a server of this datacenter belongs to another cluster; `callboard status` has \
                 the remedy"
            );
        }
        self.statements.update(|before| Statement {
            udp_closed,
            foreign_server,
            ..before
        });
        self.send_statement();
    }

    fn has_met_strangers(&self) -> bool {
        !self.foreign.is_empty() || !self.name_clashes.is_empty()
    }

    /// Puts into the statement of this node which host keeps being refused for its name.
    fn state_name_clash(&mut self) {
        self.name_clashes.forget(StdInstant::now(), &self.members);
        let name_clash = self.name_clashes.repeated().cloned();
        let stated = self.statements.of(self.foca.identity().raft_id);
        if name_clash != stated.and_then(|stated| stated.name_clash) {
            self.statements.update(|before| Statement {
                name_clash,
                ..before
            });
            self.send_statement();
        }
    }

    /// Tells a random member the statement of this node again, because datagrams get lost.
    fn repeat_statement(&mut self) {
        let others: Vec<SocketAddr> = self
            .foca
            .iter_members()
            .map(|member| member.id().gossip)
            .collect();
        self.statement_to.extend(fastrand::choice(others));
    }

    fn remove_expired_members(&mut self) {
        if self
            .members
            .remove_expired(self.failed_retention, StdInstant::now())
        {
            self.publish_members();
        }
        let members = &self.members;
        self.statements
            .retain(|id| members.by_raft_id(id).is_some() || self.foreign.contains(id));
    }

    /// Sends a probe to a random member, for the network coordinates.
    fn measure_round_trip(&mut self) {
        let Some(probe) = &mut self.probe else { return };
        let others: Vec<&MemberInfo> = self.foca.iter_members().map(|member| member.id()).collect();
        let Some(member) = fastrand::choice(others) else {
            return;
        };
        if let Some(request) = probe.request(&member.folded_name(), StdInstant::now()) {
            self.probe_messages.push((member.gossip, request));
        }
    }

    /// The next wake-up for timers. While there is nothing to send, the gossip timer is delayed
    /// until another timer fires.
    fn next_timer(&self) -> Option<Instant> {
        let has_news = self.foca.updates_backlog() + self.foca.custom_broadcast_backlog() > 0;
        let mut needed = self
            .timers
            .iter()
            .filter(|(_, timer)| has_news || !matches!(timer, Timer::PeriodicGossip(_)));
        needed.next().map(|((at, _), _)| *at)
    }

    fn fire_timers(&mut self) {
        let now = Instant::now();
        while self
            .timers
            .first_key_value()
            .is_some_and(|((at, _), _)| *at <= now)
        {
            let Some((_, timer)) = self.timers.pop_first() else {
                break;
            };

            // foca now asks other members to probe, because the ping has had no response.
            if matches!(timer, Timer::SendIndirectProbe { .. })
                && let Some((to, ping)) = self.fallback.take_overdue_ping()
            {
                self.outbox.send_over_tcp(ping, to);
            }
            if let Err(error) = self.foca.handle_timer(timer, &mut self.runtime) {
                debug!(
                    error = &error as &dyn std::error::Error,
                    "ignored a gossip timer"
                );
            }
            self.schedule_timers();
        }
    }

    /// Carries out a request that the `Gossip` handle has sent to this task. If the requester no
    /// longer waits, the response is dropped.
    fn handle(&mut self, request: TaskRequest) {
        match request {
            TaskRequest::GetState(answer) => {
                let _ = answer.send(self.state());
            }
            TaskRequest::MergeState(state, answer) => {
                let merged = self.merge(*state).map(|()| self.state());
                let _ = answer.send(merged);
            }
            TaskRequest::Broadcast(broadcast) => self.broadcast(broadcast),
            TaskRequest::SendStatement => self.send_statement(),
            TaskRequest::NameTaken(holder) => {
                let local = self.foca.identity();
                let clash = NameClash {
                    name: local.name.clone(),
                    holder,
                    refused: local.gossip,
                };
                self.name_clashes.record(clash, StdInstant::now());
            }
            TaskRequest::Datagram(datagram) => self.dispatch(&datagram, Protocol::Tcp),
            TaskRequest::AnnounceLeave(answer) => {
                // Set first, or this node would refute its own announcement.
                self.leaving = true;
                let local = self.foca.identity();
                let name = local.name.clone();
                let incarnation = local.incarnation;
                self.broadcast(Broadcast::Leave {
                    name,
                    incarnation,
                    prune: false,
                });
                let _ = answer.send(());
            }
            TaskRequest::CancelLeave => {
                self.leaving = false;
                let name = self.foca.identity().name.clone();
                self.broadcast(Broadcast::Stay { name });
            }
            TaskRequest::Leave(answer) => {
                // The announcement of the leave goes out first, or others would see a failure.
                for result in [
                    self.foca.gossip(&mut self.runtime),
                    self.foca.leave_cluster(&mut self.runtime),
                ] {
                    if let Err(error) = result {
                        warn!(
                            error = &error as &dyn std::error::Error,
                            "announcing the leave by gossip failed; other members will detect it"
                        );
                    }
                }
                let _ = answer.send(());
            }
        }
    }

    /// Sends a broadcast to every member, this one included.
    fn broadcast(&mut self, broadcast: Broadcast) {
        let encoded = self.broadcasts.timestamp(broadcast).encode();
        if self.foca.num_members() == 0 {
            self.broadcasts.receive_local(&encoded);
            return;
        }
        let sent = self
            .foca
            .add_broadcast(&encoded)
            .and_then(|_| self.foca.gossip(&mut self.runtime));
        if let Err(error) = sent {
            warn!(
                error = &error as &dyn std::error::Error,
                "gossip broadcast failed; other members will not receive it"
            );
        }
    }

    /// Updates the member list from foca's notifications and from new broadcasts.
    fn process_notifications(&mut self) {
        let now = StdInstant::now();
        let mut changed = false;
        while let Some(notification) = self.runtime.to_notify() {
            changed = true;
            match notification {
                OwnedNotification::MemberUp(member) => {
                    info!(member = member.name, address = %member.gossip, "member is up");
                    self.members.member_up(&member, now);
                    // If either side is a server, the member gets the statement of this node (what
                    // it announces about itself) at once.
                    if member.is_server() || self.foca.identity().is_server() {
                        self.statement_to.push(member.gossip);
                    }
                }
                OwnedNotification::MemberDown(member) => {
                    self.members.member_down(&member, now);
                    self.fallback.forget(member.gossip);
                    if let Some(probe) = &mut self.probe {
                        probe.remove_member(&member.folded_name());
                    }
                    let status = self
                        .members
                        .get(&member.name)
                        .map(|member| member.status.as_str());
                    info!(member = member.name, status, "member is down");
                }
                OwnedNotification::Rename(old, new) => self.members.member_changed(&old, &new, now),
                OwnedNotification::Rejoin(local) => {
                    info!(
                        "other members had declared this node down; it rejoined with a new \
                         incarnation"
                    );
                    self.members.member_up(&local, now);
                }
                OwnedNotification::Active | OwnedNotification::Idle => {}
                OwnedNotification::Defunct => debug!("other members have declared this node down"),
            }
        }

        for broadcast in self.broadcasts.take_new() {
            changed |= self.receive_broadcast(broadcast, now);
        }

        // A member that is to be pruned stays listed until it has left.
        let members = &mut self.members;
        self.prune.retain(|name| {
            let left = members
                .get(name)
                .is_none_or(|member| member.status == MemberStatus::Left);
            if left {
                members.remove(name);
            }
            !left
        });

        if changed {
            self.publish_members();
        }
    }

    /// Handles a new broadcast. Returns whether the member list may have changed.
    fn receive_broadcast(&mut self, broadcast: TimedBroadcast, now: StdInstant) -> bool {
        match broadcast.content {
            Broadcast::Leave {
                name,
                incarnation,
                prune,
            } => {
                self.members.leave(&name, incarnation, now);
                if prune && self.prune.len() < PRUNE_MAX {
                    self.prune.push(name.clone());
                }

                let local = self.foca.identity();
                // A running member refutes a leave that it has not announced itself.
                if !self.leaving
                    && name.eq_ignore_ascii_case(&local.name)
                    && incarnation >= local.incarnation
                {
                    info!("an operator ordered this member to leave, but it is up; it stays");
                    self.prune
                        .retain(|pruned| !pruned.eq_ignore_ascii_case(&name));
                    self.stay_at = Some(Instant::now() + STAY_DELAY);
                }
                true
            }
            Broadcast::Stay { name } => {
                self.members.cancel_leave(&name, now);
                self.prune
                    .retain(|pruned| !pruned.eq_ignore_ascii_case(&name));
                true
            }
            Broadcast::Event(_) => {
                if self.outputs.events.try_send(broadcast).is_err() {
                    warn!("user event dropped: the queue of received events is full");
                }
                false
            }
        }
    }

    fn publish_members(&self) {
        self.outputs.members.send_if_modified(|published| {
            let changed = **published != self.members;
            if changed {
                *published = Arc::new(self.members.clone());
            }
            changed
        });
    }

    fn schedule_timers(&mut self) {
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.scheduled += 1;
            self.timers
                .insert((Instant::now() + after, self.scheduled), timer);
        }
    }

    /// Carries out what foca requested, and adapts its settings to the size of the cluster.
    async fn flush(&mut self) {
        self.process_notifications();
        self.schedule_timers();

        let size = self.foca.num_members() + 1;
        if size != self.size {
            self.size = size;
            if let Err(error) = self.foca.set_config(config(size)) {
                warn!(
                    error = &error as &dyn std::error::Error,
                    size, "adapting gossip to the cluster size failed"
                );
            }
        }

        self.send_queued().await;
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
