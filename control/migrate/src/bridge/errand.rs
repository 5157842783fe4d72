//! The steps in Consul that end a move. A bridge takes them itself. A command has no token for
//! Consul, so it asks a server to.

use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::bridge::{BRIDGE, KEYS, Move, PAIRING, Side};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::catalog::remove_mirrors;
use super::context::verify_pairing;
use super::{locks, watchdog};
use crate::error::Error;
use crate::remote::{Remote, decode};
use crate::{hosts, store};

/// How long a server may take for a step.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

/// A step in Consul.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Errand {
    /// Returns the hosts.
    ReadHosts,
    /// Returns the keys that moved hosts have locked.
    ReadMovedLocks,
    /// Removes the bridge's rows, and returns those that are left.
    CleanUp,
}

/// Who takes the steps.
#[derive(Clone, Copy)]
pub(super) enum WayToConsul<'a> {
    Direct(&'a Remote),
    ThroughServer(&'a Remote),
}

impl WayToConsul<'_> {
    pub(super) async fn run<T: DeserializeOwned>(
        self,
        state: &Move,
        errand: Errand,
    ) -> Result<T, Error> {
        let result = match self {
            WayToConsul::Direct(consul) => Box::pin(perform(consul, state, errand)).await?,
            WayToConsul::ThroughServer(own) => {
                let doing = "asking a server to call Consul";
                let target = Target::new("/v1/operator/bridge/errand");
                let response = own
                    .put_within(target, &json!(errand), RESPONSE_TIMEOUT)
                    .await?;
                let done: Result<Value, String> = decode(doing, &response.success(doing)?)?;
                done.map_err(|reason| {
                    Error::failed(format!(
                        "{reason}; if the servers cannot reach Consul, start a bridge"
                    ))
                })?
            }
        };
        serde_json::from_value(result)
            .map_err(|error| Error::failed(format!("unexpected result of {errand:?}: {error}")))
    }
}

/// Takes a step with the stored connection to Consul.
///
/// # Errors
/// The text for the user.
pub async fn run_errand(state: &Move, errand: Errand) -> Result<Value, String> {
    let run = async {
        let connection = state.consul.as_ref().ok_or(Error::Ended("has ended"))?;
        let consul = Remote::new(
            callboard_common::consul_client::client(connection)?,
            None,
            false,
        );
        Box::pin(perform(&consul, state, errand)).await
    };
    run.await.map_err(|error| error.to_string())
}

async fn perform(consul: &Remote, state: &Move, errand: Errand) -> Result<Value, Error> {
    Ok(match errand {
        Errand::ReadHosts => json!(hosts::read(consul).await?),
        Errand::ReadMovedLocks => json!(locks::held_by_moved_hosts(consul).await?),
        Errand::CleanUp => json!(clean_up(consul, state).await?),
    })
}

async fn clean_up(consul: &Remote, state: &Move) -> Result<Vec<String>, Error> {
    if store::load::<Value>(consul, PAIRING).await?.is_some() {
        verify_pairing(consul, &state.id, Side::Consul).await?;
    }

    let agents = state
        .consul
        .iter()
        .flat_map(|known| known.addresses.clone());
    let left = watchdog::remove(consul, agents.collect()).await?;
    remove_mirrors(consul, |_, _| None).await?;
    hosts::deregister(consul, &json!({"Node": BRIDGE})).await?;
    store::erase(consul, KEYS).await?;
    Ok(left)
}
