//! The faults of a run. Each run has a random subset of the kinds, so that no kind always hides
//! another.

use std::sync::Arc;
use std::time::Duration;

use tracing::info;

use crate::network::{Links, Network};
use crate::node::{Effect, Node, Outage};
use crate::system::{self, millis};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Heal,
    Isolate,
    Split,
    CutOneWay,
    Loss,
    Delay,
    Crash,
    CrashAll,
    CrashWhileWriting,
    SlowDisk,
    FullDisk,
    StepClock,
    Pause,
    PauseAll,
    TransferLeadership,
    /// Removes two servers at once, sometimes through a server that is cut off. If they stay
    /// members of gossip, the leader adds and promotes them again.
    RemoveServers,
    Damage,
}

pub(crate) struct Faults {
    nodes: Vec<Arc<Node>>,
    network: Arc<Network>,
    kinds: Vec<Fault>,
}

impl Faults {
    /// Chooses the kinds of faults for a run. A kind that is listed twice is more likely.
    pub(crate) fn new(nodes: Vec<Arc<Node>>, network: Arc<Network>) -> Faults {
        use Fault::*;
        let mut kinds = vec![
            Crash,
            CrashAll,
            CrashWhileWriting,
            SlowDisk,
            FullDisk,
            StepClock,
            Pause,
            PauseAll,
        ];
        if nodes.len() > 1 {
            // A run never has both of these faults: repairing a damaged log needs a majority of
            // other voters, which a removal may take away.
            let special = if fastrand::bool() {
                RemoveServers
            } else {
                Damage
            };
            kinds.extend([
                Isolate,
                Isolate,
                Split,
                CutOneWay,
                Loss,
                Delay,
                TransferLeadership,
                special,
                special,
            ]);
        }

        // A run has only a few kinds, so that it repeats and combines them often.
        fastrand::shuffle(&mut kinds);
        kinds.truncate(fastrand::usize(2..8));
        kinds.push(Heal);
        Faults {
            nodes,
            network,
            kinds,
        }
    }

    /// Leaves out the faults that need a majority of other voters with the whole history.
    pub(crate) fn after_recovery(mut self) -> Faults {
        self.kinds
            .retain(|kind| !matches!(kind, Fault::RemoveServers | Fault::Damage));
        self
    }

    /// Causes a fault, half of the time at a leader.
    pub(crate) async fn cause(&self) {
        let mut nodes = self.nodes.clone();
        fastrand::shuffle(&mut nodes);
        if fastrand::bool() {
            // The sort is stable, so a leader comes first and the others stay shuffled.
            nodes.sort_by_key(|node| {
                !node
                    .process()
                    .is_some_and(|process| process.cluster.is_leader())
            });
        }

        let fault = self.kinds[fastrand::usize(..self.kinds.len())];
        let node = &nodes[0];
        info!(?fault, nodes = ?nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>());
        // A crash usually loses power, and with it what was not synced.
        let effect = if fastrand::u8(..4) == 0 {
            Effect::None
        } else {
            Effect::PowerLoss
        };

        // The first node is the target; network faults divide the list.
        match fault {
            Fault::Heal => self.heal(),
            Fault::Isolate => self.separate(&nodes[..1], &nodes[1..]),
            // Servers on neither side reach both.
            Fault::Split => self.separate(
                &nodes[..nodes.len() / 2],
                &nodes[nodes.len() / 2 + fastrand::usize(..2)..],
            ),
            Fault::CutOneWay if fastrand::bool() => {
                self.cut(&nodes[..1], &nodes[fastrand::usize(1..3)..])
            }
            Fault::CutOneWay => self.cut(&nodes[fastrand::usize(1..3)..], &nodes[..1]),
            Fault::Loss => self.network.links.lock().loss = fastrand::f64() * 0.3,
            Fault::Delay => self.network.links.lock().delay = fastrand::u64(5..150),
            Fault::Crash => crash(node, effect),
            Fault::CrashAll => nodes.iter().for_each(|node| crash(node, effect)),
            // Always the same server: damage to a majority needs an operator.
            Fault::Damage => crash(&self.nodes[0], Effect::Damage),
            Fault::CrashWhileWriting => {
                *node.outage.lock() = outage(effect);
                node.disk.lock().dies_after = Some(fastrand::u32(..30));
            }
            Fault::SlowDisk => node.disk.lock().slowness = [30, 300, 3000][fastrand::usize(..3)],
            Fault::FullDisk => {
                let mut disk = node.disk.lock();
                let room = if fastrand::bool() {
                    0
                } else {
                    fastrand::usize(..4000)
                };
                disk.capacity = Some(disk.used() + room);
            }
            Fault::StepClock => system::step_wall_clock(),
            Fault::Pause => pause(node, millis(100..5000)),
            Fault::PauseAll => {
                let length = millis(100..1500);
                for node in &nodes {
                    pause(node, length);
                }
            }
            Fault::TransferLeadership => {
                let Some(at) = node.process() else { return };
                tokio::spawn(async move { at.cluster.transfer_leader(None).await });
            }
            Fault::RemoveServers => self.remove_servers(&nodes),
        }
    }

    /// Asks the first node to remove two servers at once, half of the time while it is cut off.
    fn remove_servers(&self, nodes: &[Arc<Node>]) {
        let Some(at) = nodes[0].process() else { return };
        if fastrand::bool() {
            self.separate(&nodes[..1], &nodes[1..]);
        }

        // The two may include the first node itself.
        let chosen = nodes[fastrand::usize(..2)..].iter().take(2);
        for removed in chosen.filter_map(|node| node.process()) {
            let cluster = at.cluster.clone();
            tokio::spawn(async move { cluster.remove_server(removed.cluster.node_id()).await });
        }
    }

    /// Ends pauses, and the faults of network and disks.
    pub(crate) fn heal(&self) {
        *self.network.links.lock() = Links::default();
        for node in &self.nodes {
            node.is_paused.send_replace(false);
            let mut disk = node.disk.lock();
            disk.slowness = 0;
            disk.capacity = None;
            disk.dies_after = None;
        }
    }

    /// Restarts removed servers from time to time, as an operator does who wants them back.
    pub(crate) async fn restart_removed(self) {
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            let running: Vec<_> = self
                .nodes
                .iter()
                .filter_map(|node| node.process())
                .collect();
            let Some(leader) = running
                .iter()
                .map(|at| at.cluster.status())
                .find(|status| status.ready)
            else {
                continue;
            };
            let is_removed = |id| leader.voters.iter().all(|voter| voter.id != id);
            running
                .iter()
                .filter(|at| is_removed(at.cluster.node_id()))
                .for_each(|at| at.dead.cancel());
        }
    }

    /// Replaces the cut links.
    pub(crate) fn separate(&self, these: &[Arc<Node>], those: &[Arc<Node>]) {
        self.network.links.lock().cut.clear();
        self.cut(these, those);
        self.cut(those, these);
    }

    fn cut(&self, from: &[Arc<Node>], to: &[Arc<Node>]) {
        self.network.links.lock().cut.extend(
            from.iter()
                .flat_map(|from| to.iter().map(|to| (from.ip, to.ip))),
        );
    }
}

/// Stops all tasks of a host for a time, as SIGSTOP does.
fn pause(node: &Node, length: Duration) {
    let is_paused = node.is_paused.clone();
    if !is_paused.send_replace(true) {
        tokio::spawn(async move {
            tokio::time::sleep(length).await;
            is_paused.send_replace(false);
        });
    }
}

fn crash(node: &Node, effect: Effect) {
    if let Some(process) = node.process() {
        *node.outage.lock() = outage(effect);
        process.dead.cancel();
    }
}

fn outage(effect: Effect) -> Outage {
    let length = millis(if fastrand::bool() { 1..50 } else { 50..2000 });
    Outage {
        length,
        effect,
        again_after: (fastrand::u8(..4) == 0).then(|| fastrand::u32(..25)),
    }
}
