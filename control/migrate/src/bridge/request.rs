//! Requests of commands to the running bridge. They pass through keys in Callboard, so the bridge
//! needs no port.

use std::time::Duration;

use callboard_proto::bridge::{ACTIVE, Phase, Side};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::begin;
use super::lease::Lease;
use crate::error::Error;
use crate::remote::Remote;
use crate::store;

const REQUESTS: &str = "callboard-bridge/state/requests/";
pub(super) const RESPONSES: &str = "callboard-bridge/state/responses/";
/// How long a command waits for a bridge to become active.
const START: Duration = Duration::from_secs(10);
/// How long a command waits for the response.
const PATIENCE: Duration = Duration::from_secs(300);

/// What a command asks of the bridge.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Compare everything, and report.
    Status,
    /// Give this node a stand-in.
    Move(String),
    /// Discard the writes on the following side.
    Overwrite,
    /// Change the leading side.
    Cutover {
        /// The next leader.
        to: Side,
        /// Whether its rows win where the sides differ.
        force: bool,
    },
    /// See [`super::end`].
    End {
        /// The last phase.
        phase: Phase,
        /// Whether hosts and agents may be left behind.
        force: bool,
    },
}

/// The text for the user, of a success or a refusal.
pub type Response = Result<String, String>;

/// Sends a request and waits for its response.
///
/// # Errors
/// When no bridge responds.
pub async fn send(callboard: &Remote, request: &Request) -> Result<Response, Error> {
    let own = callboard.unforwarded();
    match begin::stored(&own).await?.map(|state| state.phase) {
        Some(Phase::Finished) => return Err(Error::Ended("was finished")),
        Some(Phase::GivenUp) => return Err(Error::Ended("was given up")),
        _ => {}
    }
    timeout(
        START,
        store::until::<bool>(&own, ACTIVE, |found| !found.is_empty()),
    )
    .await
    .map_err(|_elapsed| Error::NoBridge)??;
    exchange(&own, request, std::future::pending::<Result<(), _>>())
        .await?
        .ok_or(Error::Silent)
}

/// Returns `None` if `stop` comes before the response.
pub(super) async fn exchange<T>(
    own: &Remote,
    request: &Request,
    stop: impl Future<Output = Result<T, Error>>,
) -> Result<Option<Response>, Error> {
    let id = uuid::Uuid::new_v4();
    let received = format!("{RESPONSES}{id}");
    // The key ends with this command, so that no bridge carries out the request much later.
    let lease = Lease::exclusive(own, &format!("{REQUESTS}{id}"), request).await?;
    let response = tokio::select! {
        found = store::until(own, &received, |found| !found.is_empty()) => {
            found.map(|found| found.into_values().next())
        }
        stopped = stop => stopped.map(|_| None),
        _ = lease.keep() => Ok(None),
        () = sleep(PATIENCE) => Err(Error::Silent),
    };
    lease.release().await?;
    store::erase(own, &received).await?;
    response
}

/// Waits for a request, and returns it with its id.
pub(super) async fn next(own: &Remote) -> Result<(String, Request), Error> {
    let mut pending = store::until(own, REQUESTS, |found| !found.is_empty()).await?;
    Ok(pending.pop_first().expect("the wait ends with a request"))
}

pub(super) async fn respond(own: &Remote, id: &str, response: Response) -> Result<(), Error> {
    store::save(own, &format!("{RESPONSES}{id}"), &response).await?;
    store::erase(own, &format!("{REQUESTS}{id}")).await
}
