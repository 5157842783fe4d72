//! Judges the leader and the majority, by which voters respond. Pure.

use callboard_common::responses::quorum::{Quorum, Voter};

use super::facts::Facts;
use super::member::{ALIVE, Member};
use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::{Report, Voters};

/// Puts the leader and the number of voters into the report. Adds a problem if there is no leader,
/// no further server may fail, or the cluster has split.
pub(super) fn judge(report: &mut Report, facts: &Facts) {
    let members = facts.members.value().map(Vec::as_slice).unwrap_or_default();
    let quorum = facts.quorum.value().cloned().unwrap_or_default();
    let alive = facts.quorum.is_whole().then(|| quorum.responding());
    let known = quorum.voters.len();
    let needed = quorum.needed();
    report.voters = Voters {
        known,
        alive,
        quorum: needed,
    };

    match &facts.leader {
        ReadResult::Seen { value, .. } if !value.is_empty() => {
            let name = Member::at(members, value).map(|member| &member.name);
            report.leader = Some(name.unwrap_or(value).clone());
        }
        ReadResult::Seen { .. } => {
            let (text, remedy) = no_leader(&quorum, alive, members);
            report.add((Severity::Critical, Kind::Leader), "leader", text, remedy);
        }
        ReadResult::Denied(_) | ReadResult::Failed(_) => report.note("the leader", &facts.leader),
    }

    if quorum.leader_is_unreached {
        report.add(
            (Severity::Critical, Kind::Leader),
            "leader",
            "no other server can connect to it: writes and heartbeats there fail, and nothing expires",
            format!("open {} (TCP) for the other servers", quorum.leader),
        );
    }

    // One or two servers never tolerate a failure, so there is nothing to warn of.
    if report.leader.is_some() && known > 2 && alive == Some(needed) {
        report.add(
            (Severity::Warning, Kind::Quorum),
            "quorum",
            format!("no further server may fail: {needed} of {known} voters are alive"),
            "start or replace the missing servers",
        );
    }
    split(report, &quorum);
}

/// Why the contacted node has no leader, and what to do.
fn no_leader(quorum: &Quorum, alive: Option<usize>, members: &[Member]) -> (String, String) {
    let known = quorum.voters.len();
    let needed = quorum.needed();
    if known == 0 {
        return (
            "there is none, and this node knows no server: writes fail".to_owned(),
            "start the servers; retry_join must name them, and bootstrap_expect their number"
                .to_owned(),
        );
    }
    if quorum.is_led() {
        let leader = &quorum.leader;
        return (
            format!("this node is cut off from the leader at {leader}: its writes fail"),
            "open the server port (TCP) of both nodes to each other; until then, use another \
             server"
                .to_owned(),
        );
    }

    let Some(alive) = alive.filter(|alive| *alive < needed) else {
        return (
            "there is none at the moment: writes fail until one is elected".to_owned(),
            "wait a few seconds; if it lasts, check port 8300 (TCP) between the servers".to_owned(),
        );
    };
    let text = format!(
        "there is none, because {alive} of {known} voters are alive and {needed} are needed: \
         writes fail"
    );

    let is_only_in_gossip = |voter: &Voter| {
        let member = Member::at(members, &voter.address);
        !voter.responds && !voter.lost_data && member.is_some_and(|it| it.status == ALIVE)
    };
    let only_in_gossip = quorum.names(is_only_in_gossip);
    let remedy = if quorum.is_lost() {
        let empty = quorum.names(|voter| voter.lost_data);
        format!(
            "waiting does not help, because {empty} returned without data; recover the other \
             servers as in \"Lost majority\" in cluster.md"
        )
    } else if only_in_gossip.is_empty() {
        "start the missing servers; if they are lost for good, see \"Lost majority\" in cluster.md"
            .to_owned()
    } else {
        format!(
            "gossip still finds {only_in_gossip} up; if this lasts, check port 8300 (TCP) between \
             the servers, and their certificates"
        )
    };
    (text, remedy)
}

/// Adds a problem if servers of this datacenter belong to another cluster.
fn split(report: &mut Report, quorum: &Quorum) {
    let Some(first) = quorum.foreign_servers.first() else {
        return;
    };
    let server = if first.node.is_empty() {
        first.address.clone()
    } else {
        format!("{} at {}", first.node, first.address)
    };
    report.add(
        (Severity::Critical, Kind::Split),
        "cluster",
        format!(
            "split in two: server {server} belongs to the cluster {}, and this node to {}",
            first.cluster, quorum.cluster
        ),
        "stop the servers of the cluster that lacks your data, delete their data directories, and \
         start them with retry_join and without bootstrap",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_for_a_missing_leader_follows_from_the_voters() {
        let led = Quorum {
            leader: "10.0.0.1:8300".to_owned(),
            ..Quorum::of("rrd")
        };
        for (quorum, expected) in [
            (Quorum::of(""), "start the servers"),
            (Quorum::of("rrd"), "wait a few seconds"),
            (Quorum::of("rdd"), "start the missing servers"),
            (Quorum::of("rdl"), "start the missing servers"),
            (Quorum::of("rll"), "s1, s2 returned without data"),
            (led, "use another server"),
        ] {
            let (_, remedy) = no_leader(&quorum, Some(quorum.responding()), &[]);
            assert!(remedy.contains(expected), "{remedy}");
        }
    }
}
