//! Changes the state that the edges of one name share, by check-and-set.

use callboard::Client;
use callboard::internal::AcmeExt as _;
use callboard_proto::api::acme::CaState;

/// How often a change is tried while other writes come between.
const ROUNDS: usize = 10;

/// Why the state was not changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StateError {
    #[error(transparent)]
    Registry(#[from] callboard::Error),
    #[error("the registry cannot store certificates: it is Consul")]
    Unsupported,
    #[error("other writes keep coming between")]
    Contended,
    #[error("another edge has taken over the order")]
    TakenOver,
}

/// The part of the state that belongs to one CA.
pub(super) struct SharedState {
    pub(super) client: Client,
    /// The name of the edges.
    pub(super) edge: String,
    /// The URL of the CA's directory.
    pub(super) directory: String,
}

impl SharedState {
    /// Applies `change` to the newest state, and returns its result. It may run several times.
    pub(super) async fn update<T>(
        &self,
        mut change: impl FnMut(&mut CaState) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        for _ in 0..ROUNDS {
            let stored = self.client.acme_state(&self.edge).await?;
            let mut stored = stored.ok_or(StateError::Unsupported)?;

            let own = stored.state.entry(self.directory.clone()).or_default();
            let before = own.clone();
            let result = change(own)?;
            if *own == before {
                return Ok(result);
            }

            let writing =
                self.client
                    .replace_acme_state(&self.edge, &stored.state, stored.modify_index);
            if writing.await? {
                return Ok(result);
            }
        }
        Err(StateError::Contended)
    }
}
