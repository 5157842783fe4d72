//! Ends a move, and removes what the bridge has written.
//!
//! The phase is stored first. Every later step can be repeated, by a bridge or by the command.

use callboard_proto::bridge::{BRIDGE, DRAIN, KEYS, Move, Phase, Side};
use callboard_registry::{BridgeBoard, BridgeCommand, BridgeRequest as Request};
use serde_json::json;
use tokio::time::sleep;

use super::catalog::{EXTERNAL, remove_mirrors, unmirrored};
use super::errand::{Errand, WayToConsul};
use super::locks::{self, HeldLock};
use super::{begin, eviction, request, watchdog};
use crate::error::Error;
use crate::hosts::{Host, Hosts};
use crate::remote::Remote;
use crate::row;
use crate::{hosts, store};

pub(super) fn outcome(phase: Phase) -> &'static str {
    match phase {
        Phase::Finished => "The migration is finished; Consul can be stopped",
        _ => {
            "The migration was given up; Callboard's copy no longer follows Consul, so stop its \
             servers"
        }
    }
}

/// Fails if the migration cannot end as `phase` asks: if the cluster that leaves still leads, or
/// still has services. After `Finished` only Callboard stays, and after an abort (`GivenUp`) only
/// Consul.
pub(super) async fn check(
    consul: WayToConsul<'_>,
    callboard: &Remote,
    state: &Move,
    phase: Phase,
    force: bool,
) -> Result<(), Error> {
    let staying = if phase == Phase::Finished {
        Side::Callboard
    } else {
        Side::Consul
    };
    let leaving = staying.other();

    // With `force`, a side that cannot be read does not keep the move from ending.
    let hosts: Result<Hosts, Error> = match leaving {
        Side::Consul => consul.run(state, Errand::ReadHosts).await,
        Side::Callboard => hosts::read(callboard).await,
    };
    let hosts = match hosts {
        Err(error) if force && (error.is_transient() || matches!(error, Error::Failed(_))) => {
            return Ok(());
        }
        hosts => hosts?,
    };

    // Only a forced abort may skip the cutover to the side that stays.
    if state.phase != Phase::Leading(staying) && !(force && phase == Phase::GivenUp) {
        let flag = if staying == Side::Consul {
            " -to consul"
        } else {
            ""
        };
        return Err(Error::Conflict(format!(
            "{leaving} still leads; run `callboard bridge cutover{flag}`"
        )));
    }

    // The services of a living agent would be lost, and so would Callboard's nodes without an
    // agent. Consul's nodes without one are taken over.
    let is_lost = |host: &&Host| {
        host.is_alive() || (leaving == Side::Callboard && !host.has_agent && !host.is_mirror())
    };
    let unmoved = Vec::from_iter(
        hosts
            .values()
            .filter(is_lost)
            .filter(|host| !host.services.is_empty())
            .map(|host| &*host.name),
    );
    if !unmoved.is_empty() && !force {
        let hosts = unmoved.join(", ");
        return Err(Error::Conflict(format!(
            "services still run with {leaving} on {hosts}; move them, or add -force"
        )));
    }
    Ok(())
}

/// Removes what the bridge has written to both clusters, after the migration was finished or
/// aborted. That is mainly mirrors, the copies of each side's hosts in the other's catalog, and
/// watchdogs, the checks that make the mirrors critical while no bridge runs.
///
/// With `force`, what remains in Consul or at an agent is returned instead of being an error.
pub(super) async fn clean_up(
    consul: WayToConsul<'_>,
    callboard: &Remote,
    state: &Move,
    force: bool,
    say: fn(&str),
) -> Result<Vec<String>, Error> {
    // The stored connection to Consul is dropped at the end of this block. If it is gone, an
    // earlier call has completed the block.
    let mut left = Vec::new();
    if state.consul.is_some() {
        // Writes of the bridge's last rounds may still be under way, and must arrive first.
        sleep(DRAIN).await;

        // After an abort, `Errand::CleanUp` below lets Consul's clients take the keys that are
        // locked in Callboard. Their holders must have noticed the loss and stopped before that, or
        // a lock could have two holders.
        let is_finished = state.phase == Phase::Finished;
        if !is_finished {
            Box::pin(eviction::evict(consul, callboard, state, force, say)).await?;
        }

        let originals: Hosts = match consul.run(state, Errand::ReadHosts).await {
            Err(error) if !force => return Err(error),
            originals => originals.unwrap_or_default(),
        };
        // When the migration is finished, the mirror of a Consul node without an agent is not
        // removed, but replaced by an ordinary node: its heir.
        let heir =
            |name: &str, mirror: &Host| heir(name, mirror, &originals).filter(|_| is_finished);

        // The watchdogs go first, or they could write to the mirrors that are being removed.
        left.extend(watchdog::remove(callboard, state.agents.clone()).await?);
        remove_mirrors(callboard, heir).await?;
        match consul.run::<Vec<String>>(state, Errand::CleanUp).await {
            Ok(in_consul) => left.extend(in_consul),
            Err(error) => left.push(format!("the bridge's rows in Consul: {error}")),
        }
        if !left.is_empty() && !force {
            let left = left.join("; ");
            return Err(Error::failed(format!(
                "not removed: {left}. Repeat the command later, or add -force"
            )));
        }

        // The connection to Consul goes last: without it, no step above could be repeated.
        store::erase(callboard, KEYS).await?;
        row::change(callboard, BridgeCommand::Close).await?;
    }

    hosts::deregister(callboard, &json!({"Node": BRIDGE})).await?;
    Ok(left)
}

/// The node that replaces a mirror when the move is finished. Only one without an agent has such an
/// heir: its original in Consul or, if that cannot be read, the mirror without its marks.
fn heir(name: &str, mirror: &Host, originals: &Hosts) -> Option<Host> {
    let original = originals
        .get(name)
        .filter(|host| !host.has_agent && !host.is_mirror());
    let is_external = !mirror.node["Meta"][EXTERNAL].is_null();
    original
        .cloned()
        .or_else(|| is_external.then(|| unmirrored(mirror.clone())))
}

/// The move of this cluster, and the board that has it.
async fn current(own: &Remote) -> Result<(Move, BridgeBoard), Error> {
    let board = begin::stored(own).await?;
    row::require_own(&board)?;
    let state = board.state.as_deref().cloned().ok_or(Error::NoBridge)?;
    Ok((state, board))
}

/// Ends the migration from Consul as [`Phase::Finished`] or [`Phase::GivenUp`]: through the active
/// bridge, or else through a server. Returns the text for the user. `say` prints which locks an
/// abort takes from their holders.
///
/// # Errors
/// When the move cannot end so, or a row of the bridge is left.
pub async fn end(
    callboard: &Remote,
    phase: Phase,
    force: bool,
    say: fn(&str),
) -> Result<String, Error> {
    let own = callboard.unforwarded();
    let (state, board) = current(&own).await?;

    // An active bridge ends the move itself.
    if state.phase.leader().is_some() && board.active.is_some() {
        let request = Request::End { phase, force };
        // A bridge that accepts the request stops. It responds only to refuse, or to name the locks
        // that it takes away, so the wait also ends when no bridge is active.
        if let Some(response) = request::exchange(&own, &request, row::until_idle(&own)).await? {
            say(&response.map_err(Error::Conflict)?);
            row::until_idle(&own).await?;
        }
    }

    // Whatever it has left undone, or everything if none runs, is done here through a server.
    let (mut state, _) = current(&own).await?;
    let mut left = Vec::new();
    // A move without a leading side has ended. It cannot end a second time in the other way.
    if state.phase.leader().is_none() && state.phase != phase {
        return Err(Error::Conflict(outcome(state.phase).to_owned()));
    }
    if state.consul.is_some() {
        row::open(&own).await?;
        let consul = WayToConsul::ThroughServer(&own);
        if state.phase != phase {
            check(consul, &own, &state, phase, force).await?;
            if phase == Phase::Finished && !force {
                // Finishing needs a last comparison, which finds the tokens that were revoked in
                // Consul meanwhile. Only a bridge makes it.
                return Err(Error::NoBridge);
            }
            row::change(&own, BridgeCommand::End(phase)).await?;
            state.phase = phase;
        }
        left = Box::pin(clean_up(consul, &own, &state, force, say)).await?;
    }

    let left = left.iter().map(|line| format!("not removed: {line}"));
    Ok(Vec::from_iter(left.chain([outcome(phase).to_owned()])).join("\n"))
}

/// Forgets a move that has ended or was restored, so that a bridge may begin another. Does not
/// contact Consul.
///
/// # Errors
/// When the move is under way.
pub async fn reset(callboard: &Remote) -> Result<(), Error> {
    let own = callboard.unforwarded();
    let board = begin::stored(&own).await?;
    if board.is_connected() && !board.is_restored {
        return Err(Error::Conflict(
            "the move has not ended; run `callboard bridge abort` or `finish` first".to_owned(),
        ));
    }
    if board.state.is_none() {
        return Ok(());
    }

    row::open(&own).await?;
    if board.is_restored {
        // The agents of the move belong to the cluster of the snapshot, so none is called.
        watchdog::remove(&own, Vec::new()).await?;
        store::erase(&own, KEYS).await?;
        hosts::deregister(&own, &json!({"Node": BRIDGE})).await?;
    }
    row::change(&own, BridgeCommand::Forget).await
}

/// Makes a restored move that of this cluster. Returns the text for the user.
///
/// # Errors
/// When there is no move, or a lock would get two holders.
pub async fn resume(callboard: &Remote) -> Result<&'static str, Error> {
    let own = callboard.unforwarded();
    let board = begin::stored(&own).await?;
    let state = board.state.ok_or(Error::NoBridge)?;
    if !board.is_restored {
        return Ok("The move already belongs to this cluster");
    }

    if state.phase == Phase::Leading(Side::Consul)
        && let Some(HeldLock { key, .. }) = locks::held_in_callboard(&own).await?.first()
    {
        return Err(Error::Conflict(format!(
            "key {key} is locked in Callboard, but locks will belong to Consul; stop its holder"
        )));
    }
    row::open(&own).await?;
    row::change(&own, BridgeCommand::Resume).await?;
    Ok("The move goes on in this cluster; start a bridge unless one runs")
}
