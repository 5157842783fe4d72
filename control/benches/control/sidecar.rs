//! What a change costs a sidecar whose upstream has 1,000 instances, at 20 changes a second, and
//! how soon calls follow it.
//!
//! It needs `cargo build -p callboard-sidecar` with the profile of the benchmark.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::usage::cpu;
use http::Response;

use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};
use crate::{Effort, bare};

const INSTANCES: usize = 1000;
const INTERVAL: Duration = Duration::from_millis(50);
/// Changes per round.
const CHANGES: u32 = 100;
const WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let node = Node::start().await?;
    let mut writer = Connection::open(node.http).await?;
    for id in 1..INSTANCES {
        register(
            &mut writer,
            id,
            bare::serve(Response::new("old".into()))?,
            1,
        )
        .await?;
    }
    let joining = bare::serve(Response::new("new".into()))?;
    let upstream = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let program = Path::new(env!("CARGO_BIN_EXE_callboard")).with_file_name("callboard-sidecar");
    let mut command = Command::new(&program);
    command.args([
        "--control",
        &node.http.to_string(),
        "--admin",
        "127.0.0.1:0",
    ]);
    command.args(["--upstream", &format!("web={upstream},policy=weighted")]);
    ensure!(
        program.is_file(),
        "the sidecar is missing; build the package callboard-sidecar with the same profile"
    );
    let sidecar = Process::start(&mut command);
    let pid = sidecar.pid();
    until_called(upstream, b"old").await?;

    let mut busy = Vec::new();
    let mut late = Vec::new();
    for _ in 0..effort.rounds {
        let before = cpu(pid)?;
        let mut ticks = tokio::time::interval(INTERVAL);
        for _ in 0..CHANGES / 2 {
            ticks.tick().await;
            register(&mut writer, 0, joining, 1).await?;
            ticks.tick().await;
            deregister(&mut writer).await?;
        }
        busy.push(((cpu(pid)? - before) / CHANGES).as_secs_f64() * 1e3);
        let mut slowest = Duration::ZERO;
        for _ in 0..CHANGES / 10 {
            ticks.tick().await;
            // With this weight it gets nearly all calls.
            register(&mut writer, 0, joining, 60_000).await?;
            slowest = slowest.max(until_called(upstream, b"new").await?);
            ticks.tick().await;
            deregister(&mut writer).await?;
        }
        late.push(slowest.as_secs_f64() * 1e3);
    }
    table.add(
        "sidecar, 1,000 instances: CPU per change",
        "ms",
        busy,
        Aim::AtMost(1.0),
    );
    table.add(
        "sidecar: new instance called, slowest of 10",
        "ms",
        late,
        Aim::AtMost(100.0),
    );
    Ok(())
}

async fn register(
    writer: &mut Connection,
    id: usize,
    address: SocketAddr,
    weight: u16,
) -> Result<()> {
    let node = id / 10;
    let port = address.port();
    let body = format!(
        r#"{{"Node": "host-{node}", "Address": "127.0.0.1",
            "Service": {{"ID": "web-{id}", "Service": "web", "Port": {port}, "Weights": {{"Passing": {weight}, "Warning": 1}}}},
            "Check": {{"CheckID": "web-{id}", "Name": "web", "Status": "passing", "ServiceID": "web-{id}"}}}}"#
    );
    ensure!(
        writer.put("/v1/catalog/register", &body).await?.status == 200,
        "registering failed"
    );
    Ok(())
}

async fn deregister(writer: &mut Connection) -> Result<()> {
    let reply = writer
        .put(
            "/v1/catalog/deregister",
            r#"{"Node": "host-0", "ServiceID": "web-0"}"#,
        )
        .await?;
    ensure!(reply.status == 200, "deregistering failed");
    Ok(())
}

/// Calls until an instance with this response is reached, and returns the time this took.
async fn until_called(upstream: SocketAddr, answer: &[u8]) -> Result<Duration> {
    let begun = Instant::now();
    loop {
        if let Ok(mut connection) = Connection::open(upstream).await
            && connection.get("/").await?.body == answer
        {
            return Ok(begun.elapsed());
        }
        ensure!(
            begun.elapsed() < WAIT_MAX,
            "the sidecar does not call the instance"
        );
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
