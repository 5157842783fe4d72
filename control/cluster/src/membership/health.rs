//! The health of the servers, and the autopilot settings.
//!
//! Only the leader has contact with all other servers, so requests are forwarded to it. `autopilot`
//! decides which servers become voters or are removed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use callboard_consensus::{Follower, Status};
use callboard_proto::api::query::Consistency;
use callboard_registry::{AutopilotRow, AutopilotSettings, Topic};

use crate::error::Error;
use crate::gossip::{MemberList, MemberStatus};
use crate::handle::Cluster;
use crate::rpc::server_info::{Health, ServerHealth, ServerInfo};
use crate::rpc::{LeaderRequest, LeaderResult, RequestError};

/// Determines the health of a server, on the leader.
fn assess(
    server: ServerInfo,
    status: &Status,
    followers: &[Follower],
    members: &MemberList,
    settings: &AutopilotSettings,
) -> ServerHealth {
    let is_leader = server.raft_id == status.node_id;
    let follower = followers
        .iter()
        .find(|follower| follower.id == server.raft_id);
    let member = members
        .by_raft_id(server.raft_id)
        .map(|member| member.status);

    // The leader does not replicate to itself, so its own values come from its status.
    let last_contact = if is_leader {
        Some(Duration::ZERO)
    } else {
        follower.and_then(|follower| follower.silence)
    };
    let last_term = if is_leader {
        status.term
    } else {
        follower.map_or(0, |follower| follower.matched_term)
    };

    // A healthy server is alive for gossip, responds to Raft in time, and is near the end of
    // the leader's log.
    let responds = member == Some(MemberStatus::Alive)
        && last_contact.is_some_and(|time| time <= settings.contact_max);
    let caught_up = last_term == status.term
        && server.last_index.saturating_add(settings.trailing_max) >= status.last_log;
    let healthy = is_leader || (responds && caught_up);
    ServerHealth {
        server,
        member,
        last_contact,
        last_term,
        healthy,
        // The caller fills this in from the history of the server's health.
        since: Duration::ZERO,
    }
}

impl Cluster {
    /// The autopilot settings. A new leader writes the initial ones shortly after its election.
    ///
    /// # Errors
    /// [`Error::NoLeader`], except for a stale read, and when no leader has written the settings in
    /// time.
    pub async fn autopilot(&self, consistency: Consistency) -> Result<AutopilotRow, Error> {
        let deadline = self.forwarder.deadline();
        loop {
            let mut changed = self.hub().subscribe(&[Topic::Autopilot]);
            if let Some(row) = self.query(consistency).await?.registry.autopilot() {
                return Ok(row.clone());
            }
            tokio::time::timeout_at(deadline, changed.changed())
                .await
                .map_err(|_elapsed| Error::NoLeader)?;
        }
    }

    /// The health of each server, from the leader.
    ///
    /// # Errors
    /// When no leader can be reached.
    pub async fn health(&self) -> Result<Health, Error> {
        match self.ask_leader(LeaderRequest::Health).await? {
            LeaderResult::Health(health) => Ok(health),
            _ => Err(Error::unexpected_response()),
        }
    }

    /// The health of each server, on the leader.
    pub(crate) fn local_health(&self) -> Result<Health, RequestError> {
        let registry = self.registry();
        let unset = || {
            RequestError::Retry("the leader has not written the autopilot settings yet".to_owned())
        };
        let settings = &registry.autopilot().ok_or_else(unset)?.settings;

        let status = self.status();
        let followers = self.forwarder.raft.followers();
        let members = self.members();
        let mut servers: Vec<ServerHealth> = self
            .servers()
            .into_iter()
            .map(|server| assess(server, &status, &followers, &members, settings))
            .collect();

        // A server whose registry has diverged from that of the leader still responds and stores
        // entries. But it serves nothing, so it is not healthy.
        for row in &mut servers {
            row.healthy &= !self
                .gossip
                .statement(row.server.raft_id)
                .is_some_and(|stated| stated.diverged);
        }

        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        self.shared.health_history.record(&mut servers, now);
        Ok(Health {
            servers,
            settled: status.settled,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(raft_id: u64, last_index: u64) -> ServerInfo {
        let id = String::new();
        let name = format!("s{raft_id}");
        let address = String::new();
        ServerInfo {
            raft_id,
            id,
            name,
            address,
            leader: raft_id == 1,
            voter: true,
            last_index,
        }
    }

    fn follower(id: u64, matched_term: u64, silence: Option<u64>) -> Follower {
        Follower {
            id,
            matched: 0,
            matched_term,
            silence: silence.map(Duration::from_millis),
        }
    }

    #[test]
    fn a_server_is_healthy_if_it_responds_and_keeps_up() {
        let members = MemberList::of(&[("s1", 1, true), ("s2", 2, true)]);
        let status = Status {
            node_id: 1,
            term: 7,
            last_log: 1000,
            ..Status::default()
        };
        let settings = AutopilotSettings::default();
        let check = |members: &MemberList, last_index, follower, healthy: bool, why| {
            let followers = [follower];
            let rows = [server(1, 1000), server(2, last_index)]
                .map(|server| assess(server, &status, &followers, members, &settings));
            assert_eq!(
                rows.iter().map(|row| row.healthy).collect::<Vec<_>>(),
                [true, healthy],
                "{why}"
            );
        };
        check(
            &members,
            750,
            follower(2, 7, Some(200)),
            true,
            "at the limits",
        );
        check(
            &members,
            749,
            follower(2, 7, Some(0)),
            false,
            "too far behind",
        );
        check(
            &members,
            1000,
            follower(2, 7, Some(201)),
            false,
            "no recent contact",
        );
        check(
            &members,
            1000,
            follower(2, 7, None),
            false,
            "no contact at all",
        );
        check(
            &members,
            1000,
            follower(2, 6, Some(0)),
            false,
            "no entry of this term",
        );
        check(
            &members,
            1000,
            follower(3, 7, Some(0)),
            false,
            "not a follower",
        );
        check(
            &members.failing(&["s2"]),
            1000,
            follower(2, 7, Some(0)),
            false,
            "failed in gossip",
        );
        check(
            &MemberList::of(&[("s1", 1, true)]),
            1000,
            follower(2, 7, Some(0)),
            false,
            "unknown to gossip",
        );
    }

    #[test]
    fn an_idle_server_is_healthy_between_two_heartbeats_with_any_multiplier() {
        for multiplier in 1..=10 {
            let heartbeat = callboard_consensus::Options::default()
                .with_timeouts_times(multiplier)
                .heartbeat;
            assert!(
                heartbeat * 3 / 2 < AutopilotSettings::default().contact_max,
                "{multiplier}: {heartbeat:?}"
            );
        }
    }

    #[test]
    fn the_tolerance_is_a_minority_of_a_settled_set_of_voters() {
        let members = MemberList::of(&[("s1", 1, true), ("s2", 2, true), ("s3", 3, true)]);
        let status = Status {
            node_id: 1,
            term: 7,
            last_log: 1000,
            ..Status::default()
        };
        let health = |answering: &[u64], settled| {
            let settings = AutopilotSettings::default();
            let followers: Vec<_> = answering
                .iter()
                .map(|id| follower(*id, 7, Some(0)))
                .collect();
            Health {
                servers: (1..=3)
                    .map(|id| assess(server(id, 1000), &status, &followers, &members, &settings))
                    .collect(),
                settled,
            }
        };
        assert_eq!(
            (
                health(&[2, 3], true).tolerance(),
                health(&[2, 3], true).is_healthy()
            ),
            (1, true)
        );
        assert_eq!(health(&[2, 3], false).tolerance(), 0);
        assert_eq!(
            (
                health(&[2], true).tolerance(),
                health(&[2], true).is_healthy()
            ),
            (0, false)
        );
        assert_eq!(health(&[], true).tolerance(), 0);
    }
}
