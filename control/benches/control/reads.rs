//! Reads per second: the health of a service with ten instances and a key, measured with `wrk`, and
//! SRV records, measured with `dnsperf`.
//!
//! Both load generators use one thread, on the same processors as the server. The CPU time of a
//! read stands beside that of a bare hyper server that sends the same bytes.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use callboard_tests::usage::cpu;

use crate::client::Connection;
use crate::needs::{output, program};
use crate::node::{Node, PROGRAM, released};
use crate::table::{Aim, Table};
use crate::{Effort, bare};

/// The rates, 99th percentiles and CPU times of the rounds.
#[derive(Default)]
pub(crate) struct Rounds {
    pub(crate) per_second: Vec<f64>,
    pub(crate) p99_ms: Vec<f64>,
    pub(crate) cpu_us: Vec<f64>,
}

/// Starts a server with ten instances of `web`, and a key.
pub(crate) async fn filled(program: &Path) -> Result<Node> {
    let node = Node::start_program(program).await?;
    node.register("web", 10).await?;

    let mut connection = Connection::open(node.http).await?;
    let reply = connection.put("/v1/kv/bench/key", &"v".repeat(256)).await?;
    ensure!(reply.status == 200, "{reply:?}");
    Ok(node)
}

pub(crate) async fn http(table: &mut Table, effort: Effort, health: bool, get: bool) -> Result<()> {
    program("wrk", "wrk")?;
    let node = filled(Path::new(PROGRAM)).await?;
    let released_node = match released() {
        Some(program) => Some(filled(&program).await?),
        None => None,
    };

    let mut asked = Vec::new();
    if health {
        asked.push((
            "health of 10 instances, default",
            "/v1/health/service/web",
            36_305.0,
        ));
        asked.push((
            "health of 10 instances, stale",
            "/v1/health/service/web?stale",
            45_015.0,
        ));
    }
    if get {
        asked.push(("KV get of 256 B", "/v1/kv/bench/key", 62_314.0));
    }
    // As many threads as the node has. Nothing else of this process runs meanwhile.
    let runtime = tokio::runtime::Runtime::new()?;
    for (name, path, aim) in asked {
        let response = bare::record(node.http, path).await?;
        let floor = runtime.spawn(async { bare::serve(response) }).await??;
        let mut ours = Rounds::default();
        let mut theirs = Rounds::default();
        let mut of_release = Rounds::default();
        for _ in 0..effort.rounds {
            wrk(&mut ours, node.pid(), node.http, path, effort).await?;
            wrk(&mut theirs, std::process::id(), floor, path, effort).await?;
            if let Some(node) = &released_node {
                wrk(&mut of_release, node.pid(), node.http, path, effort).await?;
            }
        }

        if released_node.is_some() {
            let name = format!("vs release: {name}");
            let rates = ours.per_second.clone();
            table.beside(&name, "1/s", rates, of_release.per_second, Aim::None);
            let cpu = ours.cpu_us.clone();
            let name = format!("{name}: CPU");
            table.beside(name, "us", cpu, of_release.cpu_us, Aim::None);
        }
        table.add(
            format!("{name}, 32 connections"),
            "1/s",
            ours.per_second,
            Aim::AtLeast(aim),
        );
        table.add(format!("{name}: p99"), "ms", ours.p99_ms, Aim::None);
        table.beside(
            format!("{name}: CPU"),
            "us",
            ours.cpu_us,
            theirs.cpu_us,
            Aim::None,
        );
    }
    runtime.shutdown_background();
    Ok(())
}

/// Adds a round against the server with this process id.
pub(crate) async fn wrk(
    rounds: &mut Rounds,
    pid: u32,
    server: SocketAddr,
    path: &str,
    effort: Effort,
) -> Result<()> {
    let time = format!("-d{}s", effort.time.as_secs());
    let url = format!("http://{server}{path}");
    let before = cpu(pid)?;
    let text = output("wrk", &["-t1", "-c32", &time, "--latency", &url]).await?;
    ensure!(!text.contains("Non-2xx"), "{text}");
    let after = |label: &str| {
        let line = text
            .lines()
            .find_map(|line| line.trim().strip_prefix(label));
        line.map(str::trim)
            .with_context(|| format!("wrk did not print {label}: {text}"))
    };
    let rate = after("Requests/sec:")?.parse()?;
    let p99 = after("99%")?;
    let (number, scale) = match p99 {
        p99 if p99.ends_with("us") => (p99.trim_end_matches("us"), 1e-3),
        p99 if p99.ends_with("ms") => (p99.trim_end_matches("ms"), 1.0),
        p99 => (p99.trim_end_matches('s'), 1e3),
    };
    let requests = text
        .lines()
        .find_map(|line| line.split_once(" requests in "))
        .context("wrk printed no count")?
        .0;
    rounds
        .cpu_us
        .push((cpu(pid)? - before).as_secs_f64() * 1e6 / requests.trim().parse::<f64>()?);
    rounds.per_second.push(rate);
    rounds.p99_ms.push(number.parse::<f64>()? * scale);
    Ok(())
}

pub(crate) async fn dns(table: &mut Table, effort: Effort) -> Result<()> {
    program("dnsperf", "dnsperf")?;
    let node = Node::start().await?;
    node.register("web", 10).await?;
    let mut plain = Vec::new();
    let mut extended = Vec::new();
    for _ in 0..effort.rounds {
        plain.push(dnsperf(&node, effort, &[]).await?);
        extended.push(dnsperf(&node, effort, &["-e"]).await?);
    }
    table.add(
        "SRV of 10 instances, UDP",
        "1/s",
        plain,
        Aim::AtLeast(55_775.0),
    );
    table.add(
        "SRV of 10 instances, UDP with EDNS",
        "1/s",
        extended,
        Aim::AtLeast(55_775.0),
    );
    Ok(())
}

/// Measures one round of SRV queries for `web`, and returns the responses per second.
pub(crate) async fn dnsperf(node: &Node, effort: Effort, flags: &[&str]) -> Result<f64> {
    let questions = node.dir().join("questions");
    std::fs::write(&questions, "web.service.consul SRV\n")?;
    let questions = questions.display().to_string();
    let port = node.dns.port().to_string();
    let time = effort.time.as_secs().to_string();
    let common = [
        "-s",
        "127.0.0.1",
        "-p",
        &port,
        "-d",
        &questions,
        "-l",
        &time,
        "-c",
        "8",
        "-q",
        "200",
    ];
    answers(&output("dnsperf", &[&common, flags].concat()).await?)
}

fn answers(text: &str) -> Result<f64> {
    let after = |label: &str| {
        let line = text
            .lines()
            .find_map(|line| line.trim().strip_prefix(label));
        line.map(str::trim)
            .with_context(|| format!("dnsperf did not print {label}: {text}"))
    };
    let codes = after("Response codes:")?;
    ensure!(
        codes.starts_with("NOERROR") && codes.contains("(100"),
        "some responses were errors: {text}"
    );
    after("Queries per second:")?
        .parse()
        .context("queries per second")
}
