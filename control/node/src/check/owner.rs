//! Decides which node runs a check. Pure.
//!
//! A member runs the checks of its own node and nothing replaces it, because a check of a local
//! disk or process cannot run elsewhere. Checks on other nodes, also on those of members that left,
//! are shared among the live servers by highest random weight (Thaler and Ravishankar 1998), so
//! that few checks move when a server joins or leaves.

use std::hash::Hasher as _;

use callboard_cluster::{MemberList, MemberStatus};
use twox_hash::XxHash3_64;

use super::key::Key;

/// Whether the node `own` with the Raft id `id` runs a check.
pub(super) fn runs_here(key: &Key, own: &str, id: u64, members: &MemberList) -> bool {
    let node = key.0.as_str();
    if node.eq_ignore_ascii_case(own) {
        return true;
    }
    if members
        .get(node)
        .is_some_and(|member| member.status != MemberStatus::Left)
    {
        return false;
    }
    let servers = members
        .iter()
        .filter(|member| member.is_up() && member.info.is_server());
    servers
        .map(|member| member.info.raft_id)
        .max_by_key(|server| (weight(key, *server), *server))
        == Some(id)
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
