//! Decides which servers become voters and which failed ones are removed. Pure: the time is an
//! argument.
//!
//! A learner becomes a voter when it responds, has been up for the stabilization time and is close
//! to the end of the leader's log. A voter whose node returned under another identity, because it
//! lost its data, is removed at once: it can never vote again. A failed voter is removed only if
//! cleanup is enabled and there are more voters than the running ones expect. A server that reboots
//! therefore keeps its vote until another one replaces it. One change at a time; the caller passes
//! each through the `gate`, and asks again.

use std::collections::HashMap;
use std::time::Instant;

use callboard_consensus::{Peer, Status};
use callboard_registry::AutopilotSettings;

use crate::gossip::{Member, MemberList, MemberRole, MemberStatus};

/// The smallest number of voters that tolerates a failure.
const TOLERANT: u64 = 3;

/// A change of the Raft cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Makes a learner a voter.
    Promote(u64),
    /// Removes a failed voter.
    Remove(u64),
}

/// Decides the next change to the Raft voters, on the leader: to promote a learner, or to remove a
/// voter. `replaced` are the voters whose nodes have returned under another identity, as
/// [`replaced_voters`] finds them. `responds` tells whether a member has lately responded over Raft.
pub(crate) fn next_action(
    status: &Status,
    members: &MemberList,
    settings: &AutopilotSettings,
    replaced: &[u64],
    responds: impl Fn(u64) -> bool,
    now: Instant,
) -> Option<Action> {
    let stable = |since: Instant| now.saturating_duration_since(since) >= settings.stabilization;

    // A voter that has lost its data can never vote again, so nothing is gained by waiting.
    if let Some(id) = replaced.iter().find(|id| !responds(**id)) {
        return Some(Action::Remove(*id));
    }

    // Promotions come before the removal of failed voters, so that a replacement votes first.
    for learner in &status.learners {
        let Some(member) = members.by_raft_id(learner.id) else {
            continue;
        };
        let matched = status.matched.get(&learner.id).copied().unwrap_or(0);
        // `matched` must be above 0: in a short log, even a server that the leader has never
        // reached is close to the end.
        let caught_up =
            matched > 0 && matched.saturating_add(settings.trailing_max) >= status.last_log;
        let eligible = member.status == MemberStatus::Alive && member.info.is_server();
        if eligible && caught_up && responds(learner.id) && stable(member.since) {
            return Some(Action::Promote(learner.id));
        }
    }

    if !settings.cleanup {
        return None;
    }
    // Only the `bootstrap_expect` of running voters counts, because a failed server still states
    // the number from before the cluster was scaled down.
    let running = status.voters.iter().filter(|voter| responds(voter.id));
    let expected = running.filter_map(|voter| match members.by_raft_id(voter.id)?.info.role {
        MemberRole::Server { expect, .. } => Some(u64::from(expect)),
        MemberRole::Client => None,
    });

    // A failed voter is removed only while there are more than the cluster is meant to have.
    let voters_needed = expected.fold(settings.voters_min.max(TOLERANT), u64::max);
    if status.voters.len() as u64 <= voters_needed {
        return None;
    }

    status.voters.iter().find_map(|voter| {
        let member = members.by_raft_id(voter.id)?;
        let failed = member.status == MemberStatus::Failed && stable(member.since);
        (failed && !responds(voter.id)).then_some(Action::Remove(voter.id))
    })
}

/// The voters whose nodes returned under another identity. `names` are the last known names of the
/// voters, in lower case; a leader that does not know one recognizes the node by its address.
pub(crate) fn replaced_voters(
    status: &Status,
    members: &MemberList,
    names: &HashMap<u64, String>,
) -> Vec<u64> {
    status
        .voters
        .iter()
        .filter(|voter| voter.id != status.node_id && members.by_raft_id(voter.id).is_none())
        .filter(|voter| members.iter().any(|member| replaces(member, voter, names)))
        .map(|voter| voter.id)
        .collect()
}

/// Whether `member` is a running server with the name or the address that `voter` had.
fn replaces(member: &Member, voter: &Peer, names: &HashMap<u64, String>) -> bool {
    let same_name = names
        .get(&voter.id)
        .is_some_and(|name| *name == member.info.folded_name());
    let same_address = member.info.rpc.to_string() == voter.address;
    member.is_up() && member.info.is_server() && (same_name || same_address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(ids: &[u64]) -> Vec<Peer> {
        ids.iter()
            .map(|id| Peer {
                id: *id,
                address: String::new(),
            })
            .collect()
    }

    fn status(voters: &[u64], learners: &[u64], matched: u64) -> Status {
        Status {
            node_id: 1,
            voters: peers(voters),
            learners: peers(learners),
            last_log: 1000,
            matched: learners.iter().map(|id| (*id, matched)).collect(),
            ..Status::default()
        }
    }

    const SERVERS: [(&str, u64, bool); 4] = [
        ("s1", 1, true),
        ("s2", 2, true),
        ("s3", 3, true),
        ("s4", 4, true),
    ];

    /// The action after the stabilization time, if the members that are up respond.
    fn next(status: &Status, members: &MemberList, settings: &AutopilotSettings) -> Option<Action> {
        let is_up = |id| members.by_raft_id(id).is_some_and(Member::is_up);
        let later = Instant::now() + settings.stabilization;
        next_action(status, members, settings, &[], is_up, later)
    }

    #[test]
    fn a_learner_becomes_a_voter_when_it_is_stable_responds_and_has_caught_up() {
        let members = MemberList::of(&[("s1", 1, true), ("s2", 2, true), ("c1", 3, false)]);
        let settings = AutopilotSettings::default();
        let later = Instant::now() + settings.stabilization;
        let next = |matched, responds, now| {
            let status = status(&[1], &[3, 2], matched);
            next_action(&status, &members, &settings, &[], |_| responds, now)
        };

        assert_eq!(next(1000, true, Instant::now()), None, "up too briefly");
        assert_eq!(next(749, true, later), None, "too far behind");
        assert_eq!(next(1000, false, later), None, "up only in gossip");
        assert_eq!(next(750, true, later), Some(Action::Promote(2)));
    }

    #[test]
    fn a_learner_that_has_stored_nothing_does_not_become_a_voter() {
        let members = MemberList::of(&SERVERS[..2]);
        for (matched, action) in [(0, None), (1, Some(Action::Promote(2)))] {
            let young = Status {
                last_log: 5,
                ..status(&[1], &[2], matched)
            };
            assert_eq!(
                next(&young, &members, &AutopilotSettings::default()),
                action
            );
        }
    }

    #[test]
    fn a_failed_voter_is_removed_only_after_its_replacement() {
        let up = MemberList::of(&SERVERS);
        let one_down = up.clone().failing(&["s3"]);
        let default = AutopilotSettings::default();
        let four = status(&[1, 2, 3, 4], &[], 0);
        assert_eq!(next(&four, &one_down, &default), Some(Action::Remove(3)));

        assert_eq!(next(&status(&[1, 2, 3], &[], 0), &one_down, &default), None);
        assert_eq!(next(&four, &up, &default), None);
        let needs_four = AutopilotSettings {
            voters_min: 4,
            ..default.clone()
        };
        assert_eq!(next(&four, &one_down, &needs_four), None);
        let no_cleanup = AutopilotSettings {
            cleanup: false,
            ..default.clone()
        };
        assert_eq!(next(&four, &one_down, &no_cleanup), None);

        let now = Instant::now();
        let just_failed = next_action(&four, &one_down, &default, &[], |id| id != 3, now);
        assert_eq!(just_failed, None);
        let later = now + default.stabilization;
        let only_in_gossip = next_action(&four, &one_down, &default, &[], |_| true, later);
        assert_eq!(only_in_gossip, None);

        // A voter that gossip does not list counts as unknown, not as failed.
        let unheard = MemberList::of(&[("s1", 1, true), ("s2", 2, true), ("s4", 4, true)]);
        assert_eq!(next(&four, &unheard, &default), None);
    }

    #[test]
    fn a_voter_whose_node_returned_under_another_identity_is_removed() {
        // s3 lost its disk and is now 9.
        let members = MemberList::of(&[("s1", 1, true), ("s2", 2, true), ("s3", 9, true)]);
        let voters = status(&[1, 2, 3], &[9], 0);
        let names = HashMap::from([(2, "s2".to_owned()), (3, "s3".to_owned())]);
        assert_eq!(
            replaced_voters(&voters, &members, &HashMap::new()),
            [0; 0],
            "neither name nor address is known"
        );
        let replaced = replaced_voters(&voters, &members, &names);
        assert_eq!(replaced, [3]);

        let settings = AutopilotSettings::default();
        let next = |responds| {
            next_action(
                &voters,
                &members,
                &settings,
                &replaced,
                |_| responds,
                Instant::now(),
            )
        };
        assert_eq!(next(false), Some(Action::Remove(3)));
        assert_eq!(next(true), None, "the former identity still votes");

        let moved = Status {
            voters: vec![Peer {
                id: 3,
                address: "127.0.0.1:2".to_owned(),
            }],
            ..voters.clone()
        };
        assert_eq!(
            replaced_voters(&moved, &members, &HashMap::new()),
            [3],
            "the address is that of other members"
        );
    }
}
