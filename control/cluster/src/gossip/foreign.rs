//! Notices servers of another cluster that keep meeting this one, which means that the cluster has
//! split. Pure: the time is an argument.
//!
//! A single meeting is a mistaken `join`, whose caller gets the reason.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_common::responses::quorum::ForeignServer;

use super::member_info::MemberInfo;

/// How far apart two meetings must be. A server that has just started may be a moment late in
/// learning the id from its leader.
const REPEATED_AFTER: Duration = Duration::from_secs(3);
/// How long a meeting counts: longer than two default intervals of `retry_join`.
const KEPT: Duration = Duration::from_secs(75);
const SERVERS_MAX: usize = 16;

struct Meetings {
    server: ForeignServer,
    first: Instant,
    last: Instant,
}

/// The servers of other clusters that this one has met lately, by their identity.
#[derive(Default)]
pub(super) struct ForeignServers(BTreeMap<u64, Meetings>);

impl ForeignServers {
    pub(super) fn record(&mut self, server: &MemberInfo, cluster: &str, now: Instant) {
        if let Some(known) = self.0.get_mut(&server.raft_id) {
            known.last = now;
            return;
        }
        if self.0.len() >= SERVERS_MAX {
            return;
        }

        let meetings = Meetings {
            server: ForeignServer {
                node: server.name.clone(),
                address: server.rpc.to_string(),
                cluster: cluster.to_owned(),
            },
            first: now,
            last: now,
        };
        self.0.insert(server.raft_id, meetings);
    }

    /// Forgets the servers that have not been met for long, and those that `has_joined` names.
    pub(super) fn forget(&mut self, now: Instant, has_joined: impl Fn(&str) -> bool) {
        self.0
            .retain(|_, met| now - met.last < KEPT && !has_joined(&met.server.node));
    }

    /// A server that has been met repeatedly.
    pub(super) fn repeated(&self) -> Option<&ForeignServer> {
        let mut met = self.0.values();
        let repeated = met.find(|met| met.last - met.first >= REPEATED_AFTER)?;
        Some(&repeated.server)
    }

    pub(super) fn contains(&self, raft_id: u64) -> bool {
        self.0.contains_key(&raft_id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::member_list::MemberList;

    #[test]
    fn a_server_counts_from_its_second_meeting_until_it_joins_or_stays_away() {
        let members = MemberList::of(&[("s1", 1, true)]);
        let server = &members.get("s1").unwrap().info;
        let start = Instant::now();
        let met_twice = || {
            let mut foreign = ForeignServers::default();
            foreign.record(server, "other", start);
            assert_eq!(foreign.repeated(), None);
            foreign.record(server, "other", start + REPEATED_AFTER);
            foreign
        };

        let mut foreign = met_twice();
        foreign.forget(start + KEPT, |_| false);
        assert_eq!(foreign.repeated().unwrap().cluster, "other");
        foreign.forget(start + REPEATED_AFTER + KEPT, |_| false);
        assert!(foreign.is_empty());

        let mut foreign = met_twice();
        foreign.forget(start + REPEATED_AFTER, |name| name == "s1");
        assert!(foreign.is_empty());
    }
}
