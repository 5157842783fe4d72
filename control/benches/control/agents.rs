//! Many client agents beside three servers: what they cost the leader, their own memory, and how
//! soon a reader behind an agent sees a change.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::usage::{cpu, resident};
use tempfile::TempDir;

use crate::client::Connection;
use crate::node::folder;
use crate::table::{Aim, Table, median};

/// The number of agents, and of services on each.
const AGENTS: usize = 200;
const SERVICES: usize = 5;
/// How long CPU time is measured.
const IDLE: Duration = Duration::from_secs(20);
/// How many changes are timed.
const CHANGES: usize = 100;
/// How long the cluster may take to reach a state.
const READY_MAX: Duration = Duration::from_secs(120);

/// A control node, killed when dropped.
struct Agent {
    process: Process,
    http: SocketAddr,
}

fn start(dir: &TempDir, name: &str, flags: &[&str]) -> Result<Agent> {
    let http = free_port();
    let process = Process::start(
        Command::new(env!("CARGO_BIN_EXE_callboard"))
            .args([
                "agent",
                "-bind",
                "127.0.0.1",
                "-node",
                name,
                "-dns-port",
                "-1",
                "-server-port",
                "0",
                "-log-level",
                "warn",
            ])
            .args(["-http-port", &http.to_string(), "-data-dir"])
            .arg(dir.path().join(name))
            .args(flags),
    );
    Ok(Agent {
        process,
        http: SocketAddr::from((Ipv4Addr::LOCALHOST, http)),
    })
}

/// Waits until a path responds with a body that fits.
async fn until(what: &str, at: SocketAddr, path: &str, fits: impl Fn(&str) -> bool) -> Result<()> {
    let begun = Instant::now();
    loop {
        if let Ok(mut connection) = Connection::open(at).await
            && let Ok(reply) = connection.get(path).await
            && reply.status == 200
            && fits(&String::from_utf8_lossy(reply.body))
        {
            return Ok(());
        }
        ensure!(begun.elapsed() < READY_MAX, "not reached: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The share of a core that a process uses, in percent.
async fn load(pid: u32) -> Result<f64> {
    let before = cpu(pid)?;
    let begun = Instant::now();
    tokio::time::sleep(IDLE).await;
    Ok((cpu(pid)? - before).as_secs_f64() / begun.elapsed().as_secs_f64() * 100.0)
}

#[expect(
    clippy::too_many_lines,
    reason = "one scenario, whose steps build on each other"
)]
pub(crate) async fn measure(table: &mut Table) -> Result<()> {
    let dir = folder()?;
    let gossip = free_port().to_string();
    let join = format!("127.0.0.1:{gossip}");
    let mut servers = Vec::new();
    for (name, port) in [("s1", gossip.as_str()), ("s2", "0"), ("s3", "0")] {
        let flags = [
            "-server",
            "-bootstrap-expect",
            "3",
            "-serf-lan-port",
            port,
            "-retry-join",
            &join,
        ];
        servers.push(start(&dir, name, &flags)?);
    }
    for server in &servers {
        until("a leader", server.http, "/v1/status/leader", |leader| {
            leader.len() > 2
        })
        .await?;
    }
    // The start of all agents at once can cause an election.
    let leader = async || {
        for server in &servers {
            let mut connection = Connection::open(server.http).await?;
            if String::from_utf8_lossy(connection.get("/v1/agent/self").await?.body)
                .contains(r#""leader":"true""#)
            {
                return Ok(server.process.pid());
            }
        }
        bail!("no server leads")
    };
    let alone = load(leader().await?).await?;
    let mut agents = Vec::new();
    for agent in 0..AGENTS {
        agents.push(start(
            &dir,
            &format!("agent-{agent}"),
            &["-serf-lan-port", "0", "-retry-join", &join],
        )?);
    }
    for (at, agent) in agents.iter().enumerate() {
        until(
            "a leader at an agent",
            agent.http,
            "/v1/status/leader",
            |leader| leader.len() > 2,
        )
        .await?;
        let mut connection = Connection::open(agent.http).await?;
        for service in 0..SERVICES {
            let body =
                format!(r#"{{"ID": "{service}-{at}", "Name": "service-{service}", "Port": 80}}"#);
            ensure!(
                connection
                    .put("/v1/agent/service/register", &body)
                    .await?
                    .status
                    == 200,
                "registering"
            );
        }
    }
    let last = format!("\"agent-{}\"", AGENTS - 1);
    until(
        "all services",
        servers[0].http,
        "/v1/catalog/service/service-4",
        |rows| rows.contains(&last),
    )
    .await?;
    // The coordinates of the new members settle in the first minutes; the start-up work ends
    // sooner.
    tokio::time::sleep(IDLE).await;
    let together = load(leader().await?).await?;
    table.add(
        format!("leader, {AGENTS} idle agents: processor time more"),
        "%",
        vec![together - alone],
        Aim::AtMost(2.0),
    );
    let memory = agents
        .iter()
        .map(|agent| resident(agent.process.pid()))
        .collect::<Result<Vec<_>, _>>()?;
    let own: Vec<f64> = memory
        .iter()
        .map(|resident| resident.own as f64 / 1e6)
        .collect();
    let all: Vec<f64> = memory
        .iter()
        .map(|resident| resident.all as f64 / 1e6)
        .collect();
    table.add("client agent, private memory", "MB", own, Aim::AtMost(5.0));
    table.add(
        "client agent, resident memory",
        "MB",
        all,
        Aim::AtMost(20.0),
    );
    let delays = changes(servers[0].http, &agents).await?;
    println!(
        "a change behind an agent, median of {CHANGES}: {:.1} ms",
        median(&delays)
    );
    table.add(
        "from a write to a reader behind an agent",
        "ms",
        delays,
        Aim::AtMost(20.0),
    );
    Ok(())
}

/// The time from the acknowledgement of each write to the response of a blocked read, behind one
/// agent after the other.
async fn changes(server: SocketAddr, agents: &[Agent]) -> Result<Vec<f64>> {
    let mut writer = Connection::open(server).await?;
    let mut delays = Vec::new();
    for change in 0..CHANGES {
        let mut reader = Connection::open(agents[change % agents.len()].http).await?;
        let index = reader.get("/v1/health/service/changing").await?.index;
        reader
            .send(&format!(
                "/v1/health/service/changing?index={index}&wait=60s"
            ))
            .await?;
        // The read has to block before the write.
        tokio::time::sleep(Duration::from_millis(20)).await;
        writer.register("changing", change, "passing").await?;
        let written = Instant::now();
        ensure!(
            reader.answer().await?.index > index,
            "a blocked read returned without a change"
        );
        delays.push(written.elapsed().as_secs_f64() * 1000.0);
    }
    Ok(delays)
}
