//! Requests that must not cost as much as the table that they concern, beside Consul: a file of
//! rules, one intention among many, and a read of critical checks without a result.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use callboard_tests::samples::{split_services, with_check};
use serde_json::{Value, json};

use crate::client::Connection;
use crate::consul::{self, Figure};
use crate::node::{Node, PROGRAM, folder};
use crate::table::{Aim, Table, median};
use crate::{Effort, needs};

/// The maximum number of callers in the intentions of a service.
const INTENTIONS: usize = 1000;
/// How often a short request is timed in a round.
const REQUESTS: usize = 50;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    for entries in [400, 4000] {
        config_apply(table, effort, entries).await?;
    }

    let nodes = consul::start_both().await?;
    for services in [200, 2000] {
        critical_checks(table, effort, &nodes, services).await?;
    }
    intention(table, effort, &nodes).await
}

/// Adds a time whose aim is a share of Consul's.
fn add(table: &mut Table, name: &str, [ours, theirs]: Figure, share: f64) {
    let aim = Aim::AtMost(median(&theirs) * share);
    table.beside(format!("vs Consul: {name}"), "ms", ours, theirs, aim);
}

/// The time of some work, in milliseconds.
async fn time<T>(work: impl Future<Output = Result<T>>) -> Result<f64> {
    let begun = Instant::now();
    work.await?;
    Ok(begun.elapsed().as_secs_f64() * 1e3)
}

/// Consul has no such command. It gets one request after the other, on one connection.
async fn config_apply(table: &mut Table, effort: Effort, count: usize) -> Result<()> {
    let entries = split_services(count / 2);
    let directory = folder()?;
    let file = directory.path().join("all.json");
    std::fs::write(&file, serde_json::to_vec(&entries)?)?;
    let path = directory.path().to_str().context("the path is not UTF-8")?;

    let mut times = Figure::default();
    for _ in 0..effort.rounds {
        let [ours, theirs] = consul::start_both().await?;
        let address = ours.http.to_string();
        let arguments = ["config", "apply", "-http-addr", &address, path];
        times[0].push(time(needs::output(PROGRAM, &arguments)).await?);

        let mut writer = Connection::open(theirs.http).await?;
        let write_each = async {
            for entry in &entries {
                writer.put_json("/v1/config", entry).await?;
            }
            Ok(())
        };
        times[1].push(time(write_each).await?);
    }
    add(table, &format!("config apply of {count}"), times, 0.5);
    Ok(())
}

async fn critical_checks(
    table: &mut Table,
    effort: Effort,
    nodes: &[Node; 2],
    services: usize,
) -> Result<()> {
    let mut times = Figure::default();
    for (node, times) in nodes.iter().zip(&mut times) {
        let mut connection = Connection::open(node.http).await?;
        for name in (0..services).map(|number| format!("s{number}")) {
            let instance = with_check(&name, &name, 0);
            connection
                .put_json("/v1/catalog/register", &instance)
                .await?;
        }

        for output in 1..=effort.rounds * REQUESTS {
            // A check changes before each read, so that no cache has the response.
            let changed = with_check("s0", "s0", output);
            connection
                .put_json("/v1/catalog/register", &changed)
                .await?;
            let read = async {
                let reply = connection.get("/v1/health/state/critical").await?;
                ensure!(reply.body.trim_ascii() == b"[]", "{reply:?}");
                Ok(())
            };
            times.push(time(read).await?);
        }
    }
    add(
        table,
        &format!("no critical check of {services}"),
        times,
        1.0,
    );
    Ok(())
}

/// Consul 1.7 knows intentions only by id. Those by name are shorter, and are measured too.
async fn intention(table: &mut Table, effort: Effort, nodes: &[Node; 2]) -> Result<()> {
    let mut by_id = Figure::default();
    for (node, times) in nodes.iter().zip(&mut by_id) {
        let mut writer = Connection::open(node.http).await?;
        let mut created = Value::Null;
        for number in 0..INTENTIONS {
            let body = allowing(number, "db");
            created = writer
                .send_json("POST", "/v1/connect/intentions", &body)
                .await?;
        }

        let id = created["ID"].as_str().context("an intention has no ID")?;
        let path = format!("/v1/connect/intentions/{id}");
        *times = change_last(&mut writer, effort, &path, "db").await?;
    }

    let mut writer = Connection::open(nodes[0].http).await?;
    let mut path = String::new();
    for number in 0..INTENTIONS {
        path = format!("/v1/connect/intentions/exact?source=s{number}&destination=api");
        writer.put_json(&path, &allowing(number, "api")).await?;
    }
    let by_name = change_last(&mut writer, effort, &path, "api").await?;

    let by_name = [by_name, by_id[1].clone()];
    add(table, "an intention of 1,000, by name", by_name, 1.0);
    add(table, "an intention of 1,000, by ID", by_id, 1.0);
    Ok(())
}

fn allowing(source: usize, destination: &str) -> Value {
    json!({
        "SourceName": format!("s{source}"), "DestinationName": destination,
        "SourceType": "consul", "Action": "allow",
    })
}

/// Times changes of the last intention of a destination, which is at `path`.
async fn change_last(
    writer: &mut Connection,
    effort: Effort,
    path: &str,
    destination: &str,
) -> Result<Vec<f64>> {
    let mut body = allowing(INTENTIONS - 1, destination);
    let mut times = Vec::new();
    for change in 0..effort.rounds * REQUESTS {
        body["Action"] = ["deny", "allow"][change % 2].into();
        times.push(time(writer.put_json(path, &body)).await?);
    }
    Ok(times)
}
