//! Checks the two sides before anything is written, and begins or continues their move.

use std::collections::BTreeSet;

use callboard::http::Address;
use callboard_proto::bridge::{Move, PAIRING, Phase, Side};
use callboard_registry::BridgeBoard;
use serde_json::Value;

use super::context::{management_tokens, on_both, verify_pairing};
use super::locks::{self, HeldLock};
use super::servers;
use crate::error::Error;
use crate::remote::Remote;
use crate::{defaults, row, store};

/// The key in which release `ed799add` kept the leading side.
const FORMER_LEADER: &str = "callboard-bridge/leader";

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
    if given
        .iter()
        .flat_map(|remote| remote.client.servers())
        .any(Address::is_unix)
    {
        return Err(Error::Settings(
            "the bridge needs TCP addresses, at which each agent also reaches itself".to_owned(),
        ));
    }
    let remotes = on_both(async |side| {
        let Some(state) = state else {
            return servers::with_peers(&given[side]).await;
        };
        let known = [
            state
                .consul
                .as_ref()
                .map_or(&[][..], |consul| &consul.addresses),
            &state.agents,
        ];
        servers::with_peers(&servers::with_known(&given[side], known[side], &state.id, side).await?)
            .await
    })
    .await?;
    management_tokens(&remotes).await?;
    let [consul, callboard] = &remotes;
    if let Some(setting) = defaults::widening(consul, callboard).await? {
        return Err(Error::Settings(format!(
            "Consul denies by default, but Callboard allows; set {setting} = \"deny\""
        )));
    }
    Ok(remotes)
}

/// Begins a move, or takes over one of an earlier release.
pub(super) async fn pair(remotes: &[Remote; 2]) -> Result<Move, Error> {
    let own = &remotes[Side::Callboard];
    let former: Option<Side> = store::load(own, FORMER_LEADER).await?;
    let leader = former.unwrap_or(Side::Consul);
    if let Some(HeldLock { key, .. }) = locks::held_in_callboard(own)
        .await?
        .first()
        .filter(|_| leader == Side::Consul)
    {
        return Err(Error::Conflict(format!(
            "key {key} is locked in Callboard, but locks will belong to Consul; stop its holder"
        )));
    }
    let pairings =
        on_both(async |side| store::load::<(String, Side)>(&remotes[side], PAIRING).await).await?;
    let id = pairings[Side::Callboard]
        .clone()
        .map_or_else(|| uuid::Uuid::new_v4().to_string(), |(id, _)| id);
    if matches!(pairings, [None, None | Some((_, Side::Callboard))]) && former.is_none() {
        store::save(own, PAIRING, &(&id, Side::Callboard)).await?;
        if store::load::<Value>(&remotes[Side::Consul], PAIRING)
            .await?
            .is_some()
        {
            store::erase(own, PAIRING).await?;
            return Err(Error::Settings(
                "-from and -http-addr name the same cluster".to_owned(),
            ));
        }
        store::save(&remotes[Side::Consul], PAIRING, &(&id, Side::Consul)).await?;
    }
    verify_pairing(&remotes[Side::Consul], &id, Side::Consul).await?;
    if former.is_some() {
        locks::unblock(own).await?;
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
