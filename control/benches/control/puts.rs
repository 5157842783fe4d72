//! Durable writes: KV puts of 256 bytes by 1 to 256 writers, compared with etcd on the same disk in
//! the same run.
//!
//! Each server is measured with its own protocol: HTTP/1.1 with one connection per writer, and gRPC
//! with eight connections, because etcd's JSON gateway is an internal proxy and would be slower.
//! CPU time per write is printed separately for server and client, because the protocols differ in
//! their cost for the client.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use callboard_tests::usage::cpu;
use tokio::task::LocalSet;

use crate::Effort;
use crate::client::Connection;
use crate::etcd::{Channel, Etcd};
use crate::needs::disk_floor;
use crate::node::{Node, released};
use crate::table::{Aim, Table};

const WRITERS: [usize; 4] = [1, 16, 64, 256];
/// The number of keys per writer.
const KEYS: usize = 1000;
/// The number of connections in etcd's own benchmark.
const CHANNELS: usize = 8;

/// The results of one round.
pub(crate) struct Round {
    pub(crate) per_second: f64,
    p50_ms: f64,
    pub(crate) p99_ms: f64,
    server_us: f64,
    client_us: f64,
}

/// Measures clusters of `size` servers. Writes go to the leader; the CPU time is that of all
/// servers.
pub(crate) async fn measure(table: &mut Table, effort: Effort, size: usize) -> Result<()> {
    let nodes = Node::cluster(size).await?;
    let members = Etcd::cluster(size).await?;
    let etcd = Server::Etcd(members[0].address());
    let etcd_pids: Vec<u32> = members.iter().map(Etcd::pid).collect();
    let released_nodes = match released() {
        Some(program) => Some(Node::cluster_of(&program, size).await?),
        None => None,
    };

    let mut floors = Vec::new();
    let mut ours: [Vec<Round>; 4] = Default::default();
    let mut of_etcd: [Vec<Round>; 4] = Default::default();
    let mut of_release: [Vec<Round>; 4] = Default::default();
    for _ in 0..effort.rounds {
        floors.push(disk_floor(nodes[0].dir(), Duration::from_secs(1))?);
        for (place, &writers) in WRITERS.iter().enumerate() {
            ours[place].push(round_at(&nodes, writers, effort.time).await?);
            of_etcd[place].push(round(etcd, &etcd_pids, writers, effort.time).await?);
            if let Some(nodes) = &released_nodes {
                of_release[place].push(round_at(nodes, writers, effort.time).await?);
            }
        }
    }

    table.add(
        "disk: 4 KiB append + fdatasync, serial",
        "1/s",
        floors,
        Aim::None,
    );
    let title = if size == 1 {
        "KV put".to_owned()
    } else {
        format!("KV put, {size} nodes")
    };
    for (place, &writers) in WRITERS.iter().enumerate() {
        let name = format!("{title}, {writers} writers");
        let aim = Aim::Times(if writers == 1 { 1.0 } else { 2.0 });
        add_rows(table, &name, &ours[place], &of_etcd[place], aim);
        if released_nodes.is_some() {
            let name = format!("vs release: {name}");
            add_rows(table, &name, &ours[place], &of_release[place], Aim::None);
        }
    }
    Ok(())
}

/// Adds the figures of one number of writers. The aim is that of the rate.
fn add_rows(table: &mut Table, name: &str, ours: &[Round], theirs: &[Round], aim: Aim) {
    let mut add = |suffix: &str, unit, figure: fn(&Round) -> f64, aim| {
        let [ours, theirs] = [ours, theirs].map(|rounds| rounds.iter().map(figure).collect());
        table.beside(format!("{name}{suffix}"), unit, ours, theirs, aim);
    };
    add("", "1/s", |round| round.per_second, aim);
    add(": p50", "ms", |round| round.p50_ms, Aim::None);
    add(": p99", "ms", |round| round.p99_ms, Aim::None);
    add(": server CPU", "us/put", |round| round.server_us, Aim::None);
    add(": client CPU", "us/put", |round| round.client_us, Aim::None);
}

/// Measures what the history costs a write: one server with it, and one without. The keys of 64
/// writers fill it.
pub(crate) async fn measure_history(table: &mut Table, effort: Effort) -> Result<()> {
    let clusters = [
        ("with history", vec![Node::start().await?]),
        ("without history", vec![Node::without_history().await?]),
    ];
    measure_both(table, effort, &clusters).await
}

/// Measures what TLS by the gossip key costs a write to three servers.
pub(crate) async fn measure_key(table: &mut Table, effort: Effort) -> Result<()> {
    let clusters = [
        ("with a gossip key", Node::cluster_with_key(3).await?),
        ("without a gossip key", Node::cluster(3).await?),
    ];
    measure_both(table, effort, &clusters).await
}

async fn measure_both(
    table: &mut Table,
    effort: Effort,
    clusters: &[(&str, Vec<Node>); 2],
) -> Result<()> {
    for writers in [1, 64] {
        let mut results: [Vec<Round>; 2] = Default::default();
        for _ in 0..effort.rounds {
            for ((_, nodes), rounds) in clusters.iter().zip(&mut results) {
                rounds.push(round_at(nodes, writers, effort.time).await?);
            }
        }
        for ((with, _), rounds) in clusters.iter().zip(&results) {
            let name = format!("KV put {with}, {writers} writers");
            table.add(
                &name,
                "1/s",
                rounds.iter().map(|round| round.per_second).collect(),
                Aim::None,
            );
            let cpu = rounds.iter().map(|round| round.server_us).collect();
            table.add(format!("{name}: server CPU"), "us/put", cpu, Aim::None);
        }
    }
    Ok(())
}

/// Measures one round at the first of these nodes, which leads them.
pub(crate) async fn round_at(nodes: &[Node], writers: usize, time: Duration) -> Result<Round> {
    let pids: Vec<u32> = nodes.iter().map(Node::pid).collect();
    round(Server::Ours(nodes[0].http), &pids, writers, time).await
}

#[derive(Clone, Copy)]
enum Server {
    Ours(SocketAddr),
    Etcd(SocketAddr),
}

async fn round(server: Server, pids: &[u32], writers: usize, time: Duration) -> Result<Round> {
    let server_cpu = || {
        pids.iter()
            .map(|pid| cpu(*pid))
            .sum::<Result<Duration, _>>()
    };
    let stop = Rc::new(Cell::new(false));
    let tasks = LocalSet::new();
    let mut channels = Vec::new();
    if let Server::Etcd(address) = server {
        for _ in 0..CHANNELS.min(writers) {
            channels.push(Channel::open(address).await?);
        }
    }
    let mut running = Vec::new();
    for writer in 0..writers {
        let stop = stop.clone();
        let mut target = match server {
            Server::Ours(address) => Target::Ours(Connection::open(address).await?),
            Server::Etcd(_) => Target::Etcd(channels[writer % channels.len()].clone()),
        };
        running.push(tasks.spawn_local(async move {
            let mut value = "v".repeat(256);
            let mut times = Vec::new();
            while !stop.get() {
                // A put of the present value would cost our server less.
                value.replace_range(..20, &format!("{:020}", fastrand::u64(..)));
                let begun = Instant::now();
                target
                    .put(&format!("bench/{writer}/{}", times.len() % KEYS), &value)
                    .await?;
                times.push(begun.elapsed());
            }
            anyhow::Ok(times)
        }));
    }
    let begun = Instant::now();
    let server_before = server_cpu()?;
    let client_before = cpu(std::process::id())?;
    let mut times = tasks
        .run_until(async {
            tokio::time::sleep(time).await;
            stop.set(true);
            let mut all = Vec::new();
            for writer in running {
                all.extend(writer.await??);
            }
            anyhow::Ok(all)
        })
        .await?;
    let taken = begun.elapsed();
    ensure!(!times.is_empty(), "no write succeeded");
    times.sort_unstable();
    let puts = times.len() as f64;
    let percentile =
        |share: f64| times[((puts * share) as usize).min(times.len() - 1)].as_secs_f64() * 1e3;
    Ok(Round {
        per_second: puts / taken.as_secs_f64(),
        p50_ms: percentile(0.5),
        p99_ms: percentile(0.99),
        server_us: (server_cpu()?.saturating_sub(server_before)).as_secs_f64() * 1e6 / puts,
        client_us: (cpu(std::process::id())?.saturating_sub(client_before)).as_secs_f64() * 1e6
            / puts,
    })
}

/// The connection of a writer.
enum Target {
    Ours(Connection),
    Etcd(Channel),
}

impl Target {
    async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        match self {
            Target::Ours(connection) => {
                let reply = connection.put(&format!("/v1/kv/{key}"), value).await?;
                ensure!(
                    reply.status == 200 && reply.body.starts_with(b"true"),
                    "{reply:?}"
                );
                Ok(())
            }
            Target::Etcd(channel) => channel.put(key.as_bytes(), value.as_bytes()).await,
        }
    }
}

/// Writes this number of keys with 64 concurrent writers, for measurements with a full store.
pub(crate) async fn fill(node: &Node, keys: usize) -> Result<()> {
    const FILLERS: usize = 64;
    let tasks = LocalSet::new();
    let mut running = Vec::new();
    for filler in 0..FILLERS {
        let mut connection = Connection::open(node.http).await?;
        running.push(tasks.spawn_local(async move {
            let value = "v".repeat(256);
            for key in (filler..keys).step_by(FILLERS) {
                let reply = connection
                    .put(&format!("/v1/kv/fill/{key}"), &value)
                    .await?;
                ensure!(reply.status == 200, "{reply:?}");
            }
            Ok(())
        }));
    }
    tasks
        .run_until(async {
            for filler in running {
                filler.await??;
            }
            Ok(())
        })
        .await
}
