//! What a change of another service's rule costs a client of the SDK, such as a sidecar, among few
//! rules and among many.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use callboard::Client;
use callboard::balance::Policy;
use callboard_tests::http::Http;
use callboard_tests::usage::threads;
use http_body_util::Empty;
use serde_json::{Value, json};

use crate::Effort;
use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table, median};

/// Changes per round.
const CHANGES: u32 = 20;
/// A client reads at most ten updates a second, and would take faster changes together.
const INTERVAL: Duration = Duration::from_millis(120);
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let few = cost_among(200, effort).await?;
    let many = cost_among(2000, effort).await?;
    let aim = Aim::AtMost(median(&few) * 1.5);
    let name = "unrelated rule in a client: 2000, beside 200";
    table.beside(name, "µs CPU", many, few, aim);
    Ok(())
}

fn resolver(service: usize, timeout_seconds: u32) -> Value {
    json!({
        "Kind": "service-resolver", "Name": format!("s{service}"),
        "ConnectTimeout": format!("{timeout_seconds}s"),
        "Subsets": {"v1": {"Filter": "Service.Meta.version == v1"}},
    })
}

/// The CPU time of a client for one change in each round, in microseconds.
async fn cost_among(rules: usize, effort: Effort) -> Result<Vec<f64>> {
    let node = Node::start().await?;
    let mut writer = Connection::open(node.http).await?;
    for service in 0..rules {
        writer
            .put_json("/v1/config", &resolver(service, 100))
            .await?;
    }
    node.register("s0", 1).await?;

    let client = Client::builder().server(node.http.to_string()).build()?;
    let called = client.http::<Empty<Bytes>>("s0", Policy::default())?;
    ensure!(called.rules_known(WAIT_MAX).await, "no rules have arrived");
    // The client goes on to open its streams, which is no cost of a change.
    tokio::time::sleep(Duration::from_secs(1)).await;

    // The client runs on this thread, so another one writes.
    let http = Http::new(node.http);
    let mut costs = Vec::new();
    for _ in 0..effort.rounds {
        let before = cpu_of_main_thread()?;
        tokio::task::spawn_blocking(move || {
            for change in 1..=CHANGES {
                http.put_json("/v1/config", &resolver(1, change));
                std::thread::sleep(INTERVAL);
            }
        })
        .await?;
        costs.push(((cpu_of_main_thread()? - before) / CHANGES).as_secs_f64() * 1e6);
    }
    Ok(costs)
}

fn cpu_of_main_thread() -> Result<Duration> {
    let pid = std::process::id();
    let (time, _waits) = threads(pid)?
        .remove(&i32::try_from(pid)?)
        .context("the main thread is missing")?;
    Ok(time)
}
