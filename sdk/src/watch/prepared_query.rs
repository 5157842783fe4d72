//! Prepared queries as a source of endpoints: the service name `NAME.query.consul` stands for the
//! result of one.
//!
//! The registry cannot block on a prepared query, so `service_loop` executes it at intervals.

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::ServiceName;
use serde::Deserialize;

use crate::name::host::QUERY_SUFFIX;

/// Returns the prepared query that a name stands for, if any.
pub(super) fn query_of(service: &ServiceName) -> Option<&str> {
    let name = service.as_str();
    let (query, suffix) = name.split_at_checked(name.len().checked_sub(QUERY_SUFFIX.len())?)?;
    suffix.eq_ignore_ascii_case(QUERY_SUFFIX).then_some(query)
}

/// Returns the time until the next execution. It varies, so that clients that start together spread
/// out.
pub(super) fn pause() -> Duration {
    Duration::from_millis(fastrand::u64(1_500..2_000))
}

/// Converts the result of a query to the form of `GET /v1/health/service/:name`, which the cache
/// file has as well.
pub(super) fn rows_of(result: &[u8]) -> Result<Bytes, serde_json::Error> {
    #[derive(Deserialize)]
    struct Executed {
        // Null stands for no instances, but a response without the field is not a result.
        #[serde(rename = "Nodes", deserialize_with = "Option::deserialize")]
        nodes: Option<Vec<serde_json::Value>>,
    }
    let executed: Executed = serde_json::from_slice(result)?;
    serde_json::to_vec(&executed.nodes.unwrap_or_default()).map(Bytes::from)
}
