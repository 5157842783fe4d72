//! The keys that a bridge needs on either side. Their values are JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::api::kv::KvShown;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::Error;
use crate::remote::{Remote, found, index_of};

/// How long a blocking query for them waits.
const WAIT: Duration = Duration::from_secs(60);
const DOING: &str = "reading the bridge's keys";

fn tree(prefix: &str) -> Target {
    Target::of("/v1/kv/", prefix).flag("recurse", true)
}

pub(crate) async fn load<T: DeserializeOwned>(
    remote: &Remote,
    key: &str,
) -> Result<Option<T>, Error> {
    found(
        &format!("reading {key}"),
        remote
            .ask(
                Method::GET,
                Target::of("/v1/kv/", key).flag("raw", true),
                "",
            )
            .await?,
    )
}

/// The values under a prefix, by the rest of their keys.
pub(crate) async fn load_all<T: DeserializeOwned>(
    remote: &Remote,
    prefix: &str,
) -> Result<BTreeMap<String, T>, Error> {
    until(remote, prefix, |_| true).await
}

/// Waits until the values under a prefix meet a condition.
pub(crate) async fn until<T: DeserializeOwned>(
    remote: &Remote,
    prefix: &str,
    holds: impl Fn(&BTreeMap<String, T>) -> bool,
) -> Result<BTreeMap<String, T>, Error> {
    let parse = |row: KvShown| {
        let value = row
            .bytes()
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let value =
            value.ok_or_else(|| Error::failed(format!("key {} is damaged; delete it", row.key)))?;
        Ok((row.key.replacen(prefix, "", 1), value))
    };
    let mut index = 0;
    loop {
        let response = remote.wait(tree(prefix), index, WAIT).await?;
        index = index_of(&response).unwrap_or(1);
        let listed: Vec<KvShown> = found(DOING, response)?.unwrap_or_default();
        let values = listed
            .into_iter()
            .map(parse)
            .collect::<Result<_, Error>>()?;
        if holds(&values) {
            return Ok(values);
        }
    }
}

pub(crate) async fn save(remote: &Remote, key: &str, value: &impl Serialize) -> Result<(), Error> {
    remote
        .put_json(
            &format!("writing {key}"),
            Target::of("/v1/kv/", key),
            &json!(value),
        )
        .await
        .map(drop)
}

/// Deletes the keys that begin with a prefix.
pub(crate) async fn erase(remote: &Remote, prefix: &str) -> Result<(), Error> {
    remote
        .delete(&format!("deleting {prefix}"), tree(prefix))
        .await
        .map(drop)
}
