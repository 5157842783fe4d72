//! Keeps the Raft cluster and the catalog consistent with the member list, on the leader.
//!
//! A member that is up becomes a learner of the Raft cluster and a node with a passing `serfHealth`
//! check. A failed member keeps both, with a critical check; one that left, or was removed from the
//! list, loses both. Gossip alone never removes a voter: `autopilot` decides that. The task runs on
//! every node and only acts on the leader.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use callboard_common::consul::CONSUL_SERVICE;
use callboard_consensus::{Peer, Status};
use callboard_proto::check::SERF_HEALTH;
use callboard_proto::instance::STARTED_META;
use callboard_proto::{CheckStatus, InstanceId, NodeName};
use callboard_registry::{AutopilotCommand, AutopilotSettings, Command, NodeUpdate, Registration};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::autopilot::{self, Action};
use crate::error::Error;
use crate::gossip::{
    Broadcast, Member, MemberInfo, MemberList, MemberRole, MemberStatus, Statement,
};
use crate::handle::Cluster;
use crate::handle::voter_change::VoterChange;
use crate::identity::{ALIVE, NOT_LIVE, alive_check, node_row, serf_health, server_instance};
use crate::leader_term::LeaderTerm;
use crate::membership::peer_releases::PeerReleases;
use crate::rpc::PeerAddress;

/// The interval between two rounds when nothing changes.
const INTERVAL: Duration = Duration::from_secs(2);
/// The interval after a failure.
const RETRY: Duration = Duration::from_millis(500);
/// How long a new leader waits for gossip before it marks unlisted nodes as failed.
const GRACE: Duration = Duration::from_secs(30);
/// For how long the leader looks more often for the statement of a new member.
const STATEMENT_WAIT: Duration = Duration::from_secs(3);
/// How long a learner may be missing from the member list before it is removed.
const UNLISTED_MAX: Duration = Duration::from_secs(600);

/// What the task remembers from one round to the next.
#[derive(Default)]
struct Memory {
    /// The members of the last complete round. Those missing since were removed from the list.
    previous: HashMap<String, MemberInfo>,
    /// Since when each member is known, by identity.
    first_seen: HashMap<u64, Instant>,
}

/// Every node does this, because a voter may have left the member list before its name is needed.
fn note_voter_names(cluster: &Cluster, members: &MemberList) {
    let status = cluster.status();
    let mut names = cluster.shared.voter_names.lock();
    names.retain(|id, _| status.voters.iter().any(|voter| voter.id == *id));
    for voter in &status.voters {
        if let Some(member) = members.by_raft_id(voter.id) {
            names.insert(voter.id, member.info.folded_name());
        }
    }
}

/// Keeps the Raft cluster and the catalog in step with the member list of gossip, until stopped.
/// A round runs at each change of that list or of this node's leadership, and periodically.
pub(crate) async fn run(
    cluster: Cluster,
    initial_autopilot: AutopilotSettings,
    mut releases: PeerReleases,
    stop: CancellationToken,
) {
    let mut member_list = cluster.gossip.subscribe();
    let mut term = cluster.term();
    let mut leading_since = Instant::now();
    let mut memory = Memory::default();

    loop {
        // Every node needs the addresses; only the leader changes anything.
        let members = member_list.borrow_and_update().clone();
        update_addresses(&cluster, &members);
        note_voter_names(&cluster, &members);
        releases.note(&members).await;

        let complete = if let Some(term) = term.as_ref().filter(|term| !term.is_over()) {
            round_as_leader(
                term,
                &members,
                &mut memory,
                &initial_autopilot,
                leading_since,
            )
            .await
        } else {
            cluster.shared.health_history.clear();
            true
        };
        // After a failure, the next round must still see which members have disappeared.
        if complete {
            memory.previous = members
                .iter()
                .map(|member| (member.info.folded_name(), member.info.clone()))
                .collect();
        }

        tokio::select! {
            () = stop.cancelled() => return,
            changed = member_list.changed() => if changed.is_err() { return },
            is_running = cluster.term_change(&mut term) => {
                if !is_running {
                    return;
                }
                leading_since = Instant::now();
            }
            () = tokio::time::sleep(if complete { INTERVAL } else { RETRY }) => {}
        }
    }
}

/// Passes the addresses of the members to the client for internal requests.
fn update_addresses(cluster: &Cluster, members: &MemberList) {
    let status = cluster.status();
    // A voter counts as a server, even if it describes itself as a client agent.
    let is_voter = |id: u64| status.voters.iter().any(|voter| voter.id == id);
    let known: HashMap<u64, PeerAddress> = members
        .without_former_names()
        .filter(|member| member.status != MemberStatus::Left)
        .map(|member| {
            let id = member.info.raft_id;
            // A member that gossip cannot reach may have moved; then the log has its new address.
            let logged = find_peer(&status, id)
                .filter(|_| !member.is_up())
                .and_then(|peer| peer.address.parse().ok());
            (
                id,
                PeerAddress {
                    address: logged.unwrap_or(member.info.rpc),
                    is_agent: !member.info.is_server() && !is_voter(id),
                },
            )
        })
        .collect();
    let addresses: Vec<SocketAddr> = known.values().map(|known| known.address).collect();
    cluster.forwarder.client.addresses.set(known);
    cluster.forwarder.client.close_idle_except(&addresses);
}

/// Runs one round in which the leader brings the Raft cluster and the catalog in step with the
/// member list of gossip. Returns whether nothing is left to do.
async fn round_as_leader(
    term: &LeaderTerm,
    members: &MemberList,
    memory: &mut Memory,
    initial_autopilot: &AutopilotSettings,
    leading_since: Instant,
) -> bool {
    let mut complete = true;

    // An earlier leader may have ended in the middle of a change of the voters.
    if !term.status().settled {
        let finished = term.raft().finish_change().await;
        complete &= succeeded(
            finished,
            "completing a change of the voters failed; retrying",
        );
    }

    memory
        .first_seen
        .retain(|id, _| members.by_raft_id(*id).is_some());
    // Gossip needs a few seconds to find out that the former name of a member is down.
    for member in members.without_former_names() {
        let first_seen = memory.first_seen.entry(member.info.raft_id);
        let seen_for = first_seen.or_insert_with(Instant::now).elapsed();
        complete &= reconcile(term, members, member, seen_for).await;
    }

    // The loop above cannot see members that have disappeared from the list. One that has only
    // changed its name keeps its place.
    for info in memory.previous.values() {
        if members.get(&info.name).is_none() && members.by_raft_id(info.raft_id).is_none() {
            complete &= remove(term, info).await;
        }
    }

    if term.registry().autopilot().is_none() {
        let begin = AutopilotCommand::Begin(initial_autopilot.clone());
        complete &= succeeded(
            term.propose(Command::Autopilot(begin)).await,
            "writing the initial autopilot settings failed; retrying",
        );
    }
    complete &= run_autopilot(term, members).await;

    // A new leader may have just started, so its member list counts as complete only after a while.
    if leading_since.elapsed() > GRACE {
        complete &= fail_unlisted_nodes(term, members).await;
    }
    if leading_since.elapsed() > UNLISTED_MAX {
        remove_unlisted_learners(term, members).await;
    }
    complete
}

/// Promotes or removes a server if `autopilot` says so. Returns whether nothing is left to do now.
async fn run_autopilot(term: &LeaderTerm, members: &MemberList) -> bool {
    let registry = term.registry();
    let Some(row) = registry.autopilot() else {
        return false;
    };
    if !term.record_server_health() {
        return false;
    }

    let status = term.status();
    let names = term.voter_names();
    let replaced = autopilot::replaced_voters(&status, members, &names);
    let name = |id| {
        members
            .by_raft_id(id)
            .map(|member| member.info.name.clone())
            .or_else(|| names.get(&id).cloned())
    };

    // One change at a time: after each, the next round decides on the new state.
    let responds = |id| term.responds(id);
    let now = Instant::now();
    match autopilot::next_action(&status, members, &row.settings, &replaced, responds, now) {
        None => true,
        Some(Action::Promote(id)) => {
            info!(server = name(id), "promoting a server to voter");
            succeeded(
                term.change_voters(VoterChange::Promote(id)).await,
                "promoting a server failed; retrying",
            );
            false
        }
        Some(Action::Remove(id)) => {
            let reason = if replaced.contains(&id) {
                "it returned without its data"
            } else {
                "it failed"
            };
            warn!(
                server = name(id),
                reason, "removing a server from the voters"
            );
            succeeded(
                term.remove_from_raft(id).await,
                "removing a failed server failed; retrying",
            );
            false
        }
    }
}

/// Does what the status of a member requires. Returns whether nothing is left to do.
async fn reconcile(
    term: &LeaderTerm,
    members: &MemberList,
    member: &Member,
    seen_for: Duration,
) -> bool {
    let local = member.info.raft_id == term.local_member().raft_id;
    match member.status {
        MemberStatus::Alive if local => update_address(term, &member.info).await,
        MemberStatus::Alive => {
            let admitted = admit(term, member, seen_for).await;
            register(term, member).await && admitted
        }
        MemberStatus::Leaving => true,
        MemberStatus::Failed | MemberStatus::Left if local => true,
        MemberStatus::Failed if has_ended_for_good(term, members, member) => {
            let leave = Broadcast::Leave {
                name: member.info.name.clone(),
                incarnation: member.info.incarnation,
                prune: false,
            };
            succeeded(
                term.gossip().broadcast(leave).await.map(drop),
                "removing a stopped member failed; retrying",
            )
        }
        MemberStatus::Failed => fail(term, &member.name).await,
        MemberStatus::Left => remove(term, &member.info).await,
    }
}

/// Returns whether a member that is down was stopped by SIGTERM, and no caller needs its rows.
///
/// The SDK and the sidecar deregister when they stop. So an instance of theirs that is still listed
/// has outlasted its node, and stays as a silent one until another can take its calls.
fn has_ended_for_good(term: &LeaderTerm, members: &MemberList, member: &Member) -> bool {
    let stated = term.gossip().statement(member.info.raft_id);
    if !stated.is_some_and(|stated| stated.terminated) {
        return false;
    }

    let registry = term.registry();
    let node = &member.name;
    let is_in_maintenance = registry.has_said_no(node, &InstanceId::none());

    // The catalog may not show yet that this node is down, or one that was stopped with it.
    let is_down = |node: &NodeName| members.get(node.as_str()).is_some_and(|it| !it.is_up());
    let is_needed = registry.instances_on(node).any(|instance| {
        instance.meta.get(STARTED_META).is_some()
            && !registry.has_said_no(node, &instance.id)
            && registry.nodes_of_stand_ins(instance).all(is_down)
    });
    is_in_maintenance || !is_needed
}

/// Adds a member to the Raft cluster, unless it is a client agent without a copy of the registry.
/// Returns whether nothing is left to do; that is also so for a member that is refused.
async fn admit(term: &LeaderTerm, member: &Member, seen_for: Duration) -> bool {
    let info = &member.info;
    let stated = term.gossip().statement(info.raft_id);
    if stated.as_ref().is_some_and(|statement| statement.observes) {
        // A client agent gets no log, but a stored log may list it as a learner.
        let removed = term.remove_from_raft(info.raft_id).await;
        return succeeded(
            removed,
            "removing a client agent from the Raft cluster failed; retrying",
        );
    }

    if find_peer(&term.status(), info.raft_id).is_some() {
        return update_address(term, info).await;
    }

    // A statement is what a member announces about itself, and may arrive after gossip reports the
    // member. Only it tells whether a client agent needs the log, and whether a second server with
    // `bootstrap` has begun a log of its own.
    let has_bootstrap = |role| {
        matches!(
            role,
            MemberRole::Server {
                bootstrap: true,
                ..
            }
        )
    };
    let are_rivals = has_bootstrap(term.local_member().role) && has_bootstrap(info.role);
    if stated.is_none() && (!info.is_server() || are_rivals) {
        return seen_for >= STATEMENT_WAIT;
    }
    if stated.as_ref().is_some_and(Statement::is_too_old) {
        return true;
    }

    let theirs = stated.unwrap_or_default().cluster;
    if !theirs.is_empty() && theirs != term.cluster_id() {
        warn!(
            member = info.name,
            cluster = theirs,
            "not adding a member to the Raft cluster: it belongs to another one"
        );
        return true;
    }

    info!(member = info.name, address = %info.rpc, "adding a member to the Raft cluster");
    let peer = Peer {
        id: info.raft_id,
        address: info.rpc.to_string(),
    };
    succeeded(
        term.raft().admit(peer).await,
        "adding a member to the Raft cluster failed; retrying",
    )
}

/// Corrects the address of a member in the Raft cluster.
async fn update_address(term: &LeaderTerm, info: &MemberInfo) -> bool {
    let address = info.rpc.to_string();
    match find_peer(&term.status(), info.raft_id) {
        Some(known) if known.address != address => {
            let peer = Peer {
                id: info.raft_id,
                address,
            };
            succeeded(
                term.raft().readdress(peer).await,
                "updating a member's address failed; retrying",
            )
        }
        _ => true,
    }
}

fn find_peer(status: &Status, id: u64) -> Option<&Peer> {
    status
        .voters
        .iter()
        .chain(&status.learners)
        .find(|peer| peer.id == id)
}

/// Logs a failure. Returns whether there was none.
fn succeeded<E: std::error::Error + 'static>(result: Result<(), E>, message: &'static str) -> bool {
    if let Err(error) = &result {
        debug!(error = error as &dyn std::error::Error, "{message}");
    }
    result.is_ok()
}

async fn propose(term: &LeaderTerm, command: Command) -> bool {
    updated(term.propose(command).await)
}

/// Logs a failed write to the catalog. Returns whether it succeeded.
fn updated(written: Result<(), Error>) -> bool {
    if let Err(error) = &written {
        warn!(
            error = error as &dyn std::error::Error,
            "updating the catalog entries of a cluster member failed; retrying"
        );
    }
    written.is_ok()
}

/// Registers a live member in the catalog: its node, a passing `serfHealth` check and, for a
/// server, the service `consul`. Returns whether nothing is left to do.
async fn register(term: &LeaderTerm, member: &Member) -> bool {
    let name = &member.name;
    let info = &member.info;
    let registry = term.registry();
    let node = node_row(name, &info.node_id, info.rpc.ip(), info.rpc.ip());
    let known = registry.node(name);

    if known.is_some_and(|known| known.id != node.id && !known.id.is_empty()) {
        // Gossip lists one member per name, so the earlier node no longer exists.
        info!(node = %name, "deregistering an earlier node of the same name");
        if !updated(term.deregister_member(name).await) {
            return false;
        }
    }

    if !updated(term.deregister_former_name(info).await) {
        return false;
    }

    // Only the parts that differ are written, so that a round without changes writes nothing.
    let registry = term.registry();
    let node_fits = registry
        .node(name)
        .is_some_and(|known| known.id == node.id && known.address == node.address);
    let check = registry.check(name, SERF_HEALTH);
    let check_fits =
        check.is_some_and(|check| check.status == CheckStatus::Passing && &*check.output == ALIVE);
    let instance = info.is_server().then(|| server_instance(info.rpc.port()));
    let known = registry.instance(name, CONSUL_SERVICE);
    let instance_fits = match &instance {
        None => true,
        Some(wanted) => {
            known.is_some_and(|known| known.port == wanted.port && known.meta == wanted.meta)
        }
    };
    if node_fits && check_fits && instance_fits {
        return true;
    }

    let registration = Registration {
        node,
        node_update: if node_fits {
            NodeUpdate::Skip
        } else {
            NodeUpdate::Put
        },
        instance: instance.filter(|_| !instance_fits).map(Into::into),
        checks: if check_fits {
            Vec::new()
        } else {
            vec![alive_check(name)]
        },
        checks_replace: false,
    };
    propose(term, Command::Register(Box::new(registration))).await
}

/// Sets the `serfHealth` check of a node to critical.
async fn fail(term: &LeaderTerm, node: &NodeName) -> bool {
    let registry = term.registry();
    let Some(check) = registry.check(node, SERF_HEALTH) else {
        return true;
    };
    if check.status == CheckStatus::Critical {
        return true;
    }
    let status = CheckStatus::Critical;
    let output = NOT_LIVE.into();
    propose(
        term,
        Command::UpdateCheck {
            node: node.clone(),
            id: serf_health(),
            status,
            output,
            condition: None,
        },
    )
    .await
}

/// Removes a member that left from the Raft cluster and the catalog.
async fn remove(term: &LeaderTerm, info: &MemberInfo) -> bool {
    if info.raft_id == term.local_member().raft_id {
        return true;
    }
    let name = NodeName::parse(&info.name).ok();
    let registry = term.registry();
    let row = name.as_ref().and_then(|name| registry.node(name));
    let registered = row.is_some_and(|row| *row.id == *info.node_id);
    if !registered && find_peer(&term.status(), info.raft_id).is_none() {
        return true;
    }
    info!(
        member = info.name,
        "removing a member that left from the Raft cluster and the catalog"
    );
    let removed = term
        .remove_member(info.raft_id, name.map(|name| (name, info.node_id.clone())))
        .await;
    succeeded(removed, "removing a member that left failed; retrying")
}

/// Marks registered nodes as failed that gossip has not listed since this node leads.
async fn fail_unlisted_nodes(term: &LeaderTerm, members: &MemberList) -> bool {
    let registry = term.registry();
    let own = &term.local_member().name;
    let mut complete = true;
    for node in registry.nodes() {
        if members.get(node.name.as_str()).is_none()
            && !node.name.as_str().eq_ignore_ascii_case(own)
        {
            complete &= fail(term, &node.name).await;
        }
    }
    complete
}

/// Removes learners that no member has as its identity. This happens when a node loses its disk: it
/// returns with the same name and a new identity.
async fn remove_unlisted_learners(term: &LeaderTerm, members: &MemberList) {
    let unlisted: Vec<u64> = {
        let status = term.status();
        let learners = status.learners.iter().map(|peer| peer.id);
        learners
            .filter(|id| members.by_raft_id(*id).is_none())
            .collect()
    };
    for id in unlisted {
        succeeded(
            term.remove_from_raft(id).await,
            "removing an unlisted learner failed; retrying",
        );
    }
}
