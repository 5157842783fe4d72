//! Reads and changes the row in which Callboard stores a move.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_common::target::Target;
use callboard_registry::{BridgeBoard, BridgeCommand, BridgeRequest, LedgerPage};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::compat;
use crate::error::Error;
use crate::remote::{Remote, decode, found, index_of};

/// How long a blocking query for the board waits.
const WAIT: Duration = Duration::from_secs(60);
const DOING: &str = "reading the state of the move";

/// How a cluster stores a move. Only commands meet [`Form::Keys`]: a bridge opens the row first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Row,
    /// That of an earlier release.
    Keys,
}

impl Form {
    pub(crate) fn of(board: &BridgeBoard) -> Form {
        if board.is_in_keys {
            Form::Keys
        } else {
            Form::Row
        }
    }

    /// Waits until no bridge is active.
    pub(crate) async fn until_idle(self, own: &Remote) -> Result<(), Error> {
        match self {
            Form::Row => until(own, |board| board.active.is_none().then_some(())).await,
            Form::Keys => compat::until_idle(own).await,
        }
    }

    /// Stores a request that ends with a session, and waits for the bridge's response.
    pub(crate) async fn ask(
        self,
        own: &Remote,
        session: &str,
        request: &BridgeRequest,
    ) -> Result<Result<String, String>, Error> {
        if self == Form::Keys {
            return compat::ask(own, session, request).await;
        }

        let ask = BridgeCommand::Ask {
            session: session.to_owned(),
            request: request.clone(),
        };
        change(own, ask).await?;
        until(own, |mut board| board.responses.remove(session)).await
    }

    /// The pages of the ledger, by name.
    pub(crate) async fn ledger(self, own: &Remote) -> Result<BTreeMap<String, LedgerPage>, Error> {
        match self {
            Form::Row => part(own, "ledger").await,
            Form::Keys => compat::ledger(own).await,
        }
    }

    pub(crate) async fn put_page(
        self,
        own: &Remote,
        name: String,
        page: &LedgerPage,
    ) -> Result<(), Error> {
        match self {
            Form::Row => change(own, BridgeCommand::PutPage(name, page.clone())).await,
            Form::Keys => compat::put_page(own, &name, page).await,
        }
    }
}

fn target(part: &str) -> Target {
    Target::of("/v1/operator/bridge/row/", part)
}

/// The state of the move, without the secrets for Consul.
pub(crate) async fn board(own: &Remote) -> Result<BridgeBoard, Error> {
    match found(DOING, own.ask(Method::GET, target("board"), "").await?)? {
        Some(board) => Ok(board),
        None => compat::board(own).await,
    }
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
