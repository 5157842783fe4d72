//! Makes mirrored hosts critical when no bridge updates them.
//!
//! Rows in Consul's catalog never expire, so an agent of each side does this: an HTTP check sends a transaction to the
//! agent itself. The transaction fails while the key of [`ALIVE`] exists. After that it succeeds once.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::lease::ALIVE;
use super::side::{erase, key, store};
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::migrate::document::BRIDGE;
use crate::output::text;

/// The number of nodes in one transaction, which has three further operations.
const NODES: usize = 60;
const ARMED: &str = "armed/";
const DOING: &str = "Error setting up the watchdog";

/// The check of a mirrored node. It takes the place of `serfHealth`, for which Consul would reap a node without a member.
pub(super) fn host_check(node: &str, status: &str, output: &str) -> Value {
    json!({"Node": node, "CheckID": BRIDGE, "Name": "Mirrored host", "Status": status, "Output": output})
}

/// The watchdog of one side.
#[derive(Default)]
pub(super) struct Watchdog {
    nodes: Option<BTreeSet<String>>,
}

impl Watchdog {
    /// Makes the watchdog cover these nodes. Returns the reason if it does not work.
    pub(super) async fn cover(
        &mut self,
        api: &Api,
        secret: Option<&str>,
        nodes: BTreeSet<String>,
    ) -> Result<Option<String>, Failure> {
        let checks = own_checks(api).await?;
        if self.nodes.as_ref() != Some(&nodes) || checks.len() != nodes.len().div_ceil(NODES) {
            arm(api, secret, &nodes).await?;
            self.nodes = Some(nodes);
            return Ok(None);
        }
        let mut outputs = checks.iter().map(|check| text(check, "Output"));
        Ok(outputs.find(|output| !output.is_empty() && !output.contains(BRIDGE)))
    }
}

async fn own_checks(api: &Api) -> Result<Vec<Value>, Failure> {
    let checks: serde_json::Map<String, Value> = api.json(DOING, Target::new("/v1/agent/checks")).await?;
    Ok(checks.into_values().filter(|check| check["ServiceID"] == BRIDGE).collect())
}

async fn arm(api: &Api, secret: Option<&str>, nodes: &BTreeSet<String>) -> Result<(), Failure> {
    let agent = &api.client.servers()[0];
    let scheme = if agent.is_https() { "https" } else { "http" };
    // This disarms the watchdogs that an earlier bridge left at other agents.
    erase(api, ARMED).await?;
    let mut checks = Vec::new();
    for (number, nodes) in Vec::from_iter(nodes).chunks(NODES).enumerate() {
        let armed = format!("{ARMED}{}", uuid::Uuid::new_v4());
        store(api, &armed, &true).await?;
        let guards = [("check-not-exists", ALIVE), ("get", &armed), ("delete", &armed)];
        let guards = guards.map(|(verb, name)| json!({"KV": {"Verb": verb, "Key": key(name)}}));
        let failed = nodes.iter().map(|node| host_check(node, "critical", "No bridge updates this host"));
        let writes = failed.map(|check| json!({"Check": {"Verb": "set", "Check": check}}));
        checks.push(json!({
            "CheckID": format!("{BRIDGE}:{number}"),
            "Name": "Watchdog of the bridge",
            "Notes": "Critical with status 409 is the normal state of this check.",
            "HTTP": format!("{scheme}://{}{}/v1/txn", agent.authority(), agent.path()),
            "Method": "PUT",
            "Header": secret.map(|secret| json!({"X-Consul-Token": [secret]})),
            "Body": guards.into_iter().chain(writes).collect::<Value>().to_string(),
            "Interval": "5s",
            // The agent calls itself, and its checks do not trust its own CA by default.
            "TLSSkipVerify": true,
        }));
    }
    let target = Target::new("/v1/agent/service/register").parameter("replace-existing-checks", true);
    api.put_json(DOING, target, &json!({"Name": BRIDGE, "Checks": checks})).await.map(drop)
}

/// Removes the watchdog of a side.
pub(super) async fn remove(api: &Api) -> Result<(), Failure> {
    api.put("Error removing the watchdog", Target::of("/v1/agent/service/deregister/", BRIDGE), "").await.map(drop)
}
