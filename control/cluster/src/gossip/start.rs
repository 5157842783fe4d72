//! Starting gossip: the task that speaks the protocol, the TCP listener, and the loop that rejoins
//! lost members.

use std::sync::Arc;

use callboard_proto::coordinate::Coordinate;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::broadcast::TimedBroadcast;
use super::displacement::Displacement;
use super::handle::Gossip;
use super::keyring::Keyring;
use super::member_info::MemberInfo;
use super::options::{GossipOptions, GossipSockets};
use super::outbox::Outbox;
use super::statement::Statements;
use super::task::{GossipTask, TaskOutputs};
use super::{rejoin, serve};
use crate::tasks::Tasks;

/// How many requests to the task may wait; further senders wait for room.
const REQUESTS_MAX: usize = 256;
/// How many user events may wait to be read; further ones are dropped.
const EVENTS_MAX: usize = 1024;

impl Gossip {
    /// Starts gossip with this node as the only member. The second value delivers received user
    /// events.
    #[must_use]
    pub fn start(
        local: MemberInfo,
        sockets: GossipSockets,
        keyring: Arc<Keyring>,
        options: GossipOptions,
        tasks: &Tasks,
        stop: CancellationToken,
    ) -> (Gossip, mpsc::Receiver<TimedBroadcast>) {
        // One task owns the state of gossip. The handle sends it requests, and reads what it
        // publishes.
        let (requests, received) = mpsc::channel(REQUESTS_MAX);
        let (members_sender, members) = watch::channel(Arc::default());
        let (coordinate_sender, coordinate) = watch::channel(Coordinate::default());
        let (events_sender, events) = mpsc::channel(EVENTS_MAX);
        let displacement = Displacement::default();
        let outputs = TaskOutputs {
            displacement: displacement.clone(),
            members: members_sender,
            events: events_sender,
            coordinate: coordinate_sender,
        };

        let statements = Statements::new(local.raft_id, local.incarnation);
        let gossip = Gossip {
            requests,
            members,
            coordinate,
            displacement,
            keyring: keyring.clone(),
            statements: statements.clone(),
            dialer: sockets.dialer.clone(),
            name: local.name.as_str().into(),
            port: local.gossip.port(),
        };

        let is_server = local.is_server();
        let outbox = Outbox::new(sockets.udp, sockets.dialer, keyring, statements.clone());
        let task = GossipTask::new(local, outbox, statements, outputs, options);
        tasks.duty("gossip", task.run(received, stop.clone()));
        tasks.duty(
            "gossip port",
            serve::run(gossip.clone(), sockets.tcp, stop.clone()),
        );
        if is_server {
            let search = rejoin::search_failed_servers(gossip.clone(), stop.clone());
            tasks.duty("search for failed servers", search);
        }
        tasks.duty("member list exchange", rejoin::run(gossip.clone(), stop));
        (gossip, events)
    }
}
