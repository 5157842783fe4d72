//! The task that runs the gossip protocol: it passes datagrams and timers to foca, and carries out
//! what foca returns.
//!
//! foca decides which members are up. This file owns the clock and the socket, updates the member
//! list, and sends and receives broadcasts. Timers are returned to foca in the order in which they
//! are due, as it requires.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant as StdInstant};

use callboard_proto::coordinate::Coordinate;
use foca::{
    AccumulatingRuntime, Foca, Member as FocaMember, OwnedNotification, PostcardCodec, Timer,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::broadcast::{Broadcast, BroadcastReceiver, TimedBroadcast};
use super::coordinate_probe::{CoordinateProbe, ProbeResult};
use super::foca_config::{PeerRng, config};
use super::keyring::Keyring;
use super::member_info::MemberInfo;
use super::member_list::{MemberList, MemberRow, MemberStatus};
use super::options::GossipOptions;
use super::push_pull::ClusterState;
use super::statement::Statements;
use crate::sockets::Datagrams;

/// The first byte of a datagram: which part of this module it is for.
const FOCA: u8 = 1;
const PROBE: u8 = 2;
/// Release 0.3.0 ignores this kind.
const STATEMENT: u8 = 3;
/// The time between two probes; each goes to a random member.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member that was ordered to leave waits before it announces that it stays, so that the
/// status is visible.
const STAY_DELAY: Duration = Duration::from_secs(1);
/// The time between two removals of members that have been down for longer than their retention.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of members that wait to be removed when they are down.
const PRUNE_MAX: usize = 1024;

/// A request to the task.
pub(super) enum TaskRequest {
    /// Returns the state of this node.
    GetState(oneshot::Sender<ClusterState>),
    /// Merges the state of another node and returns the result.
    MergeState(
        Box<ClusterState>,
        oneshot::Sender<Result<ClusterState, String>>,
    ),
    /// Sends a broadcast.
    Broadcast(Broadcast),
    /// Broadcasts that this member leaves.
    AnnounceLeave(oneshot::Sender<()>),
    /// Declares this member down.
    Leave(oneshot::Sender<()>),
    /// Sends the statement of this node to all servers.
    SendStatement,
}

/// Where the task publishes its results.
pub(super) struct TaskOutputs {
    pub(super) members: watch::Sender<Arc<MemberList>>,
    pub(super) events: mpsc::Sender<TimedBroadcast>,
    pub(super) coordinate: watch::Sender<Coordinate>,
}

pub(super) struct GossipTask {
    foca: Foca<MemberInfo, PostcardCodec, PeerRng, BroadcastReceiver>,
    runtime: AccumulatingRuntime<MemberInfo>,
    timers: BTreeMap<(Instant, u64), Timer<MemberInfo>>,
    /// The number of timers so far, which orders those that are due at the same time.
    scheduled: u64,
    socket: Arc<dyn Datagrams>,
    keyring: Arc<Keyring>,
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
        socket: Arc<dyn Datagrams>,
        keyring: Arc<Keyring>,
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
            socket,
            keyring,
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
        let socket = self.socket.clone();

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
                _ = probing.tick(), if has_others => {
                    self.measure_round_trip();
                    self.repeat_statement();
                }
                _ = removal.tick() => self.remove_expired_members(),
            }

            // foca, the SWIM library, only records what it wants done; nothing is sent or scheduled
            // before this.
            self.flush().await;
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
            .retain(|id| members.by_raft_id(id).is_some());
    }

    /// Decrypts a datagram and dispatches it by its first byte: to foca (SWIM), to the store of
    /// what members state about themselves, or to the probe that measures network coordinates.
    fn receive(&mut self, datagram: &[u8], from: SocketAddr) {
        let Some(plain) = self.keyring.decrypt(datagram) else {
            debug!(%from, "dropped a gossip datagram that no key of this node decrypts");
            return;
        };

        let result = match plain.split_first() {
            Some((&FOCA, rest)) => self.foca.handle_data(rest, &mut self.runtime),
            Some((&STATEMENT, rest)) => return self.statements.receive(rest),
            Some((&PROBE, rest)) => {
                match self
                    .probe
                    .as_mut()
                    .map(|probe| probe.receive(rest, StdInstant::now()))
                {
                    Some(ProbeResult::Reply(reply)) => self.probe_messages.push((from, reply)),
                    Some(ProbeResult::Moved(coordinate)) => {
                        self.outputs.coordinate.send_replace(coordinate);
                    }
                    Some(ProbeResult::Ignored) | None => {}
                }
                return;
            }

            // An unknown kind of message, as a later Callboard release may send, is ignored.
            _ => return,
        };

        if let Err(error) = result {
            debug!(
                error = &error as &dyn std::error::Error,
                %from,
                "ignored a malformed gossip datagram"
            );
        }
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
            TaskRequest::SendStatement => {
                // The statement is what this node announces about itself. A server sends it to
                // every member; a client agent only to the servers.
                let members = self.foca.iter_members().map(|it| it.id());
                let is_server = self.foca.identity().is_server();
                self.statement_to.extend(
                    members
                        .filter(|it| is_server || it.is_server())
                        .map(|it| it.gossip),
                );
            }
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

    fn state(&self) -> ClusterState {
        let sender = self.foca.identity().clone();
        let mut members: Vec<_> = self.foca.iter_membership_state().cloned().collect();
        if !self.leaving {
            members.push(FocaMember::alive(sender.clone()));
        }
        let time = self.broadcasts.time();
        let events = self.broadcasts.events();
        ClusterState {
            sender,
            members,
            rows: self.members.rows(),
            time,
            events,
        }
    }

    /// Merges the member list and the user events of another node into those of this node. Refuses
    /// a node of another datacenter or cluster, or one whose name a running member has.
    fn merge(&mut self, state: ClusterState) -> Result<(), String> {
        let ClusterState {
            sender,
            members,
            rows,
            time,
            events,
        } = state;

        // The sender is checked before anything is merged, so a refused node leaves no trace.
        let local = self.foca.identity();
        if sender.datacenter != local.datacenter {
            return Err(format!(
                "member {} is in datacenter {}, not {}",
                sender.name, sender.datacenter, local.datacenter
            ));
        }

        // An empty id is that of a node that has not joined a cluster yet.
        let cluster = |id| {
            self.statements
                .of(id)
                .map(|statement| statement.cluster)
                .unwrap_or_default()
        };
        let theirs = cluster(sender.raft_id);
        let ours = cluster(local.raft_id);
        if !theirs.is_empty() && !ours.is_empty() && theirs != ours {
            return Err(format!(
                "member {} belongs to the cluster {theirs}, and {} to {ours}; to move a node to \
                 another cluster, delete its data directory",
                sender.name, local.name
            ));
        }

        let same_name = if sender.folded_name() == local.folded_name() {
            Some(local)
        } else {
            self.members
                .get(&sender.name)
                .filter(|known| known.is_up())
                .map(|known| &known.info)
        };
        // With the same identity or the same address, it is that member after a restart.
        if let Some(known) = same_name
            .filter(|known| known.raft_id != sender.raft_id && known.gossip != sender.gossip)
        {
            return Err(format!(
                "the name {} is already in use by the member at {}",
                known.name, known.gossip
            ));
        }

        if self.members.len() == 1 {
            // This node joins others, and must not receive their earlier events.
            self.broadcasts.join(time);
        }
        self.broadcasts.witness(time);
        self.broadcasts.receive_missed(events);
        self.surpass_earlier_process(&members, &rows);
        self.members.merge(rows, StdInstant::now());
        let merged = self
            .foca
            .apply_many(members.into_iter(), true, &mut self.runtime);
        self.process_notifications();
        self.publish_members();
        merged.map_err(|error| format!("the member list is malformed: {error}"))
    }

    /// Takes a higher incarnation than the one by which others know this node: members ignore
    /// messages with a lower one, for example because the clock was set back since an earlier
    /// start.
    fn surpass_earlier_process(&mut self, members: &[FocaMember<MemberInfo>], rows: &[MemberRow]) {
        let local = self.foca.identity();

        // Entries with this node's name that are not its present identity come from earlier starts.
        let known = members
            .iter()
            .map(FocaMember::id)
            .chain(rows.iter().map(|row| &row.info));
        let earlier =
            known.filter(|known| known.folded_name() == local.folded_name() && *known != local);
        let Some(highest) = earlier.map(|known| known.incarnation).max() else {
            return;
        };
        if highest < local.incarnation {
            return;
        }

        let renewed = MemberInfo {
            incarnation: highest.saturating_add(1),
            ..local.clone()
        };
        match self
            .foca
            .change_identity(renewed.clone(), &mut self.runtime)
        {
            Ok(()) => {
                info!(
                    incarnation = renewed.incarnation,
                    "other members knew a later start of this node; its clock may have been set \
                     back"
                );
                self.members.member_up(&renewed, StdInstant::now());
            }
            Err(error) => warn!(
                error = &error as &dyn std::error::Error,
                "renewing the incarnation failed; retrying"
            ),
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

        // Probes go first, because their round-trip time is measured.
        for (to, message) in std::mem::take(&mut self.probe_messages) {
            self.send(PROBE, &message, to).await;
        }

        let statement_to = std::mem::take(&mut self.statement_to);
        if !statement_to.is_empty() {
            let statement = self.statements.encode_own();
            for to in statement_to {
                self.send(STATEMENT, &statement, to).await;
            }
        }

        while let Some((to, packet)) = self.runtime.to_send() {
            self.send(FOCA, &packet, to.gossip).await;
        }
    }

    async fn send(&self, kind: u8, packet: &[u8], to: SocketAddr) {
        let mut plain = Vec::with_capacity(packet.len() + 1);
        plain.push(kind);
        plain.extend_from_slice(packet);
        if let Err(error) = self.socket.send_to(&self.keyring.encrypt(&plain), to).await {
            debug!(
                error = &error as &dyn std::error::Error,
                %to,
                "sending a gossip datagram failed"
            );
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
