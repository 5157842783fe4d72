//! Gives each lock one holder across both sides.
//!
//! While Consul leads, all sessions are there. A cutover carries those of the moved hosts to
//! Callboard. From then on, a key is claimed before Callboard locks it: a session of the bridge
//! blocks it in Consul until Consul leads again.

use std::collections::BTreeSet;
use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::api::session::{LockDelay, Session, SessionRequest};
use callboard_proto::bridge::{BRIDGE, Side};
use callboard_proto::check::SERF_HEALTH;
use callboard_registry::BridgeCommand;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::context::{Context, on_both};
use super::lease::{create_session, destroy_session};
use crate::error::Error;
use crate::hosts::{Host, Hosts};
use crate::keys::{KeyValue, Keys};
use crate::remote::Remote;
use crate::{hosts, row};

const BLOCKER: &str = "Locks that are held on the other side of the bridge";
const DOING: &str = "reading sessions";

/// A locked key, with its holder.
#[derive(Serialize, Deserialize)]
pub(super) struct HeldLock {
    pub(super) key: String,
    pub(super) session: String,
    pub(super) node: String,
}

/// The session that blocks keys. It has no TTL, so that they stay blocked while no bridge runs.
pub(super) async fn blocker(remote: &Remote) -> Result<Option<String>, Error> {
    let sessions: Vec<Session> = remote
        .json(DOING, Target::of("/v1/session/node/", BRIDGE))
        .await?;
    Ok(sessions
        .into_iter()
        .find(|session| session.name == BLOCKER)
        .map(|session| session.id))
}

async fn open_blocker(remote: &Remote) -> Result<String, Error> {
    match blocker(remote).await? {
        Some(id) => Ok(id),
        None => create_session(remote, BLOCKER, None).await,
    }
}

pub(super) async fn unblock(remote: &Remote) -> Result<(), Error> {
    while let Some(id) = blocker(remote).await? {
        destroy_session(remote, &id).await?;
    }
    Ok(())
}

async fn of_applications(remote: &Remote) -> Result<Vec<Session>, Error> {
    let mut sessions: Vec<Session> = remote.json(DOING, Target::new("/v1/session/list")).await?;
    sessions.retain(|session| session.node.as_str() != BRIDGE);
    Ok(sessions)
}

async fn of_moved_hosts(consul: &Remote, hosts: &Hosts) -> Result<Vec<Session>, Error> {
    let mut sessions = of_applications(consul).await?;
    sessions.retain(|session| {
        hosts
            .get(&session.node.as_str().to_lowercase())
            .is_some_and(Host::is_mirror)
    });
    Ok(sessions)
}

/// The keys that moved hosts have locked in Consul.
pub(super) async fn held_by_moved_hosts(consul: &Remote) -> Result<Vec<HeldLock>, Error> {
    let sessions = of_moved_hosts(consul, &hosts::read(consul).await?).await?;
    if sessions.is_empty() {
        return Ok(Vec::new());
    }

    let mut keys = Keys::default();
    keys.scan(consul, "").await?;
    let held = keys.locked().filter_map(|(key, holder)| {
        let session = sessions.iter().find(|session| session.id == holder)?;
        Some(HeldLock {
            key: key.clone(),
            session: session.id.clone(),
            node: session.node.to_string(),
        })
    });
    Ok(held.collect())
}

/// The keys that applications have locked.
pub(super) async fn held_in_callboard(callboard: &Remote) -> Result<Vec<HeldLock>, Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Holder {
        #[serde(rename = "ID")]
        id: String,
        node: String,
        #[serde(default)]
        locked_keys: Vec<String>,
    }
    let holders: Vec<Holder> = callboard
        .json(DOING, Target::new("/v1/session/list").flag("locks", true))
        .await?;

    let mut held = Vec::new();
    for holder in holders.into_iter().filter(|holder| holder.node != BRIDGE) {
        held.extend(holder.locked_keys.into_iter().map(|key| HeldLock {
            key,
            session: holder.id.clone(),
            node: holder.node.clone(),
        }));
    }
    Ok(held)
}

/// *Blocks* a key in Consul by locking it with the bridge's session, so that it can be locked in
/// Callboard without getting two holders. Returns whether that has succeeded: it does not if an
/// application holds the lock in Consul, unless with the session `from`, which hands it over. A key
/// that does not exist is created with `flags`.
pub(super) async fn claim(
    context: &Context<'_>,
    key: &str,
    flags: u64,
    from: Option<&str>,
) -> Result<bool, Error> {
    let blocker = open_blocker(context.consul()).await?;
    let mut keys = Keys::default();
    let value = keys
        .fetch(context.consul(), &[key])
        .await?
        .remove(key)
        .unwrap_or(KeyValue {
            flags,
            value: String::new(),
        });

    // One transaction releases and blocks the key, so that no contender gets it in between. It
    // writes the value back, and its guard fails if that has changed since the read.
    let release = from
        .filter(|_| keys.holder(key) == from)
        .map(|session| value.operation("unlock", key, session));
    let operations = [
        Some(keys.guard(key)),
        release,
        Some(value.operation("lock", key, &blocker)),
    ];
    let blocked = context
        .consul()
        .transact("blocking a lock", operations.into_iter().flatten())
        .await;

    // The claim lets a Callboard server give out the lock, so it is stored only after the block.
    let is_blocked = match blocked {
        Ok(()) => true,
        Err(error) if error.status() == Some(StatusCode::CONFLICT) => false,
        Err(error) => return Err(error),
    };
    let command = if is_blocked {
        BridgeCommand::Claim(key.to_owned())
    } else {
        BridgeCommand::Unclaim(key.to_owned())
    };
    row::change(context.callboard(), command).await?;
    Ok(is_blocked)
}

/// Claims again the keys whose block was removed in Consul.
pub(super) async fn repair(context: &Context<'_>, keys: &[Keys; 2]) -> Result<(), Error> {
    let blocker = blocker(context.consul()).await?;
    let claimed: BTreeSet<String> = row::part(context.callboard(), "claims").await?;
    for key in BTreeSet::from_iter(
        keys[Side::Callboard]
            .locked()
            .map(|(key, _)| key)
            .chain(&claimed),
    ) {
        let is_blocked = blocker.is_some() && keys[Side::Consul].holder(key) == blocker.as_deref();
        if !is_blocked || !claimed.contains(key) {
            claim(context, key, 0, None).await?;
        }
    }
    Ok(())
}

/// At a cutover, recreates in Callboard the Consul sessions of the hosts that have moved to
/// Callboard, with the same ids and locks. Returns the ids of those that were carried over.
pub(super) async fn carry_over(
    context: &Context<'_>,
    in_consul: &Keys,
) -> Result<Vec<String>, Error> {
    let callboard = context.callboard();
    // The bridge's session in Consul, which takes over the locks that these sessions give up.
    open_blocker(context.consul()).await?;
    let hosts = hosts::read(context.consul()).await?;
    let sessions = of_moved_hosts(context.consul(), &hosts).await?;

    // An interrupted cutover may have carried sessions that have ended in Consul since.
    let present = of_applications(callboard).await?;
    for outdated in present
        .iter()
        .filter(|old| sessions.iter().all(|session| session.id != old.id))
    {
        destroy_session(callboard, &outdated.id).await?;
    }

    let nodes = hosts::read(callboard).await?;
    let mut carried = Vec::new();
    for session in sessions {
        let id = &session.id;
        let node = nodes.get(&session.node.as_str().to_lowercase());
        let has_agent = node.is_some_and(|host| host.has_agent);
        // An interrupted cutover may have created the session already.
        let exists = present.iter().any(|old| old.id == *id);
        let request = (!exists).then(|| unmirrored(&session, has_agent));

        // A session that cannot keep all of its locks ends on both sides, so that its holder
        // notices. It does not stop the cutover.
        match carry_session(context, id, request, in_consul).await {
            Ok(()) => carried.push(id.clone()),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                context.say(&format!("session {id} ends with the cutover: {error}"));
                on_both(async |side| destroy_session(&context.remotes[side], id).await).await?;
            }
        }
    }
    Ok(carried)
}

/// Gives the session `id` the locks in Callboard that it has in Consul. `request` creates it first,
/// unless it exists.
async fn carry_session(
    context: &Context<'_>,
    id: &str,
    request: Option<SessionRequest>,
    in_consul: &Keys,
) -> Result<(), Error> {
    let own = context.callboard();
    if let Some(request) = request {
        let target = Target::new("/v1/session/create").parameter("import", id);
        own.put_json("creating it", target, &json!(request)).await?;
    }

    // The session locks the key here before it gives it up there, so that it never loses it.
    for (key, _) in in_consul.locked().filter(|(_, holder)| *holder == id) {
        let mut values = Keys::default().fetch(own, &[key]).await?;
        let value = values.remove(key).unwrap_or_default();
        own.transact("locking its key", [value.operation("lock", key, id)])
            .await?;
        if !claim(context, key, value.flags, Some(id)).await? {
            return Err(Error::Conflict(format!("it has lost the lock of {key}")));
        }
    }
    Ok(())
}

/// The request that creates a session of a moved host in Callboard. In Consul it depended on the
/// check of the mirror, and here it depends on that of the agent.
fn unmirrored(session: &Session, has_agent: bool) -> SessionRequest {
    let checks = session
        .node_checks
        .iter()
        .flatten()
        .filter_map(|id| match id.as_str() {
            BRIDGE => has_agent.then_some(SERF_HEALTH),
            id => Some(id),
        });
    SessionRequest {
        name: session.name.clone(),
        node: session.node.to_string(),
        lock_delay: Some(LockDelay(Duration::from_nanos(session.lock_delay))),
        behavior: json!(session.behavior)
            .as_str()
            .unwrap_or_default()
            .to_owned(),
        ttl: session.ttl.clone(),
        node_checks: Some(checks.map(str::to_owned).collect()),
        service_checks: session.service_checks.clone(),
        ..SessionRequest::default()
    }
}

/// Frees the claimed keys in Consul, and ends Callboard's sessions, whose ids Consul cannot take.
pub(super) async fn give_back(context: &Context<'_>) -> Result<(), Error> {
    let own = context.callboard();
    for session in of_applications(own).await? {
        destroy_session(own, &session.id).await?;
    }
    row::change(own, BridgeCommand::UnclaimAll).await?;
    unblock(context.consul()).await
}
