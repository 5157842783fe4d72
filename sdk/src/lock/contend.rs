//! Waiting for a lock or a slot of a semaphore: repeated attempts, each with a new session.
//!
//! The new session ensures that a delayed request cannot acquire a lock that was already given up.
//! Used by `mutex` and `semaphore`, which decide within one attempt.

use tracing::debug;

use super::session::{Lost, Session, SessionSettings};
use crate::error::{Error, chain};
use crate::registry::RegistryHandle;

/// What a contender does when it cannot acquire at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Wait for the holders, and for the registry.
    Wait,
    /// Give up.
    TryOnce,
}

impl Mode {
    /// Returns whether the contender goes on after this error.
    pub(super) fn retries(self, error: &Error) -> bool {
        self == Self::Wait && error.is_retryable()
    }
}

/// Repeats `attempt` until it succeeds, or fails with an error that waiting does not cure.
pub(super) async fn acquire<T, F>(
    registry: &RegistryHandle,
    key: &str,
    attempt: impl Fn() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<Option<T>, Error>>,
{
    let mut failures = 0;
    loop {
        match attempt().await {
            Ok(Some(held)) => return Ok(held),
            // A session was created, so the registry responds.
            Ok(None) => failures = 0,
            Err(error) if error.is_retryable() => {
                debug!(
                    key,
                    error = chain(&error),
                    "could not acquire lock or semaphore slot; retrying"
                );
            }
            Err(error) => return Err(error),
        }

        failures += 1;
        tokio::time::sleep(registry.backoff(failures)).await;
    }
}

/// Runs `contend` with a new session. Returns none when the session is lost meanwhile.
pub(super) async fn with_session<T, F>(
    registry: &RegistryHandle,
    settings: &SessionSettings,
    contend: impl FnOnce(Session) -> F,
) -> Result<Option<T>, Error>
where
    F: Future<Output = Result<Option<T>, Error>>,
{
    let session = Session::create(registry.clone(), settings).await?;
    tokio::select! {
        biased;
        held = contend(session.clone()) => held,
        lost = session.lost() => match lost {
            Lost::Closed => Err(Error::Closed),
            _ => Ok(None),
        },
    }
}
