//! Heartbeats for the TTL checks that are registered with this agent.

use super::entry::Writer;
use super::handle::{Answer, LocalState, WriteError, Written, is_final};
use crate::health::check::{Checks, Heartbeat, HeartbeatError};

/// Why a heartbeat was not recorded.
#[derive(Debug, thiserror::Error)]
pub enum LocalHeartbeatError {
    /// The check does not take it.
    #[error(transparent)]
    Refused(#[from] HeartbeatError),
    /// Its status could not be kept for later.
    #[error(transparent)]
    NotKept(#[from] WriteError),
}

impl LocalState {
    /// Passes a heartbeat to the leader. Without one, or after an error that may pass, the agent
    /// keeps the status, and the registry gets it as soon as there is a leader.
    ///
    /// # Errors
    /// If the check is unknown or has no TTL, or the leader refuses the write for good.
    pub async fn heartbeat(
        &self,
        checks: &Checks,
        writer: Writer,
        beat: Heartbeat,
    ) -> Result<Written, LocalHeartbeatError> {
        let delivery = {
            let checks = checks.clone();
            let beat = beat.clone();
            async move |answer: Answer| {
                let result = checks.heartbeat(beat).await;
                // The result counts only if `attempt` has not yet given up waiting for a leader.
                answer.take().then_some(result)
            }
        };
        match self.attempt(delivery).await {
            Some(Ok(())) => return Ok(Written::Registry),
            Some(Err(HeartbeatError::Cluster(error))) if !is_final(&error) => {}
            Some(Err(error)) => return Err(error.into()),
            None => {}
        }

        let finding = checks.judge(&self.view(), &beat)?;
        let command = finding.update((beat.node, beat.id));
        Ok(self.keep(writer, command).await?)
    }
}
