//! Prepared queries as a source of endpoints: the service name `NAME.query[.DATACENTER].consul`
//! stands for the result of one.
//!
//! The registry cannot block on a prepared query, so `service_loop` executes it at intervals.

use std::time::Duration;

use bytes::Bytes;
use callboard_proto::ServiceName;
use callboard_proto::json::null_as_empty;
use serde::Deserialize;

use crate::name::DOMAIN;

/// A prepared query, and where it is executed.
pub(super) struct PreparedQuery<'n> {
    /// Its name or id.
    pub(super) name: &'n str,
    /// None for the client's datacenter.
    pub(super) datacenter: Option<&'n str>,
}

/// Returns the prepared query that a name stands for, if any.
pub(super) fn query_of(service: &ServiceName) -> Option<PreparedQuery<'_>> {
    let subdomain = without_last_label(service.as_str(), DOMAIN)?;
    if let Some(name) = without_last_label(subdomain, "query") {
        return Some(PreparedQuery {
            name,
            datacenter: None,
        });
    }

    let (rest, datacenter) = subdomain.rsplit_once('.')?;
    let name = without_last_label(rest, "query")?;
    Some(PreparedQuery {
        name,
        datacenter: Some(datacenter),
    })
}

/// Removes the last label of a name, if it is `label` in any case.
fn without_last_label<'n>(name: &'n str, label: &str) -> Option<&'n str> {
    let (rest, last) = name.rsplit_once('.')?;
    last.eq_ignore_ascii_case(label).then_some(rest)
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
        #[serde(rename = "Nodes", deserialize_with = "null_as_empty")]
        nodes: Vec<serde_json::Value>,
    }
    let executed: Executed = serde_json::from_slice(result)?;
    serde_json::to_vec(&executed.nodes).map(Bytes::from)
}
