//! Sessions that last while the bridge works: one makes it the only active bridge, two hold back
//! the watchdogs.

use std::time::Duration;

use callboard_common::target::Target;
use callboard_proto::api::session::{LockDelay, SessionCreated, SessionRequest};
use callboard_proto::bridge::BRIDGE;
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::remote::{Remote, decode};

/// The key on each side whose absence triggers the watchdog.
pub(super) const ALIVE: &str = "callboard-bridge/alive";

/// A session that lasts as long as it is renewed.
#[derive(Clone)]
pub(super) struct Lease {
    remote: Remote,
    pub(super) session: String,
    ttl: Duration,
}

impl Lease {
    /// For the active bridge, or for the request of a command.
    pub(super) async fn open(remote: &Remote, name: &str) -> Result<Self, Error> {
        Self::lasting(remote, name, 10).await
    }

    /// Takes [`ALIVE`] from its last holder. It outlasts other leases, so that a successor is ahead
    /// of the watchdog.
    pub(super) async fn alive(remote: &Remote) -> Result<Self, Error> {
        let lease = Self::lasting(remote, ALIVE, 20).await?;
        lease.hold(ALIVE, &true).await?;
        Ok(lease)
    }

    async fn lasting(remote: &Remote, name: &str, seconds: u64) -> Result<Self, Error> {
        Ok(Self {
            remote: remote.clone(),
            session: create_session(remote, name, Some(seconds)).await?,
            ttl: Duration::from_secs(seconds),
        })
    }

    /// Writes a key that ends with the lease.
    pub(super) async fn hold(&self, key: &str, value: &impl Serialize) -> Result<(), Error> {
        let value = callboard_proto::api::kv::Base64(json!(value).to_string().into());
        let delete = json!({"KV": {"Verb": "delete", "Key": key}});
        let lock =
            json!({"KV": {"Verb": "lock", "Key": key, "Session": self.session, "Value": value}});
        self.remote.transact("taking a lease", [delete, lock]).await
    }

    /// Renews the lease until it may have ended.
    pub(super) async fn keep(&self) -> Error {
        // A renewal begins after a third of the TTL, and may take the rest of it.
        loop {
            sleep(self.ttl / 3).await;
            match timeout(self.ttl * 2 / 3, self.renew()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error,
                Err(_) => {
                    return Error::failed(format!(
                        "renewing a lease at {} timed out",
                        self.remote.urls().join(",")
                    ));
                }
            }
        }
    }

    /// Renews the lease once, trying again while the cluster fails.
    async fn renew(&self) -> Result<(), Error> {
        loop {
            let target = Target::of("/v1/session/renew/", &self.session);
            match self.remote.put("renewing a lease", target, "").await {
                Err(error) if error.is_transient() => sleep(self.ttl / 20).await,
                result => return result.map(drop),
            }
        }
    }

    pub(super) async fn release(&self) -> Result<(), Error> {
        destroy_session(&self.remote, &self.session).await
    }
}

/// Creates a session on the bridge's own node, so that it depends on no agent, and returns its id.
/// With a TTL, the keys that it locks are deleted when it ends.
pub(super) async fn create_session(
    remote: &Remote,
    name: &str,
    ttl_seconds: Option<u64>,
) -> Result<String, Error> {
    // A session needs a node. This one stands for no host, so its address is a placeholder.
    let doing = "creating a session";
    remote
        .put_json(
            doing,
            Target::new("/v1/catalog/register"),
            &json!({"Node": BRIDGE, "Address": "127.0.0.1"}),
        )
        .await?;

    // Without checks, only its TTL ends it. Without a lock delay, a successor need not wait.
    let request = SessionRequest {
        name: name.to_owned(),
        node: BRIDGE.to_owned(),
        lock_delay: Some(LockDelay(Duration::ZERO)),
        behavior: if ttl_seconds.is_some() {
            "delete"
        } else {
            "release"
        }
        .to_owned(),
        ttl: ttl_seconds
            .map(|seconds| format!("{seconds}s"))
            .unwrap_or_default(),
        checks: Some(Vec::new()),
        node_checks: Some(Vec::new()),
        ..SessionRequest::default()
    };
    let response = remote
        .put_json(doing, Target::new("/v1/session/create"), &json!(request))
        .await?;
    decode(doing, &response).map(|created: SessionCreated| created.id)
}

pub(super) async fn destroy_session(remote: &Remote, id: &str) -> Result<(), Error> {
    remote
        .put(
            "ending a session",
            Target::of("/v1/session/destroy/", id),
            "",
        )
        .await
        .map(drop)
}
