//! The stored state of a move from Consul, and this server's connections to Consul.

use std::sync::Arc;
use std::time::Duration;

use callboard::Client;
use callboard_proto::Index;
use callboard_proto::bridge::{Move, PAIRING, Side};
use callboard_registry::Registry;
use http::Method;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};

use crate::response::reply::Failure;

/// The blocking queries that wait at Consul at a time. Consul accepts 200 connections from one
/// address.
const WAITS: usize = 100;
/// How long Consul may take to respond, apart from the wait of a blocking query. It holds requests
/// for 7 s in an election.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The link for the latest version of the state.
#[derive(Default)]
pub(crate) struct ConsulLinks(Mutex<Option<(Index, Option<Arc<ConsulLink>>)>>);

/// A move that is under way.
pub(crate) struct ConsulLink {
    pub(crate) state: Arc<Move>,
    pub(crate) waits: Semaphore,
    client: OnceCell<Client>,
}

impl ConsulLinks {
    /// Returns `None` unless a move is under way.
    pub(crate) fn current(&self, registry: &Registry) -> Option<Arc<ConsulLink>> {
        let latest = registry.own_move_index()?;
        let mut known = self.0.lock();
        known.take_if(|(index, _)| *index != latest);
        known
            .get_or_insert_with(|| (latest, registry.own_move().and_then(ConsulLink::new)))
            .1
            .clone()
    }
}

impl ConsulLink {
    fn new(state: Arc<Move>) -> Option<Arc<ConsulLink>> {
        state.phase.leader()?;
        Some(Arc::new(ConsulLink {
            state,
            waits: Semaphore::new(WAITS),
            client: OnceCell::new(),
        }))
    }

    /// The client, once it is certain that its addresses lead from here to the Consul of this move.
    pub(crate) async fn client(&self) -> Result<&Client, Failure> {
        self.client.get_or_try_init(|| self.connect()).await
    }

    /// Connects, and compares the id that the bridge has stored in Consul with that of this move.
    /// The same address can lead to another cluster from a server than from the bridge.
    async fn connect(&self) -> Result<Client, Failure> {
        let connection = self.state.consul.as_ref().ok_or_else(other_cluster)?;
        let client = callboard_common::consul_client::client(connection)
            .map_err(|error| unreachable(&error))?;
        let response = client
            .raw()
            .request_within(
                Method::GET,
                &format!("/v1/kv/{PAIRING}?raw"),
                "",
                RESPONSE_TIMEOUT,
            )
            .await
            .and_then(|response| response.success("reading the id of the move"))
            .map_err(|error| unreachable(&error))?;

        let pairing = serde_json::from_slice::<(String, Side)>(&response.body).ok();
        if pairing != Some((self.state.id.clone(), Side::Consul)) {
            return Err(other_cluster());
        }
        Ok(client)
    }
}

fn other_cluster() -> Failure {
    Failure::Refused(
        "Consul leads, but its address leads this server to another cluster".to_owned(),
    )
}

pub(crate) fn unreachable(error: &callboard::Error) -> Failure {
    Failure::Refused(format!(
        "this request belongs to Consul during the move: {}",
        callboard::internal::chain(error)
    ))
}
