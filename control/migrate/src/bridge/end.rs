//! Ends a move, and removes what the bridge has written.
//!
//! The phase is stored first. Every later step can be repeated, by a bridge or by the command.

use std::collections::{BTreeMap, BTreeSet};

use callboard_node::api_target::Target;
use callboard_proto::bridge::{
    ACTIVE, BRIDGE, CLAIMS, DRAIN, KEYS, Move, PAIRING, Phase, STATE, Side, TASKS,
};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::catalog::{EXTERNAL, put_mirrored, unmirrored};
use super::context::verify_pairing;
use super::lease::Lease;
use super::leftovers::removal;
use super::request::Request;
use super::stand_in::StandIns;
use super::{begin, mask, request, watchdog};
use crate::document::RegistryContents;
use crate::error::Error;
use crate::hosts::Host;
use crate::ledger::Ledger;
use crate::remote::Remote;
use crate::write::Writer;
use crate::{hosts, store};

/// The keys in Callboard that end with the move.
const TRANSIENT: [&str; 7] = [
    CLAIMS,
    TASKS,
    PAIRING,
    watchdog::ARMED,
    request::RESPONSES,
    begin::FORMER_LEADER,
    Ledger::FORMER_PREFIX,
];

pub(super) fn outcome(phase: Phase) -> &'static str {
    match phase {
        Phase::Finished => "The migration is finished; Consul can be stopped",
        _ => {
            "The migration was given up; Callboard's copy no longer follows Consul, so stop its \
             servers"
        }
    }
}

/// Fails if the move cannot end in this way.
pub(super) async fn check(
    remotes: &[Remote; 2],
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
    let hosts = match hosts::read(&remotes[leaving]).await {
        Err(error) if force && error.is_transient() => return Ok(()),
        hosts => hosts?,
    };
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
    // Consul's nodes without an agent are taken over.
    let is_lost = |host: &&Host| {
        host.is_alive() || (leaving == Side::Callboard && !host.has_agent && !host.is_mirror())
    };
    let waiting = Vec::from_iter(
        hosts
            .values()
            .filter(is_lost)
            .filter(|host| !host.services.is_empty())
            .map(|host| &*host.name),
    );
    if !waiting.is_empty() && !force {
        let hosts = waiting.join(", ");
        return Err(Error::Conflict(format!(
            "services still run with {leaving} on {hosts}; move them, or add -force"
        )));
    }
    Ok(())
}

/// Removes the bridge's rows from both sides. With `force`, returns what is left instead of
/// failing.
pub(super) async fn clean_up(
    remotes: &[Remote; 2],
    mut state: Move,
    force: bool,
) -> Result<Vec<String>, Error> {
    let own = &remotes[Side::Callboard];
    let mut left = Vec::new();
    if let Some(consul) = state.consul.take() {
        // Requests of the rounds may still be under way.
        sleep(DRAIN).await;
        let is_finished = state.phase == Phase::Finished;
        let originals = match hosts::read(&remotes[Side::Consul]).await {
            Err(error) if !force => return Err(error),
            originals => originals.unwrap_or_default(),
        };
        let heir = |name: &str, mirror: &Host| {
            let original = originals
                .get(name)
                .filter(|host| !host.has_agent && !host.is_mirror())
                .cloned();
            let is_external = !mirror.node["Meta"][EXTERNAL].is_null();
            original
                .or_else(|| is_external.then(|| unmirrored(mirror.clone())))
                .filter(|_| is_finished)
        };
        left.extend(watchdog::remove(own, state.agents.clone()).await?);
        remove_mirrors(own, heir).await?;
        let consul = async {
            let remote = &remotes[Side::Consul];
            if store::load::<Value>(remote, PAIRING).await?.is_some() {
                verify_pairing(remote, &state.id, Side::Consul).await?;
            }
            let left = watchdog::remove(remote, consul.addresses).await?;
            remove_mirrors(remote, |_, _| None).await?;
            hosts::deregister(remote, &json!({"Node": BRIDGE})).await?;
            store::erase(remote, KEYS).await.map(|()| left)
        };
        left.extend(
            consul
                .await
                .unwrap_or_else(|error| vec![format!("the bridge's rows in Consul: {error}")]),
        );
        if !left.is_empty() && !force {
            let left = left.join("; ");
            return Err(Error::failed(format!(
                "not removed: {left}. Repeat the command later, or add -force"
            )));
        }
        // After an abort, the ledger tells the next move which rows came from Consul.
        for prefix in TRANSIENT
            .into_iter()
            .chain(is_finished.then_some(Ledger::PREFIX))
        {
            store::erase(own, prefix).await?;
        }
        store::save(
            own,
            STATE,
            &Move {
                agents: Vec::new(),
                operator: None,
                own: BTreeSet::new(),
                ..state
            },
        )
        .await?;
        match own
            .delete(
                "purging the secrets of the move",
                Target::of("/v1/history/kv/", STATE),
            )
            .await
        {
            Err(error) if error.status() != Some(StatusCode::NOT_FOUND) => {
                left.push(error.to_string());
            }
            _ => {}
        }
    }
    hosts::deregister(own, &json!({"Node": BRIDGE})).await?;
    Ok(left)
}

/// Removes each mirror, or replaces it with its `heir`.
async fn remove_mirrors(
    remote: &Remote,
    heir: impl Fn(&str, &Host) -> Option<Host>,
) -> Result<(), Error> {
    let mut wanted = RegistryContents::default();
    let mut present = RegistryContents::default();
    let hosts = hosts::read(remote).await?;
    mask::lift(remote, &hosts, &StandIns::new()).await?;
    for (name, host) in &hosts {
        put_mirrored(host, &mut present);
        if let Some(heir) = heir(name, host).filter(|_| host.is_mirror()) {
            heir.put_into(&mut wanted);
        }
        for (kind, row) in &host.leftovers {
            remote
                .transact("removing a mirrored row", [removal(&host.name, *kind, row)])
                .await?;
        }
    }
    match Writer::new(remote, &present)
        .apply(&wanted.differences(&present))
        .await?
        .pop_first()
    {
        Some((row, reason)) => Err(Error::failed(format!("{row}: {reason}"))),
        None => Ok(()),
    }
}

async fn current(own: &Remote) -> Result<Move, Error> {
    begin::stored(own).await?.ok_or(Error::NoBridge)
}

/// Ends the move as [`Phase::Finished`] or [`Phase::GivenUp`]: through the active bridge, or else
/// with the connection to Consul that it has stored. Returns the text for the user.
///
/// # Errors
/// When the move cannot end so, or a row of the bridge is left.
pub async fn end(callboard: &Remote, phase: Phase, force: bool) -> Result<String, Error> {
    let own = callboard.unforwarded();
    if current(&own).await?.phase.leader().is_some()
        && store::load::<bool>(&own, ACTIVE).await?.is_some()
    {
        let request = Request::End { phase, force };
        // A bridge that agrees ends without a response.
        if let Some(response) = request::exchange(
            &own,
            &request,
            store::until::<bool>(&own, ACTIVE, BTreeMap::is_empty),
        )
        .await?
        {
            return response.map_err(Error::Conflict);
        }
    }
    let mut state = current(&own).await?;
    let mut left = Vec::new();
    if state.phase.leader().is_none() && state.phase != phase {
        return Err(Error::Conflict(outcome(state.phase).to_owned()));
    }
    if let Some(connection) = &state.consul {
        let remotes = [
            Remote::new(callboard_node::bridge::client(connection)?, None, false),
            own.clone(),
        ];
        if state.phase != phase {
            check(&remotes, &state, phase, force).await?;
            if phase == Phase::Finished && !force {
                // Only a bridge finds the tokens that were revoked in Consul meanwhile.
                return Err(Error::NoBridge);
            }
            let lease = Lease::exclusive(&own, ACTIVE, &true).await?;
            state.phase = phase;
            store::save(&own, STATE, &state).await?;
            lease.release().await?;
        }
        left = Box::pin(clean_up(&remotes, state, force)).await?;
    }
    let left = left.iter().map(|line| format!("not removed: {line}"));
    Ok(Vec::from_iter(left.chain([outcome(phase).to_owned()])).join("\n"))
}

/// Forgets a move that has ended, so that a bridge may begin another.
///
/// # Errors
/// When the move has not ended.
pub async fn reset(callboard: &Remote) -> Result<(), Error> {
    if begin::stored(callboard)
        .await?
        .is_some_and(|state| state.consul.is_some())
    {
        return Err(Error::Conflict(
            "the move has not ended; run `callboard bridge abort` or `finish` first".to_owned(),
        ));
    }
    store::erase(callboard, STATE).await
}
