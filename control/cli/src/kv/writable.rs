//! Asks a registry whether it takes some keys, before an import writes the first.
//!
//! Its limits are settings of its servers, and the token may not read those. So the registry gets
//! writes whose condition cannot be met: it checks them as any other, and stores nothing.

use std::cmp::Reverse;

use callboard_proto::api::txn::TxnShown;
use callboard_proto::text::clip;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::keys::fits_path;
use crate::client::{Api, TIMEOUT, Target, decode, success};
use crate::error::{Failure, Kind};

/// An index that no key has.
const NEVER: u64 = u64::MAX;
/// The number of operations in a transaction that every version of Consul accepts.
pub(super) const OPERATIONS_MAX: usize = 64;
/// How the error of an operation ends that was refused only for its condition.
const STALE: &str = "index is stale";
/// The number of refused keys after which no more are looked for.
const NAMED_MAX: usize = 10;
const DOING: &str = "checking the keys";

/// Checks that the registry accepts these keys, each with a value of so many bytes.
///
/// # Errors
/// Names keys that the token may not write, or that exceed a limit.
pub async fn check_writable(api: &Api, mut keys: Vec<(&str, usize)>) -> Result<(), Failure> {
    let mut causes = refused_names(api, &keys).await?;
    if causes.is_empty() {
        keys.retain(|(key, _)| fits_path(key));
        keys.sort_by_key(|(_, size)| Reverse(*size));
        causes = refused_sizes(api, &keys).await?;
    }
    if causes.is_empty() {
        return Ok(());
    }

    let is_denied = causes.iter().any(|it| it.contains("Permission denied"));
    let kind = if is_denied { Kind::Denied } else { Kind::Usage };
    causes.truncate(NAMED_MAX);
    Err(Failure {
        causes,
        ..Failure::new(kind, "the registry refuses keys; nothing was written")
    })
}

async fn refused_names(api: &Api, keys: &[(&str, usize)]) -> Result<Vec<String>, Failure> {
    let mut causes = Vec::new();
    let mut rest = keys;
    let mut count = OPERATIONS_MAX;
    while !rest.is_empty() && causes.len() < NAMED_MAX {
        let (tried, later) = rest.split_at(count.min(rest.len()));
        // After an aborted move, `cas` on the key of a semaphore is refused as taking a lock.
        let operations: Value = tried
            .iter()
            .map(|(key, _)| json!({"KV": {"Verb": "delete-cas", "Key": key, "Index": NEVER}}))
            .collect();
        let target = Target::new("/v1/txn");
        let answer = api
            .ask(Method::PUT, target, operations.to_string(), TIMEOUT)
            .await?;

        let shown: TxnShown = match answer.status {
            StatusCode::PAYLOAD_TOO_LARGE if count > 1 => {
                count /= 2;
                continue;
            }
            StatusCode::CONFLICT => decode(DOING, &answer)?,
            _ => decode(DOING, &success(DOING, answer)?)?,
        };
        for error in shown.errors.into_iter().flatten() {
            if !error.what.ends_with(STALE) {
                let key = tried.get(error.op_index).map_or("", |(key, _)| key);
                causes.push(format!("{}: {}", clip(key), error.what));
            }
        }
        rest = later;
    }
    Ok(causes)
}

/// `keys` begins with the largest value, so the first one that passes speaks for the rest.
async fn refused_sizes(api: &Api, keys: &[(&str, usize)]) -> Result<Vec<String>, Failure> {
    let mut causes = Vec::new();
    for (key, size) in keys.iter().take(NAMED_MAX) {
        let target = Target::of("/v1/kv/", key).parameter("cas", NEVER);
        let answer = api
            .ask(Method::PUT, target, vec![0; *size], TIMEOUT)
            .await?;
        match answer.status {
            StatusCode::PAYLOAD_TOO_LARGE => {}
            StatusCode::INSUFFICIENT_STORAGE => return Err(Failure::from_response(DOING, &answer)),
            // Any other refusal is not about the size, and may be about the condition.
            _ => break,
        }
        let reason = String::from_utf8_lossy(&answer.body);
        causes.push(format!("{}: {}", clip(key), reason.trim()));
    }
    Ok(causes)
}
