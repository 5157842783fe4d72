//! The memory that stays with a node after services, locks and keys have come and gone, at 140
//! requests a second.
//!
//! It runs for `--seconds`; the aim is for 3600.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use callboard_tests::usage::resident;

use crate::Effort;
use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};

/// A new service, with a session and a locked key, comes at this interval.
const INTERVAL: Duration = Duration::from_millis(50);
/// How many exist at a time.
const ALIVE: usize = 500;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let node = Node::start().await?;
    let mut connection = Connection::open(node.http).await?;
    let begun = Instant::now();
    let mut ticks = tokio::time::interval(INTERVAL);
    let mut alive = VecDeque::new();
    for name in (0_u64..)
        .take_while(|_| begun.elapsed() < effort.time)
        .map(|number| format!("job-{number}"))
    {
        ticks.tick().await;
        let service = format!(r#"{{"Name": "{name}", "Port": 80, "Check": {{"TTL": "1h"}}}}"#);
        put(&mut connection, "/v1/agent/service/register", &service).await?;
        put(
            &mut connection,
            &format!("/v1/agent/check/pass/service:{name}"),
            "",
        )
        .await?;
        ensure!(
            connection
                .get(&format!("/v1/health/service/{name}"))
                .await?
                .status
                == 200,
            "reading failed"
        );
        let session = put(
            &mut connection,
            "/v1/session/create",
            r#"{"Behavior": "delete", "TTL": "1h"}"#,
        )
        .await?;
        let session: serde_json::Value = serde_json::from_slice(&session)?;
        let session = session["ID"]
            .as_str()
            .context("a session has an ID")?
            .to_owned();
        put(
            &mut connection,
            &format!("/v1/kv/jobs/{name}?acquire={session}"),
            &"v".repeat(256),
        )
        .await?;
        alive.push_back([
            format!("/v1/agent/service/deregister/{name}"),
            format!("/v1/session/destroy/{session}"),
        ]);
        for path in alive.drain(..alive.len().saturating_sub(ALIVE)).flatten() {
            put(&mut connection, &path, "").await?;
        }
    }
    for path in alive.into_iter().flatten() {
        put(&mut connection, &path, "").await?;
    }
    let private = resident(node.pid())?.own as f64 / 1e6;
    table.add(
        format!("private memory, empty after {:?} of churn", effort.time),
        "MB",
        vec![private],
        Aim::AtMost(30.0),
    );
    Ok(())
}

async fn put(connection: &mut Connection, path: &str, body: &str) -> Result<Vec<u8>> {
    let reply = connection.put(path, body).await?;
    ensure!(
        reply.status == 200,
        "{path}: {}",
        String::from_utf8_lossy(reply.body)
    );
    Ok(reply.body.to_vec())
}
