//! Reads and changes the row in which Callboard stores a move.

use std::sync::Arc;
use std::time::Duration;

use callboard_node::api_target::Target;
use callboard_proto::bridge::{ACTIVE, Move, STATE};
use callboard_registry::{BridgeBoard, BridgeCommand};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::Error;
use crate::remote::{Remote, decode, found, index_of};
use crate::store;

/// How long a blocking query for the board waits.
const WAIT: Duration = Duration::from_secs(60);
const DOING: &str = "reading the state of the move";

fn target(part: &str) -> Target {
    Target::of("/v1/operator/bridge/row/", part)
}

/// The state of the move, without the secrets for Consul.
pub(crate) async fn board(own: &Remote) -> Result<BridgeBoard, Error> {
    if let Some(board) = found(DOING, own.ask(Method::GET, target("board"), "").await?)? {
        return Ok(board);
    }

    // A server of an earlier release has only the keys.
    let state: Option<Move> = store::load(own, STATE).await?;
    let active: Option<bool> = store::load(own, ACTIVE).await?;
    Ok(BridgeBoard {
        state: state.map(Arc::new),
        is_in_keys: true,
        active: active.map(|_| String::new()),
        ..BridgeBoard::default()
    })
}

/// Waits until `pick` finds something on the board.
pub(crate) async fn until<T>(
    own: &Remote,
    pick: impl Fn(BridgeBoard) -> Option<T>,
) -> Result<T, Error> {
    let mut index = 0;
    loop {
        let response = own.wait(target("board"), index, WAIT).await?;
        index = index_of(&response).unwrap_or(1);
        if let Some(picked) = pick(found(DOING, response)?.ok_or_else(outdated)?) {
            return Ok(picked);
        }
    }
}

/// Reads the claims or the ledger.
pub(crate) async fn part<T: DeserializeOwned>(own: &Remote, name: &str) -> Result<T, Error> {
    own.json(DOING, target(name)).await
}

/// Returns whether the state has allowed the change.
pub(crate) async fn try_change(own: &Remote, command: BridgeCommand) -> Result<bool, Error> {
    let doing = "changing the state of the move";
    let target = Target::new("/v1/operator/bridge/change");
    let body = json!(command).to_string();
    let response = own.ask(Method::PUT, target, body).await?;
    if [StatusCode::NOT_FOUND, StatusCode::CONFLICT].contains(&response.status) {
        return Err(outdated());
    }
    decode(doing, &response.success(doing)?)
}

/// Fails if the state does not allow the change.
pub(crate) async fn change(own: &Remote, command: BridgeCommand) -> Result<(), Error> {
    let is_done = try_change(own, command).await?;
    is_done.then_some(()).ok_or_else(|| {
        Error::Conflict("another bridge or a restore has changed the move meanwhile".to_owned())
    })
}

/// Creates the row, with the move of an earlier release if there is one.
pub(crate) async fn open(own: &Remote) -> Result<(), Error> {
    let is_open = try_change(own, BridgeCommand::Open { force: false }).await?;
    is_open.then_some(()).ok_or_else(|| {
        Error::Conflict(
            "a bridge of an earlier release is active; stop it, and run one of this release"
                .to_owned(),
        )
    })
}

fn outdated() -> Error {
    Error::Conflict(
        "a Callboard server runs an earlier release; upgrade all servers first, and keep the \
         earlier bridge running until then"
            .to_owned(),
    )
}

/// Fails if the move may be that of another cluster.
pub(crate) fn require_own(board: &BridgeBoard) -> Result<(), Error> {
    if board.is_restored {
        return Err(Error::Conflict(
            "the move comes from a backup; run `callboard bridge resume` to go on with it in this \
             cluster, or `callboard bridge reset` to forget it"
                .to_owned(),
        ));
    }
    Ok(())
}
