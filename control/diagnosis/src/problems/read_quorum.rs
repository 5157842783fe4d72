//! Reads from a node which voters respond.

use callboard_common::responses::quorum::{Quorum, Voter};
use callboard_common::target::Target;

use super::cut_off::Servers;
use super::member::{ALIVE, Member};
use super::read_result::{ReadResult, Source};

/// Reads which voters respond. The result is filtered if that is not known of some.
///
/// # Errors
/// If the node cannot be reached.
pub async fn read_quorum<S: Source>(api: &S) -> Result<ReadResult<Quorum>, S::Error> {
    let told = api.look_if_known(Target::new("/v1/status/quorum")).await?;
    if let Some(told @ ReadResult::Seen { .. }) = told {
        return Ok(told);
    }

    let (leader, peers, members) = tokio::try_join!(
        api.look::<String>(Target::new("/v1/status/leader")),
        api.look(Target::new("/v1/status/peers")),
        api.look(Target::new("/v1/agent/members")),
    )?;
    let leader = leader.value().cloned().unwrap_or_default();
    Ok(estimate(leader, peers, &members))
}

/// Estimates the quorum by gossip: for Consul, and at a client agent that reaches no server.
pub(super) fn estimate(
    leader: String,
    peers: ReadResult<Vec<String>>,
    members: &ReadResult<Vec<Member>>,
) -> ReadResult<Quorum> {
    let listed = members.value().map(Vec::as_slice).unwrap_or_default();
    let servers = Servers::among(listed, Some(&leader));
    let voter = |address: String| {
        let member = Member::at(listed, &address);
        Voter {
            node: member.map(|it| it.name.clone()).unwrap_or_default(),
            responds: member.is_some_and(|it| it.status == ALIVE && servers.cut_off(it).is_none()),
            address,
            ..Voter::default()
        }
    };

    let mut quorum = peers.map(|peers| Quorum {
        leader,
        voters: peers.into_iter().map(voter).collect(),
        ..Quorum::default()
    });
    // If the token may not see all members, a voter that is missing may well be alive.
    if let ReadResult::Seen { is_filtered, .. } = &mut quorum {
        *is_filtered = !members.is_whole();
    }
    quorum
}
