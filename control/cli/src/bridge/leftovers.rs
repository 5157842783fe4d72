//! Removes the mirrored rows that remain on a node after its agent has arrived.
//!
//! The agent replaces the rows that it knows, because they differ by the bridge's mark. Its token may not allow it to
//! remove the others, and nothing would update their health.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::report::Round;
use super::side::Side;
use crate::client::{Api, Target};
use crate::migrate::document::{RowKind, kept};
use crate::migrate::hosts::Hosts;

/// How long an agent has to replace the rows. Consul delays its first sync by up to three seconds.
const GRACE: Duration = Duration::from_secs(4);

/// The hosts of one side that have such rows, and since when.
#[derive(Default)]
pub(super) struct Leftovers(BTreeMap<String, Instant>);

impl Leftovers {
    pub(super) async fn remove(&mut self, api: &Api, side: Side, hosts: &Hosts, round: &mut Round) {
        self.0.retain(|name, _| hosts.get(name).is_some_and(|host| !host.leftovers.is_empty()));
        for (name, host) in hosts.iter().filter(|(_, host)| !host.leftovers.is_empty()) {
            if self.0.entry(name.clone()).or_insert_with(Instant::now).elapsed() < GRACE {
                continue;
            }
            for (kind, row) in &host.leftovers {
                let body = removal(&host.name, *kind, row);
                match api.put_json("removing a mirrored row", Target::new("/v1/txn"), &body).await {
                    Ok(_) => round.written += 1,
                    Err(failure) => {
                        round.refused.insert(format!("node {name} in {side}: {}", failure.line()));
                    }
                }
            }
        }
    }
}

/// A transaction that deletes a row, unless the agent has replaced it meanwhile.
fn removal(node: &str, kind: RowKind, row: &Value) -> Value {
    let row = kept(row, &["ID", "Service", "Node", "CheckID", "ServiceID", "ServiceName", "ModifyIndex"]);
    match kind {
        RowKind::Service => json!([{"Service": {"Verb": "delete-cas", "Node": node, "Service": row}}]),
        _ => json!([{"Check": {"Verb": "delete-cas", "Check": row}}]),
    }
}
