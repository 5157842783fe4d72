//! The cost of judging the problems of a cluster when most of its nodes have failed.

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::Effort;
use crate::client::Connection;
use crate::node::{Node, released};
use crate::table::{Aim, Table};

const NODES: usize = 2_000;
const SERVICES: usize = 200;
const INSTANCES_PER_NODE: usize = 5;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let ours = times_ms(Node::start().await?, effort).await?;
    let of_release = match released() {
        Some(program) => times_ms(Node::start_program(&program).await?, effort).await?,
        None => Vec::new(),
    };
    let name = "list of problems: 2,000 failed nodes";
    table.beside(name, "ms", ours, of_release, Aim::None);
    Ok(())
}

/// Fills the catalog with failed nodes, and reads the list of problems once in each round.
async fn times_ms(node: Node, effort: Effort) -> Result<Vec<f64>> {
    let mut connection = Connection::open(node.http).await?;
    for number in 0..NODES * INSTANCES_PER_NODE {
        let registration = json!({
            "Node": format!("host-{}", number / INSTANCES_PER_NODE),
            "Address": "192.0.2.1",
            "Service": {"Service": format!("service-{}", number % SERVICES), "Port": 8080},
            "Check": {"Name": "reachable", "Status": "critical", "Output": "no response"},
        });
        let body = registration.to_string();
        let reply = connection.put("/v1/catalog/register", &body).await?;
        ensure!(reply.status == 200, "registering: status {}", reply.status);
    }

    let mut times = Vec::new();
    for _ in 0..effort.rounds {
        let begun = Instant::now();
        let reply = connection.get("/v1/status/problems").await?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);

        let report: Value = serde_json::from_slice(reply.body)?;
        let found = report["Problems"].as_array().map_or(0, Vec::len);
        ensure!(found >= NODES + SERVICES, "only {found} problems");
    }
    Ok(times)
}
