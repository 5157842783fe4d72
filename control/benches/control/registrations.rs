//! What a registration and a heartbeat cost, at 16 connections: as the SDK sends them, and as
//! Consul's clients do, whose registrations the agent also stores in its local state. With
//! `CALLBOARD_RELEASED=PATH`, beside the program at that path.

use std::time::Instant;

use anyhow::{Result, ensure};
use callboard_tests::usage::cpu;
use tokio::task::JoinSet;

use crate::Effort;
use crate::client::Connection;
use crate::node::{Node, released};
use crate::table::{Aim, Table};

pub(crate) const CONNECTIONS: usize = 16;
pub(crate) const INSTANCES: usize = 10_000;
const SERVICES: usize = 1000;

/// Requests per second, and the node's CPU time for one in microseconds.
type Cost = (f64, f64);

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let released = released();
    for (owner, query) in [
        ("application", "?node=host&node-address=127.0.0.1"),
        ("agent", ""),
    ] {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..effort.rounds {
            ours.push(round(Node::start().await?, query).await?);
            if let Some(program) = &released {
                theirs.push(round(Node::start_program(program).await?, query).await?);
            }
        }
        let rows = [
            ("registration", [Aim::None, Aim::AtMost(200.0)]),
            ("heartbeat", [Aim::None; 2]),
        ];
        for (place, (what, aims)) in rows.into_iter().enumerate() {
            let [(rates, times), (their_rates, their_times)] =
                [&ours, &theirs].map(|rounds| rounds.iter().map(|round| round[place]).unzip());
            table.beside(
                format!("{what}, owned by the {owner}"),
                "1/s",
                rates,
                their_rates,
                aims[0],
            );
            table.beside(
                format!("{what}, owned by the {owner}: CPU"),
                "us",
                times,
                their_times,
                aims[1],
            );
        }
    }
    Ok(())
}

/// The service and the id of an instance. Consecutive ones are far apart in the tables.
pub(crate) fn names(number: usize) -> (String, String) {
    let service = format!("s{}", number % SERVICES);
    let id = format!("{service}-{}", number / SERVICES);
    (service, id)
}

/// Registers all instances, and then sends a heartbeat for each.
async fn round(node: Node, query: &'static str) -> Result<[Cost; 2]> {
    let beat = move |number| {
        let (_, id) = names(number);
        let path = format!("/v1/agent/check/pass/service:{id}{query}");
        (path, String::new())
    };
    Ok([register_all(&node, query).await?, send(&node, beat).await?])
}

/// Registers all instances, each with a TTL check.
pub(crate) async fn register_all(node: &Node, query: &'static str) -> Result<Cost> {
    let register = move |number: usize| {
        let (service, id) = names(number);
        let check = r#"{"TTL": "1h", "Status": "passing"}"#;
        let body = format!(
            r#"{{"ID": "{id}", "Name": "{service}", "Address": "127.0.0.1", "Port": {number}, "Check": {check}}}"#
        );
        (format!("/v1/agent/service/register{query}"), body)
    };
    send(node, register).await
}

/// Sends path and body of each instance.
async fn send(
    node: &Node,
    request: impl Fn(usize) -> (String, String) + Copy + Send + 'static,
) -> Result<Cost> {
    let begun = Instant::now();
    let before = cpu(node.pid())?;
    let mut senders = JoinSet::new();
    for first in 0..CONNECTIONS {
        let mut connection = Connection::open(node.http).await?;
        senders.spawn(async move {
            for (path, body) in (first..INSTANCES).step_by(CONNECTIONS).map(request) {
                let reply = connection.put(&path, &body).await?;
                ensure!(
                    reply.status == 200,
                    "{path}: {}",
                    String::from_utf8_lossy(reply.body)
                );
            }
            Ok(())
        });
    }
    senders
        .join_all()
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    let count = INSTANCES as f64;
    Ok((
        count / begun.elapsed().as_secs_f64(),
        (cpu(node.pid())? - before).as_secs_f64() * 1e6 / count,
    ))
}
