//! Reads for reports. A report continues when a read is denied or fails.

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::client::{Api, Target, decode};
use crate::error::{Failure, Kind};

/// The time limit of one read. A node without a leader takes a few seconds to say so.
const PATIENCE: Duration = Duration::from_secs(10);

/// The result of a read.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Sight<T> {
    /// The response. `is_filtered`: rows are missing that the token may not read.
    Seen { value: T, is_filtered: bool },
    /// The token lacks a permission, which the message names.
    Denied(String),
    /// There is no response, for another reason.
    Failed(String),
}

impl<T> Sight<T> {
    /// The response, if there is one.
    pub(crate) fn value(&self) -> Option<&T> {
        match self {
            Sight::Seen { value, .. } => Some(value),
            Sight::Denied(_) | Sight::Failed(_) => None,
        }
    }

    /// The response, mutably.
    pub(crate) fn value_mut(&mut self) -> Option<&mut T> {
        match self {
            Sight::Seen { value, .. } => Some(value),
            Sight::Denied(_) | Sight::Failed(_) => None,
        }
    }
}

impl Api {
    /// Reads the agent's own view, which works without a leader.
    ///
    /// # Errors
    /// Only if the agent cannot be reached.
    pub(crate) async fn look<T: DeserializeOwned>(&self, target: Target) -> Result<Sight<T>, Failure> {
        Ok(self.look_with_status(target).await?.0)
    }

    /// As [`Self::look`], for a route that Consul and earlier releases lack; `None` if the route is unknown.
    ///
    /// # Errors
    /// Only if the agent cannot be reached.
    pub(crate) async fn look_if_known<T: DeserializeOwned>(&self, target: Target) -> Result<Option<Sight<T>>, Failure> {
        let (seen, status) = self.look_with_status(target).await?;
        Ok((status != Some(StatusCode::NOT_FOUND)).then_some(seen))
    }

    async fn look_with_status<T: DeserializeOwned>(
        &self,
        target: Target,
    ) -> Result<(Sight<T>, Option<StatusCode>), Failure> {
        let target = self.full(target.flag("stale", true), false);
        let answer = match self.client.request_within(Method::GET, &target, Bytes::new(), PATIENCE).await {
            Ok(answer) => answer,
            Err(error) => {
                let failure = Failure::from(error);
                return match failure.kind {
                    Kind::Unreachable => Err(failure),
                    _ => Ok((Sight::Failed(failure.text), None)),
                };
            }
        };
        let text = || String::from_utf8_lossy(&answer.body).trim().to_owned();
        let seen = match answer.status {
            // The server health route responds with 429 if a server is unhealthy.
            status if status.is_success() || status == StatusCode::TOO_MANY_REQUESTS => match decode("", &answer) {
                Ok(value) => Sight::Seen { value, is_filtered: answer.header(FILTERED_BY_ACLS) == Some("true") },
                Err(failure) => Sight::Failed(failure.causes.join(": ")),
            },
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Sight::Denied(text()),
            _ => Sight::Failed(text()),
        };
        Ok((seen, Some(answer.status)))
    }
}
