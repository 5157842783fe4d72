//! Gives every key, session, token and rule one home during a move from Consul.
//!
//! While Consul leads, it gets the requests that routes declare as [`Bridged`]. While Callboard
//! leads, a key is locked only after the bridge has blocked it in Consul. During a cutover,
//! requests wait.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::NodeName;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::query::Consistency;
use callboard_proto::api::txn::{TxnError, TxnNode, TxnOpRequest, TxnShown};
use callboard_proto::bridge::{DRAIN, KEYS, PARAMETER, Phase, Side, Task};
use callboard_registry::{BridgeCommand, Command, Registry, Topic};
use http::StatusCode;
use tokio::time::timeout;

use crate::api::Api;
use crate::consul_link::{ConsulLink, RESPONSE_TIMEOUT};
use crate::placement::consul;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{self, Failure, Response};
use crate::route::{Bridged, Mark, Route};

/// How long a request waits for the end of a cutover.
const CUTOVER_WAIT: Duration = Duration::from_secs(30);

/// What a request reads or writes.
#[derive(Default)]
struct Subject {
    writes: bool,
    /// Whether it concerns rows that belong to the leading side.
    is_shared: bool,
    /// Whether it writes to a node of each side, indexed by [`Side`].
    has_node: [bool; 2],
    /// The keys that it locks, with their flags and positions.
    locks: Vec<(String, u64, usize)>,
}

/// Waits until no cutover is under way, and returns the state of the move (the migration from
/// Consul) that then applies to a request. `None` if this node is to run the request as if there
/// were no move. A cutover is the switch of the leading side between Consul and Callboard.
pub(crate) async fn settled(
    call: &Call<'_>,
    route: &Route,
) -> Result<Option<Arc<ConsulLink>>, Failure> {
    let api = call.api;
    // The bridge, which copies data between the two clusters, names in its own requests the side
    // that they are for. They do not wait for a cutover.
    if let Some(side) = call.params.get(PARAMETER) {
        // Catch up with the leader first: the token may be newer than this server's state.
        api.cluster.query(Consistency::Leader).await?;
        call.permit(Resource::Acl, "", Level::Write)?;
        return Ok(api
            .consul
            .current(&api.cluster.registry())
            .filter(|_| side == Side::Consul.to_string()));
    }

    // The keys of the move itself exist on both sides.
    if call.rest.starts_with(KEYS) {
        return Ok(None);
    }
    // Catch up with the leader before a write. If this server has missed a cutover, the write would
    // go to the side that led before it.
    if route.writes() {
        api.cluster.query(Consistency::Leader).await?;
    }

    let is_settled =
        |registry: &Registry| !matches!(phase(api, registry), Some(Phase::Switching(_)));
    // Routine requests, which applications send every few seconds, do not wait.
    if !route.is(Mark::Routine) && timeout(CUTOVER_WAIT, until(api, is_settled)).await.is_err() {
        return Err(Failure::Refused(
            "a cutover has not ended; the output of the bridge says why".to_owned(),
        ));
    }
    Ok(api.consul.current(&api.cluster.registry()))
}

fn phase(api: &Api, registry: &Registry) -> Option<Phase> {
    api.consul.current(registry).map(|link| link.state.phase)
}

/// Waits until requests may have another home.
pub(crate) async fn changed(api: &Api, link: &ConsulLink) {
    let home = |link: &ConsulLink| (link.state.phase, link.state.forwards);
    until(api, |registry| {
        api.consul.current(registry).as_deref().map(home) != Some(home(link))
    })
    .await;
}

async fn until(api: &Api, holds: impl Fn(&Registry) -> bool) {
    let mut subscription = api.cluster.hub().subscribe(&[Topic::Bridge]);
    while !holds(&api.cluster.registry()) {
        subscription.changed().await;
    }
}

/// Decides during a move (a migration) from Consul which side serves a request. Forwards it if
/// Consul owns what it concerns, refuses it if that is impossible, and returns `None` if this node
/// is to run it.
pub(crate) async fn intercept(
    call: &mut Call<'_>,
    route: &Route,
    target: &str,
    link: &ConsulLink,
) -> Result<Option<Response>, Failure> {
    // No change stream is opened, because it would stay on this side after a cutover.
    call.accept_changes = false;
    // A request that names its side gets here only if that side is Consul; see `settled`.
    if call.params.has(PARAMETER) {
        return consul::forward(call, route, target, link).await.map(Some);
    }

    // `homes` are the sides that own what the request concerns: the side of each node that it
    // names, and the leading side for shared rows such as keys.
    let subject = subject(call, route, link).await?;
    let mut homes = subject.has_node;
    homes[link.state.phase.leader().unwrap_or(Side::Callboard)] |= subject.is_shared;
    if !homes[Side::Consul] {
        return claim(call, route, subject.locks).await;
    }

    // Servers that cannot reach Consul serve reads from the bridge's copy.
    if !link.state.forwards && !subject.writes {
        return Ok(None);
    }

    let refusal = if homes[Side::Callboard] {
        "the transaction has operations for both Consul and Callboard; split it"
    } else if route.bridged == Bridged::Refused {
        "Consul leads, and has no such write; repeat it after the cutover"
    } else if !link.state.forwards {
        "this write belongs to Consul, which the servers cannot reach; send it there"
    } else if subject.writes {
        return write(call, route, target, link).await.map(Some);
    } else {
        return consul::forward(call, route, target, link).await.map(Some);
    };
    Err(Failure::Refused(format!(
        "a move from Consul is under way: {refusal}"
    )))
}

/// Finds what a request reads, writes and locks, which decides during a move from Consul which side
/// serves it. A body that cannot be decoded counts as empty here, and is refused by the handler.
async fn subject(
    call: &mut Call<'_>,
    route: &Route,
    link: &ConsulLink,
) -> Result<Subject, Failure> {
    let api = call.api;
    if route.is(Mark::Transaction) {
        let max = api.limits.load().txn_body_max;
        let body = call.body(max).await?;
        let ops = from_slice(&body, Unknown::Ignore).unwrap_or_default();
        return Ok(transaction_subject(api, ops));
    }

    let mut subject = Subject {
        writes: route.writes(),
        ..Subject::default()
    };
    if route.bridged == Bridged::ByNode {
        let body = call.body(BODY_MAX).await?;
        let named: TxnNode = from_slice(&body, Unknown::Ignore).unwrap_or_default();
        call.stay_in(&named.datacenter)?;
        subject.has_node[side_of_node(api, &named.node)] = true;
        return Ok(subject);
    }

    // The objects that the move lists as Callboard's own have no original in Consul.
    let is_own = route.bridged == Bridged::Copied && link.state.own.contains(call.rest);
    subject.is_shared = !is_own;
    if subject.writes && call.params.has("acquire") {
        let flags = call
            .params
            .get("flags")
            .and_then(|flags| flags.parse().ok());
        subject
            .locks
            .push((call.rest.to_owned(), flags.unwrap_or_default(), 0));
    }
    Ok(subject)
}

fn transaction_subject(api: &Api, ops: Vec<TxnOpRequest>) -> Subject {
    let mut subject = Subject {
        writes: ops.iter().any(TxnOpRequest::is_write),
        ..Subject::default()
    };

    for (position, op) in ops.into_iter().enumerate() {
        subject.is_shared |= op.kv.is_some() || op.session.is_some();
        if let Some(lock) = op.kv.filter(|op| op.verb == "lock") {
            subject.locks.push((lock.key, lock.flags, position));
        }

        let nodes = [
            op.node.map(|op| op.node.node),
            op.service.map(|op| op.node),
            op.check.map(|op| op.check.node),
        ];
        for node in nodes.iter().flatten() {
            subject.has_node[side_of_node(api, node)] = true;
        }
    }
    subject
}

fn side_of_node(api: &Api, node: &str) -> Side {
    if NodeName::parse(node).is_ok_and(|node| api.is_mirror(&node)) {
        Side::Consul
    } else {
        Side::Callboard
    }
}

/// Forwards a write to Consul during a move from there. For a token or a rule, also waits until the
/// bridge has copied the write to Callboard.
async fn write(
    call: &mut Call<'_>,
    route: &Route,
    target: &str,
    link: &ConsulLink,
) -> Result<Response, Failure> {
    let api = call.api;
    let is_copied = route.bridged == Bridged::Copied;
    if is_copied {
        require_bridge(api, "copy this write from Consul")?;
    }

    // If a cutover begins meanwhile, it waits only `DRAIN` for writes under way before it copies
    // Consul's data for the last time. A write that ends later could be missing from that copy, so
    // it is not reported as a success.
    let mut response = std::pin::pin!(consul::forward(call, route, target, link));
    let response = tokio::select! {
        biased;
        () = changed(api, link), if !route.is(Mark::Routine) => {
            let late = "a cutover began before Consul responded; the write may or may not have \
                        taken effect";
            let response = timeout(DRAIN / 2, response).await;
            response.map_err(|_elapsed| Failure::Refused(late.to_owned()))??
        }
        response = &mut response => response?,
    };

    if is_copied && response.status().is_success() {
        let task = if route.is(Mark::AccessControl) {
            Task::CopyAccess
        } else {
            Task::CopyRules
        };
        // A failed copy is only logged: the write has happened, and the response may hold a secret
        // that the caller needs.
        if let Err(error) = ask_bridge(api, &task).await {
            tracing::warn!(
                route = route.template,
                %error,
                "a write in Consul has not been copied yet"
            );
        }
    }
    Ok(response)
}

/// Claims keys in Consul before they are locked here: the bridge takes each key's lock there, so
/// that during a move from Consul a lock never has a holder on each side.
///
/// Returns the response for the caller if a client of Consul holds one of them. `locks` has each
/// key with its flags and its position in the transaction.
async fn claim(
    call: &Call<'_>,
    route: &Route,
    locks: Vec<(String, u64, usize)>,
) -> Result<Option<Response>, Failure> {
    for (key, flags, op_index) in locks {
        let is_claimed = || call.api.cluster.registry().is_claimed(&key);
        // A caller without the permission is refused by the handler, and must not claim the key.
        if is_claimed() || call.permit(Resource::Key, &key, Level::Write).is_err() {
            continue;
        }

        require_bridge(call.api, "block this lock in Consul")?;
        ask_bridge(call.api, &Task::Claim(key.clone(), flags)).await?;
        if is_claimed() {
            continue;
        }

        // The claim failed, so a client of Consul holds the lock. Respond as if it were held here.
        if !route.is(Mark::Transaction) {
            return Ok(Some(reply::json(&false, call.pretty())));
        }
        let error = TxnError {
            op_index,
            what: format!("failed to lock key {key:?}, lock is already held in Consul"),
        };
        let mut response = reply::json(
            &TxnShown {
                results: None,
                errors: Some(vec![error]),
            },
            call.pretty(),
        );
        *response.status_mut() = StatusCode::CONFLICT;
        return Ok(Some(response));
    }
    Ok(None)
}

fn require_bridge(api: &Api, purpose: &str) -> Result<(), Failure> {
    let missing = || {
        Failure::Refused(format!(
            "a move from Consul is under way, and no bridge runs to {purpose}"
        ))
    };
    let registry = api.cluster.registry();
    let active = registry.bridge().and_then(|row| row.board.active.as_ref());
    active.map(drop).ok_or_else(missing)
}

/// Gives the bridge a task, and waits until it is done.
async fn ask_bridge(api: &Api, task: &Task) -> Result<(), Failure> {
    let id = uuid::Uuid::new_v4().to_string();
    let add = Command::Bridge(BridgeCommand::AddTask(id.clone(), task.clone()));
    api.cluster.propose(add).await?;

    let is_done = |registry: &Registry| !registry.bridge_board().tasks.contains_key(&id);
    if timeout(RESPONSE_TIMEOUT, until(api, is_done)).await.is_ok() {
        return Ok(());
    }

    let remove = Command::Bridge(BridgeCommand::RemoveTask(id.clone()));
    api.cluster.propose(remove).await?;
    Err(Failure::Refused(
        "a move from Consul is under way, and the bridge does not respond; read its output"
            .to_owned(),
    ))
}
