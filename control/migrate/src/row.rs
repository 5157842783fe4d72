//! Reads and changes the row in which Callboard stores a move.

use std::time::Duration;

use callboard_common::target::Target;
use callboard_registry::{BridgeBoard, BridgeCommand, BridgeRequest};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::Error;
use crate::remote::{Remote, decode, index_of};

/// How long a blocking query for the board waits.
const WAIT: Duration = Duration::from_secs(60);
const DOING: &str = "reading the state of the move";

/// Waits until no bridge is active.
pub(crate) async fn until_idle(own: &Remote) -> Result<(), Error> {
    until(own, |board| board.active.is_none().then_some(())).await
}

/// Stores a request that ends with a session, and waits for the bridge's response.
pub(crate) async fn ask(
    own: &Remote,
    session: &str,
    request: &BridgeRequest,
) -> Result<Result<String, String>, Error> {
    let ask = BridgeCommand::Ask {
        session: session.to_owned(),
        request: request.clone(),
    };
    change(own, ask).await?;
    until(own, |mut board| board.responses.remove(session)).await
}

fn target(part: &str) -> Target {
    Target::of("/v1/operator/bridge/row/", part)
}

/// The state of the move, without the secrets for Consul.
pub(crate) async fn board(own: &Remote) -> Result<BridgeBoard, Error> {
    part(own, "board").await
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
        if let Some(picked) = pick(decode(DOING, &response.success(DOING)?)?) {
            return Ok(picked);
        }
    }
}

/// Reads the board, the claims or the ledger.
pub(crate) async fn part<T: DeserializeOwned>(own: &Remote, name: &str) -> Result<T, Error> {
    own.json(DOING, target(name)).await
}

/// Returns whether the state has allowed the change.
pub(crate) async fn try_change(own: &Remote, command: BridgeCommand) -> Result<bool, Error> {
    let doing = "changing the state of the move";
    let target = Target::new("/v1/operator/bridge/change");
    let body = json!(command).to_string();
    let response = own.ask(Method::PUT, target, body).await?;
    decode(doing, &response.success(doing)?)
}

/// Fails if the state does not allow the change.
pub(crate) async fn change(own: &Remote, command: BridgeCommand) -> Result<(), Error> {
    let is_done = try_change(own, command).await?;
    is_done.then_some(()).ok_or_else(|| {
        Error::Conflict("another bridge or a restore has changed the move meanwhile".to_owned())
    })
}

/// Creates the row, with the move that is stored in keys if there is one.
pub(crate) async fn open(own: &Remote) -> Result<(), Error> {
    let is_open = try_change(own, BridgeCommand::Open { force: false }).await?;
    is_open.then_some(()).ok_or_else(|| {
        Error::Conflict(
            "the active bridge runs a release that is too old; stop it, and run this one"
                .to_owned(),
        )
    })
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
