//! Sessions that last while the bridge works: one makes it the only active bridge, two hold back the watchdogs.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::side::{create_session, key};
use crate::client::{Api, Target};
use crate::error::{Failure, Kind};

/// The key in Callboard that the active bridge holds.
pub(super) const ACTIVE: &str = "active";
/// The key on each side whose absence triggers the watchdog.
pub(super) const ALIVE: &str = "alive";
/// The pause between renewals, and the time limit of one. Together they are shorter than every TTL.
const RENEWAL: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(7));

/// A key that exists as long as it is renewed.
pub(super) struct Lease<'a> {
    api: &'a Api,
    session: String,
}

impl<'a> Lease<'a> {
    /// Takes [`ACTIVE`]; fails if another bridge has it.
    pub(super) async fn active(api: &'a Api) -> Result<Self, Failure> {
        Self::take(api, ACTIVE, "10s", "check-not-exists", &true).await
    }

    /// Takes [`ALIVE`] from its last holder. It outlasts [`ACTIVE`], so that a successor is ahead of the watchdog.
    pub(super) async fn alive(api: &'a Api) -> Result<Self, Failure> {
        Self::take(api, ALIVE, "20s", "delete", &true).await
    }

    /// Writes the key of a command's request.
    pub(super) async fn request(api: &'a Api, name: &str, value: &impl Serialize) -> Result<Self, Failure> {
        Self::take(api, name, "10s", "check-not-exists", value).await
    }

    async fn take(api: &'a Api, name: &str, ttl: &str, first: &str, value: &impl Serialize) -> Result<Self, Failure> {
        let session = create_session(api, name, Some(ttl)).await?;
        let value = STANDARD.encode(json!(value).to_string());
        let lock = json!({"Verb": "lock", "Key": key(name), "Session": session, "Value": value});
        let body = json!([{"KV": {"Verb": first, "Key": key(name)}}, {"KV": lock}]);
        api.put_json("Error taking a lease", Target::new("/v1/txn"), &body).await?;
        Ok(Self { api, session })
    }

    /// Renews the lease until that fails.
    pub(super) async fn keep(&self) -> Failure {
        loop {
            sleep(RENEWAL.0).await;
            let renewal = self.api.put("Error renewing a lease", Target::of("/v1/session/renew/", &self.session), "");
            match timeout(RENEWAL.1, renewal).await {
                Ok(Ok(_)) => {}
                Ok(Err(failure)) => return failure,
                Err(_) => return Failure::new(Kind::TimedOut, "renewing a lease timed out"),
            }
        }
    }

    pub(super) async fn release(&self) -> Result<(), Failure> {
        self.api.put("Error releasing a lease", Target::of("/v1/session/destroy/", &self.session), "").await.map(drop)
    }
}
