//! The gossip task's side of an exchange of whole states: whom it refuses, and what it takes over.

use std::time::Instant;

use callboard_common::responses::quorum::ForeignServer;
use foca::Member as FocaMember;
use tracing::{info, warn};

use super::{GossipTask, MergeRefusal};
use crate::gossip::displacement::displaces;
use crate::gossip::member_info::MemberInfo;
use crate::gossip::member_list::MemberRow;
use crate::gossip::name_clash::NameClash;
use crate::gossip::push_pull::ClusterState;

impl GossipTask {
    pub(super) fn state(&self) -> ClusterState {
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

    /// Merges the member list and the user events of another node into those of this node.
    pub(super) fn merge(&mut self, state: ClusterState) -> Result<(), MergeRefusal> {
        let ClusterState {
            sender,
            members,
            rows,
            time,
            events,
        } = state;

        // The sender is checked before anything is merged.
        self.notice_displacement(&sender, &rows);
        self.check_sender(&sender)?;

        if self.members.len() == 1 {
            // This node joins others, and must not receive their earlier events.
            self.broadcasts.join(time);
        }
        self.broadcasts.witness(time);
        self.broadcasts.receive_missed(events);
        self.surpass_earlier_process(&members, &rows);
        self.members.merge(rows, Instant::now());
        let merged = self
            .foca
            .apply_many(members.into_iter(), true, &mut self.runtime);
        self.process_notifications();
        self.publish_members();
        merged.map_err(|error| format!("the member list is malformed: {error}").into())
    }

    /// Stops serving if a server of another cluster, with these members, shows that this one belongs
    /// there.
    fn notice_displacement(&self, sender: &MemberInfo, rows: &[MemberRow]) {
        let local = self.foca.identity();
        if sender.is_server()
            && sender.datacenter == local.datacenter
            && let Some(cluster) = self.statements.other_cluster_of(sender.raft_id)
            && displaces(rows, &self.members.rows(), local)
        {
            self.outputs.displacement.set(ForeignServer {
                node: sender.name.clone(),
                address: sender.rpc.to_string(),
                cluster,
            });
        }
    }

    /// Refuses a node of another datacenter or cluster, or one whose name a running member has.
    fn check_sender(&mut self, sender: &MemberInfo) -> Result<(), MergeRefusal> {
        let local = self.foca.identity().clone();
        if sender.datacenter != local.datacenter {
            let reason = format!(
                "member {} is in datacenter {}, not {}",
                sender.name, sender.datacenter, local.datacenter
            );
            return Err(reason.into());
        }

        if let Some(theirs) = self.meet(sender) {
            let ours = self
                .statements
                .of(local.raft_id)
                .unwrap_or_default()
                .cluster;
            let reason = format!(
                "member {} belongs to the cluster {theirs}, and {} to {ours}; to move a node to \
                 another cluster, delete its data directory",
                sender.name, local.name
            );
            let introduction = Some(Box::new(ClusterState {
                sender: local,
                members: Vec::new(),
                rows: Vec::new(),
                time: 0,
                events: Vec::new(),
            }));
            return Err(MergeRefusal {
                reason,
                introduction,
            });
        }

        let same_name = if sender.folded_name() == local.folded_name() {
            Some(&local)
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
            let clash = NameClash {
                name: known.name.clone(),
                holder: known.gossip,
                refused: sender.gossip,
            };
            let reason = clash.reason();
            self.name_clashes.record(clash, Instant::now());
            return Err(reason.into());
        }
        Ok(())
    }

    /// The id of the cluster to which a node belongs, if that is another one. A server remembers
    /// that it has met a server of it.
    pub(super) fn meet(&mut self, node: &MemberInfo) -> Option<String> {
        let cluster = self.statements.other_cluster_of(node.raft_id)?;
        if node.is_server() && self.foca.identity().is_server() {
            self.foreign.record(node, &cluster, Instant::now());
        }
        Some(cluster)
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
                self.members.member_up(&renewed, Instant::now());
            }
            Err(error) => warn!(
                error = &error as &dyn std::error::Error,
                "renewing the incarnation failed; retrying"
            ),
        }
    }
}
