//! Checks the two sides before anything is written, and begins or continues their move.

use std::collections::BTreeSet;

use callboard::http::Address;
use callboard::internal::ClientExt as _;
use callboard_proto::bridge::{Move, PAIRING, Phase, Side};
use callboard_registry::BridgeBoard;
use serde_json::Value;

use super::context::{management_tokens, on_both, verify_pairing};
use super::locks::{self, HeldLock};
use super::servers;
use crate::error::Error;
use crate::remote::Remote;
use crate::{defaults, row, store, stored};

/// The stored move. Fails if the cluster is not Callboard.
pub(super) async fn stored(callboard: &Remote) -> Result<BridgeBoard, Error> {
    if !callboard.is_callboard().await? {
        let address = callboard.urls().join(",");
        return Err(Error::Settings(format!(
            "{address} is not Callboard; -from names Consul, and -http-addr Callboard"
        )));
    }
    row::board(callboard).await
}

/// Both clusters with all their servers. Writes nothing.
pub(super) async fn connect(
    given: &[Remote; 2],
    state: Option<&Move>,
) -> Result<[Remote; 2], Error> {
    let mut addresses = given.iter().flat_map(|remote| remote.client.servers());
    if addresses.any(Address::is_unix) {
        return Err(Error::Settings(
            "the bridge needs TCP addresses, at which each agent also reaches itself".to_owned(),
        ));
    }

    // In a move that is under way, the given address may be down while an earlier one works.
    let remotes = on_both(async |side| {
        let Some(state) = state else {
            return servers::with_peers(&given[side]).await;
        };
        let known = known_addresses(state, side);
        let remote = servers::with_known(&given[side], known, &state.id, side).await?;
        servers::with_peers(&remote).await
    })
    .await?;

    // A limited token would hide rows, and a laxer default would open what Consul denies.
    management_tokens(&remotes).await?;
    let [consul, callboard] = &remotes;
    if let Some(setting) = defaults::widening(consul, callboard).await? {
        return Err(Error::Settings(format!(
            "Consul denies by default, but Callboard allows; set {setting} = \"deny\""
        )));
    }
    Ok(remotes)
}

/// The addresses of a side that earlier bridges of the move have used.
fn known_addresses(state: &Move, side: Side) -> &[String] {
    match side {
        Side::Consul => state
            .consul
            .as_ref()
            .map_or(&[], |consul| &consul.addresses),
        Side::Callboard => &state.agents,
    }
}

/// Begins a move (a migration from Consul), or takes over one of which only the leading side is
/// stored, and returns its state. Both clusters get its id in the key [`PAIRING`], so that a later
/// bridge cannot connect one of them to another cluster.
pub(super) async fn pair(remotes: &[Remote; 2]) -> Result<Move, Error> {
    let callboard = &remotes[Side::Callboard];
    // A new move begins with Consul leading.
    let former_leader = stored::leader(callboard).await?;
    let leader = former_leader.unwrap_or(Side::Consul);

    // While Consul leads, it alone gives out locks. One that is held in Callboard could get a
    // second holder.
    if let Some(HeldLock { key, .. }) = locks::held_in_callboard(callboard)
        .await?
        .first()
        .filter(|_| leader == Side::Consul)
    {
        return Err(Error::Conflict(format!(
            "key {key} is locked in Callboard, but locks will belong to Consul; stop its holder"
        )));
    }

    // An id in Callboard alone is that of an attempt that was interrupted, and is used again.
    let pairings =
        on_both(async |side| store::load::<(String, Side)>(&remotes[side], PAIRING).await).await?;
    let id = pairings[Side::Callboard]
        .clone()
        .map_or_else(|| uuid::Uuid::new_v4().to_string(), |(id, _)| id);
    let is_unpaired = matches!(pairings, [None, None | Some((_, Side::Callboard))]);
    if is_unpaired && former_leader.is_none() {
        write_pairing(remotes, &id).await?;
    }
    verify_pairing(&remotes[Side::Consul], &id, Side::Consul).await?;

    // The bridge *blocks* a key by locking it while the other side has the real lock. The stored
    // move has such locks on both sides, but they belong only in Consul, while Callboard leads.
    if former_leader.is_some() {
        locks::unblock(callboard).await?;
        if leader == Side::Consul {
            locks::unblock(&remotes[Side::Consul]).await?;
        }
    }

    Ok(Move {
        id,
        phase: Phase::Leading(leader),
        consul: None,
        agents: Vec::new(),
        forwards: false,
        operator: None,
        own: BTreeSet::new(),
    })
}

/// Stores the id of a new move on both sides. Callboard gets it first: if the key then appears in
/// Consul too, the two are one cluster.
async fn write_pairing(remotes: &[Remote; 2], id: &str) -> Result<(), Error> {
    let [consul, own] = remotes;
    store::save(own, PAIRING, &(id, Side::Callboard)).await?;
    if store::load::<Value>(consul, PAIRING).await?.is_some() {
        store::erase(own, PAIRING).await?;
        return Err(Error::Settings(
            "-from and -http-addr name the same cluster".to_owned(),
        ));
    }
    store::save(consul, PAIRING, &(id, Side::Consul)).await
}
