//! Requests of commands to the running bridge. They pass through keys in Callboard, so the bridge needs no port.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::lease::{ACTIVE, Lease};
use super::side::{Side, erase, load, load_all, store};
use crate::client::Api;
use crate::error::{Failure, Kind};

const REQUESTS: &str = "requests/";
const RESPONSES: &str = "responses/";
/// How long a command waits for a bridge to become active.
const START: Duration = Duration::from_secs(10);
/// How long a command waits for the response.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Status,
    Move(String),
    Overwrite,
    Cutover { to: Side, force: bool },
    Finish,
}

/// The text for the user, of a success or a refusal.
pub(super) type Response = Result<String, String>;

/// Sends a request and waits for its response.
pub(super) async fn send(api: &Api, request: &Request) -> Result<Response, Failure> {
    if wait_for::<bool>(api, ACTIVE, START).await?.is_none() {
        return Err(Failure::new(Kind::NotFound, "no bridge is active")
            .hint("start `callboard bridge consul`, or read its output"));
    }
    let id = uuid::Uuid::new_v4();
    let (sent, received) = (format!("{REQUESTS}{id}"), format!("{RESPONSES}{id}"));
    // The key ends with this command, so that no bridge carries out the request much later.
    let lease = Lease::request(api, &sent, request).await?;
    let response = tokio::select! {
        response = wait_for(api, &received, PATIENCE) => response?,
        // A bridge that finishes ends the lease just before it responds.
        _ = lease.keep() => wait_for(api, &received, START).await?,
    };
    erase(api, &sent).await?;
    erase(api, &received).await?;
    response.ok_or_else(|| Failure::new(Kind::TimedOut, "the bridge does not respond; read its output"))
}

async fn wait_for<T: serde::de::DeserializeOwned>(
    api: &Api,
    name: &str,
    limit: Duration,
) -> Result<Option<T>, Failure> {
    let deadline = Instant::now() + limit;
    loop {
        let found = load(api, name).await?;
        if found.is_some() || Instant::now() > deadline {
            return Ok(found);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// The requests without a response, by id.
pub(super) async fn pending(api: &Api) -> Result<BTreeMap<String, Request>, Failure> {
    load_all(api, REQUESTS).await
}

pub(super) async fn respond(api: &Api, id: &str, response: Response) -> Result<(), Failure> {
    store(api, &format!("{RESPONSES}{id}"), &response).await?;
    erase(api, &format!("{REQUESTS}{id}")).await
}
