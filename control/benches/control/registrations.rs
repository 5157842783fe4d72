//! What a registration and a heartbeat cost, at 16 connections: as the SDK sends them, and as Consul's clients do, whose
//! registrations the agent also stores in its local state.

use std::time::Instant;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::Effort;
use crate::client::Connection;
use crate::needs::cpu;
use crate::node::Node;
use crate::table::{Aim, Table};

const CONNECTIONS: usize = 16;
const INSTANCES: usize = 10_000;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    for (owner, query) in [("application", "?node=host&node-address=127.0.0.1"), ("agent", "")] {
        let (mut registrations, mut heartbeats) = (Vec::new(), Vec::new());
        for _ in 0..effort.rounds {
            let node = Node::start().await?;
            let register = move |id: usize| {
                let (service, check) = (id % 100, r#"{"TTL": "1h", "Status": "passing"}"#);
                let body = format!(r#"{{"ID": "i{id}", "Name": "s{service}", "Port": {id}, "Check": {check}}}"#);
                (format!("/v1/agent/service/register{query}"), body)
            };
            registrations.push(send(&node, register).await?);
            let beat = move |id| (format!("/v1/agent/check/pass/service:i{id}{query}"), String::new());
            heartbeats.push(send(&node, beat).await?);
        }
        for (what, rounds, aims) in [
            ("registration", registrations, [Aim::AtLeast(6400.0), Aim::AtMost(200.0)]),
            ("heartbeat", heartbeats, [Aim::None; 2]),
        ] {
            let (rates, times) = rounds.into_iter().unzip();
            table.add(format!("{what}, owned by the {owner}"), "1/s", rates, aims[0]);
            table.add(format!("{what}, owned by the {owner}: CPU"), "us", times, aims[1]);
        }
    }
    Ok(())
}

/// Sends path and body of each instance. Returns the rate, and the node's processor time for one in microseconds.
async fn send(node: &Node, request: impl Fn(usize) -> (String, String) + Copy + Send + 'static) -> Result<(f64, f64)> {
    let (begun, before) = (Instant::now(), cpu(node.pid())?);
    let mut senders = JoinSet::new();
    for first in 0..CONNECTIONS {
        let mut connection = Connection::open(node.http).await?;
        senders.spawn(async move {
            for (path, body) in (first..INSTANCES).step_by(CONNECTIONS).map(request) {
                let reply = connection.put(&path, &body).await?;
                ensure!(reply.status == 200, "{path}: {}", String::from_utf8_lossy(reply.body));
            }
            Ok(())
        });
    }
    senders.join_all().await.into_iter().collect::<Result<()>>()?;
    let count = INSTANCES as f64;
    Ok((count / begun.elapsed().as_secs_f64(), (cpu(node.pid())? - before).as_secs_f64() * 1e6 / count))
}
