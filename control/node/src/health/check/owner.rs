//! Decides which node runs a check. Pure.
//!
//! A member runs the checks of its own node and nothing replaces it, because a check of a local
//! disk or process cannot run elsewhere. Checks on other nodes, also on those of members that left,
//! are shared among the live servers by highest random weight (Thaler and Ravishankar 1998), so
//! that few checks move when a server joins or leaves.
//!
//! A server that has just started, or is cut off, lacks members in its list. It must not take their
//! nodes for agentless ones, because it would probe their `localhost` on its own host.

use std::hash::Hasher as _;
use std::sync::Arc;

use callboard_cluster::{Member, MemberList, MemberStatus};
use callboard_proto::check::SERF_HEALTH;
use callboard_registry::Registry;
use twox_hash::XxHash3_64;

use super::key::Key;

/// What a node knows of the nodes that could run a check.
pub(super) struct Owners {
    own_name: String,
    own_id: u64,
    members: Arc<MemberList>,
    /// The Raft ids of the servers that share the checks of agentless nodes. Empty unless this node
    /// sees a majority of the voters.
    servers: Vec<u64>,
}

impl Owners {
    /// The view of the node with this name and Raft id.
    pub(super) fn new(name: &str, id: u64, members: Arc<MemberList>, voters: &[u64]) -> Owners {
        let is_up = |id: &&u64| members.by_raft_id(**id).is_some_and(Member::is_up);
        let sees_majority = voters.iter().filter(is_up).count() > voters.len() / 2;
        let servers = members
            .iter()
            .filter(|member| sees_majority && member.is_up() && member.info.is_server())
            .map(|member| member.info.raft_id)
            .collect();
        Owners {
            own_name: name.to_owned(),
            own_id: id,
            members,
            servers,
        }
    }

    /// The same without these servers, which cannot write the results of checks.
    pub(super) fn without(mut self, cut_off: &[u64]) -> Owners {
        self.servers.retain(|server| !cut_off.contains(server));
        self
    }

    /// Whether this node runs a check.
    pub(super) fn runs_here(&self, key: &Key, registry: &Registry) -> bool {
        let node = &key.0;
        if node.as_str().eq_ignore_ascii_case(&self.own_name) {
            return true;
        }

        let has_agent = match self.members.get(node.as_str()) {
            Some(member) => member.status != MemberStatus::Left,
            // The leader removes this check when the member leaves.
            None => registry.check(node, SERF_HEALTH).is_some(),
        };
        let servers = self.servers.iter().copied();
        !has_agent
            && servers.max_by_key(|server| (weight(key, *server), *server)) == Some(self.own_id)
    }
}

fn weight(key: &Key, server: u64) -> u64 {
    let mut hasher = XxHash3_64::with_seed(server);
    hasher.write(key.0.as_str().as_bytes());
    hasher.write_u8(0);
    hasher.write(key.1.as_str().as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use callboard_proto::{CheckId, NodeName};

    use super::*;

    /// Whether a node runs a check, if all servers in its list vote and the catalog is empty.
    fn runs_here(key: &Key, name: &str, id: u64, members: &MemberList) -> bool {
        let servers = members.iter().filter(|member| member.info.is_server());
        let voters: Vec<u64> = servers.map(|member| member.info.raft_id).collect();
        Owners::new(name, id, Arc::new(members.clone()), &voters)
            .runs_here(key, &Registry::default())
    }

    fn key(node: &str, check: usize) -> Key {
        (
            NodeName::parse(node).unwrap().folded(),
            CheckId::parse(&format!("c{check}")).unwrap(),
        )
    }

    #[test]
    fn each_check_runs_on_exactly_one_server_and_a_members_checks_on_itself() {
        let members = MemberList::of(&[
            ("s1", 1, true),
            ("s2", 2, true),
            ("s3", 3, true),
            ("c1", 4, false),
        ]);
        let names = ["s1", "s2", "s3", "c1"];
        let runners = |key: &Key| -> Vec<usize> {
            (0..4)
                .filter(|at| runs_here(key, names[*at], *at as u64 + 1, &members))
                .collect()
        };
        let mut shares = [0; 4];
        for check in 0..300 {
            let runners = runners(&key("external", check));
            assert_eq!(runners.len(), 1);
            shares[runners[0]] += 1;
        }
        assert!(shares[..3].iter().all(|share| *share > 60), "{shares:?}");
        assert_eq!(shares[3], 0, "who does not vote runs no checks of others");
        assert_eq!(runners(&key("C1", 0)), [3]);
    }

    #[test]
    fn the_checks_of_a_server_that_is_cut_off_move_to_the_others() {
        let members = Arc::new(MemberList::of(&[("s1", 1, true), ("s2", 2, true)]));
        let owners = Owners::new("s1", 1, members, &[1, 2]).without(&[2]);
        let runs = |check| owners.runs_here(&key("external", check), &Registry::default());
        assert!((0..30).all(runs));
    }

    #[test]
    fn a_server_that_sees_no_majority_runs_only_its_own_checks() {
        let restarted = MemberList::of(&[("s1", 1, true)]);
        let cut_off = MemberList::of(&[("s1", 1, true), ("s2", 2, true), ("s3", 3, true)])
            .failing(&["s2", "s3"]);
        for members in [restarted, cut_off] {
            let owners = Owners::new("s1", 1, Arc::new(members), &[1, 2, 3]);
            assert!(owners.runs_here(&key("s1", 0), &Registry::default()));
            assert!(!owners.runs_here(&key("external", 0), &Registry::default()));
        }
    }

    #[test]
    fn a_server_runs_the_checks_on_the_node_of_a_member_that_left_but_not_of_one_that_failed() {
        let members = || MemberList::of(&[("s1", 1, true), ("c1", 2, false)]);
        assert!(runs_here(
            &key("c1", 0),
            "s1",
            1,
            &members().leaving(&["c1"])
        ));
        assert!(!runs_here(
            &key("c1", 0),
            "s1",
            1,
            &members().failing(&["c1"])
        ));
    }
}
