//! Removes the mirrored rows that remain on a node after its agent has arrived.
//!
//! The agent replaces the rows that it knows, because they differ by the bridge's mark. Its token
//! may not allow it to remove the others, and nothing would update their health.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::bridge::Side;
use serde_json::{Value, json};

use super::report::{Finding, Round};
use crate::document::RowKind;
use crate::hosts::Hosts;
use crate::json::kept;
use crate::remote::Remote;

/// How long an agent has to replace the rows. Consul delays its first sync by up to three seconds.
const GRACE: Duration = Duration::from_secs(4);

/// The hosts of one side that have such rows, and since when.
#[derive(Default)]
pub(super) struct Leftovers(BTreeMap<String, Instant>);

impl Leftovers {
    /// Removes the rows that agents have left alone for [`GRACE`].
    pub(super) async fn remove(
        &mut self,
        remote: &Remote,
        side: Side,
        hosts: &Hosts,
        round: &mut Round,
    ) {
        self.0.retain(|name, _| {
            hosts
                .get(name)
                .is_some_and(|host| !host.leftovers.is_empty())
        });

        for (name, host) in hosts.iter().filter(|(_, host)| !host.leftovers.is_empty()) {
            let since = self.0.entry(name.clone()).or_insert_with(Instant::now);
            if since.elapsed() < GRACE {
                continue;
            }

            for (kind, row) in &host.leftovers {
                match remote
                    .transact("removing a mirrored row", [removal(&host.name, *kind, row)])
                    .await
                {
                    Ok(()) => round.written += 1,
                    Err(failure) => {
                        round.add(
                            Finding::Refused,
                            format!("node {name} in {side}: {failure}"),
                        );
                    }
                }
            }
        }
    }
}

/// The operation that deletes a row, unless the agent has replaced it meanwhile.
pub(super) fn removal(node: &str, kind: RowKind, row: &Value) -> Value {
    let row = kept(
        row,
        &[
            "ID",
            "Service",
            "Node",
            "CheckID",
            "ServiceID",
            "ServiceName",
            "ModifyIndex",
        ],
    );
    match kind {
        RowKind::Service => {
            json!({"Service": {"Verb": "delete-cas", "Node": node, "Service": row}})
        }
        _ => json!({"Check": {"Verb": "delete-cas", "Check": row}}),
    }
}
