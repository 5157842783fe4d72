//! Reads for reports. A report continues when a read is denied or fails.

use bytes::Bytes;
use callboard_common::target::Target;
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use http::{Response, StatusCode};
use serde::de::DeserializeOwned;

/// How many requests run at the same time.
pub(super) const CONCURRENT_REQUESTS: usize = 8;

/// The result of a read.
#[derive(Debug, Clone, PartialEq)]
pub enum ReadResult<T> {
    /// A response.
    Seen {
        /// Its body.
        value: T,
        /// Whether rows are missing that the token may not read.
        is_filtered: bool,
    },
    /// The token lacks a permission, which the message names.
    Denied(String),
    /// There is no response, for another reason.
    Failed(String),
}

impl<T> ReadResult<T> {
    /// The response, if there is one.
    pub fn value(&self) -> Option<&T> {
        match self {
            ReadResult::Seen { value, .. } => Some(value),
            ReadResult::Denied(_) | ReadResult::Failed(_) => None,
        }
    }

    /// Whether there is a response from which nothing is missing.
    pub fn is_whole(&self) -> bool {
        matches!(self, ReadResult::Seen { is_filtered, .. } if !is_filtered)
    }

    /// Converts the response, if there is one.
    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> ReadResult<U> {
        match self {
            ReadResult::Seen { value, is_filtered } => ReadResult::Seen {
                value: convert(value),
                is_filtered,
            },
            ReadResult::Denied(reason) => ReadResult::Denied(reason),
            ReadResult::Failed(reason) => ReadResult::Failed(reason),
        }
    }

    /// The response, mutably.
    pub fn value_mut(&mut self) -> Option<&mut T> {
        match self {
            ReadResult::Seen { value, .. } => Some(value),
            ReadResult::Denied(_) | ReadResult::Failed(_) => None,
        }
    }
}

/// The HTTP API of a node.
pub trait Source: Sync {
    /// Why the node cannot be asked at all.
    type Error: Send;

    /// Sends a GET request. The inner error says why only this request has no response.
    fn fetch(
        &self,
        target: Target,
    ) -> impl Future<Output = Result<Result<Response<Bytes>, String>, Self::Error>> + Send;

    /// Reads the node's own view, which works without a leader.
    fn look<T: DeserializeOwned>(
        &self,
        target: Target,
    ) -> impl Future<Output = Result<ReadResult<T>, Self::Error>> + Send {
        async { self.fetch(target.flag("stale", true)).await.map(decode) }
    }

    /// As [`Self::look`], for a route that Consul lacks; `None` if the route is unknown.
    fn look_if_known<T: DeserializeOwned>(
        &self,
        target: Target,
    ) -> impl Future<Output = Result<Option<ReadResult<T>>, Self::Error>> + Send {
        async {
            let response = self.fetch(target.flag("stale", true)).await?;
            let is_unknown = response
                .as_ref()
                .is_ok_and(|response| response.status() == StatusCode::NOT_FOUND);
            Ok((!is_unknown).then(|| decode(response)))
        }
    }
}

fn decode<T: DeserializeOwned>(response: Result<Response<Bytes>, String>) -> ReadResult<T> {
    let (head, body) = match response {
        Ok(response) => response.into_parts(),
        Err(reason) => return ReadResult::Failed(reason),
    };
    let text = || String::from_utf8_lossy(&body).trim().to_owned();
    let is_filtered = head
        .headers
        .get(FILTERED_BY_ACLS)
        .is_some_and(|value| value == "true");
    let result =
        || serde_json::from_slice(&body).map(|value| ReadResult::Seen { value, is_filtered });
    match head.status {
        status if status.is_success() => {
            result().unwrap_or_else(|error| ReadResult::Failed(error.to_string()))
        }
        // The server health route responds with 429 if a server is unhealthy.
        StatusCode::TOO_MANY_REQUESTS => result().unwrap_or_else(|_| ReadResult::Failed(text())),
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => ReadResult::Denied(text()),
        _ => ReadResult::Failed(text()),
    }
}
