//! Requests of commands to the running bridge. They pass through the row of the move, so the bridge
//! needs no port.

use std::time::Duration;

use callboard_proto::bridge::Phase;
use callboard_registry::{BridgeCommand, BridgeRequest as Request};
use tokio::time::{sleep, timeout};

use super::begin;
use super::lease::Lease;
use crate::error::Error;
use crate::remote::Remote;
use crate::row;

/// How often a command looks for an active bridge.
const POLL: Duration = Duration::from_millis(200);
/// How long a command waits for a bridge to become active.
const START: Duration = Duration::from_secs(10);
/// How long a command waits for the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

/// The text for the user, of a success or a refusal.
pub type Response = Result<String, String>;

/// Sends a request and waits for its response.
///
/// # Errors
/// When no bridge responds.
pub async fn send(callboard: &Remote, request: &Request) -> Result<Response, Error> {
    let own = callboard.unforwarded();
    let board = begin::stored(&own).await?;
    row::require_own(&board)?;
    match board.state.map(|state| state.phase) {
        Some(Phase::Finished) => return Err(Error::Ended("was finished")),
        Some(Phase::GivenUp) => return Err(Error::Ended("was given up")),
        _ => {}
    }

    let active = async {
        loop {
            let board = row::board(&own).await?;
            if board.active.is_some() {
                return Ok::<_, Error>(());
            }
            sleep(POLL).await;
        }
    };
    timeout(START, active)
        .await
        .map_err(|_elapsed| Error::NoBridge)??;
    let response = exchange(&own, request, std::future::pending()).await?;
    response.ok_or(Error::Silent)
}

/// Returns `None` if `stop` comes before the response.
pub(super) async fn exchange(
    own: &Remote,
    request: &Request,
    stop: impl Future<Output = Result<(), Error>>,
) -> Result<Option<Response>, Error> {
    // A move that is still stored in keys has no place for requests.
    row::open(own).await?;

    // The request ends with this command, so that no bridge carries it out much later.
    let lease = Lease::open(own, "A request to the bridge").await?;
    let response = tokio::select! {
        response = row::ask(own, &lease.session, request) => response.map(Some),
        stopped = stop => stopped.map(|()| None),
        _ = lease.keep() => Ok(None),
        () = sleep(RESPONSE_TIMEOUT) => Err(Error::Silent),
    };
    lease.release().await?;
    response
}

/// Waits for a request, and returns it with the session of its command.
pub(super) async fn next(own: &Remote) -> Result<(String, Request), Error> {
    row::until(own, |mut board| board.requests.pop_first()).await
}

pub(super) async fn respond(own: &Remote, session: &str, response: Response) -> Result<(), Error> {
    let session = session.to_owned();
    row::change(own, BridgeCommand::Respond { session, response }).await
}

/// Gives a text to the commands that wait for the end of the move.
pub(super) async fn respond_to_end(own: &Remote, text: &str) -> Result<(), Error> {
    for (session, request) in row::board(own).await?.requests {
        if matches!(request, Request::End { .. }) {
            respond(own, &session, Ok(text.to_owned())).await?;
        }
    }
    Ok(())
}
