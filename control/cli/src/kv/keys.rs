//! Reading and writing keys, for all `kv` subcommands.

use callboard_proto::api::kv::KvShown;

use crate::client::{Api, Target, decode};
use crate::error::{Failure, Kind};

/// The key as stored: without a leading slash, which users may write.
pub(crate) fn without_leading_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// Whether the path of a request can name a key. Only a transaction writes the others.
pub(super) fn fits_path(key: &str) -> bool {
    !key.contains(char::is_control)
}

/// Reads all keys with a prefix.
pub(crate) async fn tree(api: &Api, prefix: &str) -> Result<Vec<KvShown>, Failure> {
    let target = Target::of("/v1/kv/", prefix).flag("recurse", true);
    Ok(api
        .json_if("Error querying Consul agent", target)
        .await?
        .unwrap_or_default())
}

/// The decoded value.
pub(crate) fn value(row: &KvShown) -> Result<Vec<u8>, Failure> {
    row.bytes().map_err(|error| {
        Failure::caused_by(
            Kind::Failed,
            format!("the value of {} is not base64", row.key),
            &error,
        )
    })
}

/// Reads one key; none if it does not exist.
pub(crate) async fn one(api: &Api, key: &str) -> Result<Option<KvShown>, Failure> {
    if key.is_empty() {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }
    let found: Option<Vec<KvShown>> = api
        .json_if("Error querying Consul agent", Target::of("/v1/kv/", key))
        .await?;
    Ok(found.unwrap_or_default().into_iter().next())
}

/// Writes a key that still has this index; 0 if it must not exist.
pub(crate) async fn put_if_unchanged(
    api: &Api,
    key: &str,
    index: u64,
    flags: u64,
    value: Vec<u8>,
) -> Result<(), Failure> {
    let doing = format!("writing {key}");
    let target = Target::of("/v1/kv/", key)
        .parameter("cas", index)
        .parameter("flags", flags);
    if decode(&doing, &api.put(&doing, target, value).await?)? {
        Ok(())
    } else {
        Err(Failure::new(
            Kind::Conflict,
            format!("another client changed {key} meanwhile; it was not written"),
        ))
    }
}

/// The error for a key or a prefix that does not exist.
pub(crate) fn missing(key: &str, is_prefix: bool) -> Failure {
    let (text, hint) = if is_prefix {
        (
            format!("there is no key that begins with {key:?}"),
            "`callboard kv tree` shows the keys",
        )
    } else {
        (
            format!("there is no key {key:?}"),
            "a directory needs -recurse; `callboard kv tree` shows the keys",
        )
    };
    Failure::new(Kind::NotFound, text).hint(hint)
}
