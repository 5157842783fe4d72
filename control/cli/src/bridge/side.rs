//! The two clusters, and the bridge's own keys and sessions in them.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Index, IndexMut};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::{Api, Target, decode, rows};
use crate::error::{Failure, Kind};
use crate::migrate::access::{Rights, rights};
use crate::migrate::document::{BRIDGE, BRIDGE_KEYS};
use crate::output::text;

/// One of the clusters. It indexes arrays of two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Side {
    Consul,
    Callboard,
}

pub(super) const SIDES: [Side; 2] = [Side::Consul, Side::Callboard];

impl Side {
    pub(super) fn other(self) -> Side {
        [Side::Callboard, Side::Consul][self]
    }

    /// Names the side in an error.
    pub(super) fn failed(self, failure: Failure) -> Failure {
        Failure { text: format!("{self}: {}", failure.text), ..failure }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl<T> Index<Side> for [T; 2] {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        &self.as_slice()[side as usize]
    }
}

impl<T> IndexMut<Side> for [T; 2] {
    fn index_mut(&mut self, side: Side) -> &mut T {
        &mut self.as_mut_slice()[side as usize]
    }
}

/// Does the same on both sides at once.
pub(super) async fn on_both<T>(work: impl AsyncFn(Side) -> Result<T, Failure>) -> Result<[T; 2], Failure> {
    let on = async |side: Side| work(side).await.map_err(|failure| side.failed(failure));
    tokio::try_join!(on(Side::Consul), on(Side::Callboard)).map(Into::into)
}

/// The secrets of the bridge's tokens. Fails if a token may miss rows, which would look like deletions.
pub(super) async fn management_secrets(apis: &[Api; 2]) -> Result<[Option<String>; 2], Failure> {
    let secrets = on_both(async |side| match rights(&apis[side]).await? {
        Rights::Unchecked => Ok(None),
        Rights::Management { secret } => Ok(Some(secret)),
        Rights::Limited => {
            Err(Failure::new(Kind::Denied, "the bridge needs a token with only the policy global-management"))
        }
    })
    .await?;
    if secrets[0].is_some() != secrets[1].is_some() {
        return Err(Failure::usage("access control must be enabled on both sides or on neither"));
    }
    Ok(secrets)
}

/// The full name of one of the bridge's keys.
pub(super) fn key(name: &str) -> String {
    format!("{BRIDGE_KEYS}{name}")
}

pub(super) fn key_target(name: &str) -> Target {
    Target::of("/v1/kv/", &key(name))
}

pub(super) async fn load<T: DeserializeOwned>(api: &Api, name: &str) -> Result<Option<T>, Failure> {
    api.json_if(&format!("Error reading {}", key(name)), key_target(name).flag("raw", true)).await
}

/// The values under a prefix, by the rest of their keys.
pub(super) async fn load_all<T: DeserializeOwned>(api: &Api, prefix: &str) -> Result<BTreeMap<String, T>, Failure> {
    let found = api.json_if("Error reading the bridge's keys", key_target(prefix).flag("recurse", true)).await?;
    let parse = |row: Value| {
        let name = text(&row, "Key");
        let value = STANDARD.decode(text(&row, "Value")).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let value = value.ok_or_else(|| Failure::new(Kind::Failed, format!("key {name} is damaged; delete it")))?;
        Ok((name.replacen(&key(prefix), "", 1), value))
    };
    rows(found.unwrap_or_default()).into_iter().map(parse).collect()
}

pub(super) async fn store(api: &Api, name: &str, value: &impl Serialize) -> Result<(), Failure> {
    api.put_json(&format!("Error writing {}", key(name)), key_target(name), &json!(value)).await.map(drop)
}

/// Deletes the keys that begin with a prefix.
pub(super) async fn erase(api: &Api, prefix: &str) -> Result<(), Failure> {
    api.delete(&format!("Error deleting {}", key(prefix)), key_target(prefix).flag("recurse", true)).await.map(drop)
}

/// Creates a session on the bridge's own node, so that it depends on no agent. With a TTL, its keys end with it.
pub(super) async fn create_session(api: &Api, name: &str, ttl: Option<&str>) -> Result<String, Failure> {
    let doing = "Error creating a session";
    api.put_json(doing, Target::new("/v1/catalog/register"), &json!({"Node": BRIDGE, "Address": "127.0.0.1"})).await?;
    let body = json!({"Name": name, "Node": BRIDGE, "Checks": [], "NodeChecks": [], "LockDelay": "0s",
        "TTL": ttl.unwrap_or_default(), "Behavior": if ttl.is_some() { "delete" } else { "release" }});
    Ok(text(&decode(doing, &api.put_json(doing, Target::new("/v1/session/create"), &body).await?)?, "ID"))
}
