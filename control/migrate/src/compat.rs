//! The keys in which the first build of 0.6.0 stores a move. Commands use them as long as a server
//! or the bridge runs that build.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_common::target::Target;
use callboard_proto::bridge::{ACTIVE, Move, STATE};
use callboard_registry::{BridgeBoard, BridgeRequest, LedgerPage};
use serde_json::json;

use crate::error::Error;
use crate::remote::Remote;
use crate::store;

const LEDGER: &str = "callboard-bridge/state/rows/";
const REQUESTS: &str = "callboard-bridge/state/requests/";
const RESPONSES: &str = "callboard-bridge/state/responses/";

/// The state of the move, from a server that has no route for it.
pub(crate) async fn board(own: &Remote) -> Result<BridgeBoard, Error> {
    let state: Option<Move> = store::load(own, STATE).await?;
    let active: Option<bool> = store::load(own, ACTIVE).await?;
    Ok(BridgeBoard {
        state: state.map(Arc::new),
        is_in_keys: true,
        active: active.map(|_| String::new()),
        ..BridgeBoard::default()
    })
}

pub(crate) async fn until_idle(own: &Remote) -> Result<(), Error> {
    store::until::<bool>(own, ACTIVE, BTreeMap::is_empty)
        .await
        .map(drop)
}

pub(crate) async fn ask(
    own: &Remote,
    session: &str,
    request: &BridgeRequest,
) -> Result<Result<String, String>, Error> {
    let target = Target::of("/v1/kv/", &format!("{REQUESTS}{session}"));
    let target = target.parameter("acquire", session);
    own.put_json("asking the bridge", target, &json!(request))
        .await?;

    let key = format!("{RESPONSES}{session}");
    let found = store::until(own, &key, |found| !found.is_empty()).await?;
    store::erase(own, &key).await?;
    found.into_values().next().ok_or(Error::Silent)
}

pub(crate) async fn ledger(own: &Remote) -> Result<BTreeMap<String, LedgerPage>, Error> {
    store::load_all(own, LEDGER).await
}

pub(crate) async fn put_page(own: &Remote, name: &str, page: &LedgerPage) -> Result<(), Error> {
    store::save(own, &format!("{LEDGER}{name}"), page).await
}
