//! Throughput, latency and memory of the control node: `cargo bench -p callboard-control --bench
//! control`.
//!
//! Arguments after `--` select parts by name (see [`PARTS`]); `--rounds N` and `--seconds N`
//! set the number and the duration of the rounds (3 and 3). Load generator and server share the
//! machine. Compared measurements alternate, and the median round is printed, so that other
//! processes affect both alike. Missing programs (`etcd`, `wrk`, `dnsperf`) are installed as Debian
//! packages, and Consul by `cargo verify install`; all traffic is on loopback.
//!
//! With `CALLBOARD_RELEASED=PATH`, the parts `kv`, `kv3`, `health`, `get`, `register`, `outage` and
//! `traffic` also measure the program at that path.
#![allow(clippy::print_stdout, reason = "a benchmark prints its figures")]

mod agents;
mod bare;
mod churn;
mod client;
mod consul;
mod etcd;
mod full_history;
mod growth;
mod idle;
mod memory;
mod needs;
mod node;
mod outage;
mod puts;
mod reads;
mod registrations;
mod restart;
mod rules;
mod scale;
mod scale_watchers;
mod sidecar;
mod streams;
mod table;
mod tables;
mod traffic;
mod waking;
mod watchers;
mod xds;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use table::Table;

/// The number and the duration of the rounds.
#[derive(Clone, Copy)]
struct Effort {
    rounds: usize,
    time: Duration,
}

const PARTS: [&str; 26] = [
    "kv", "kv3", "history", "key", "idle", "scale", "health", "get", "watch", "streams", "sidecar",
    "register", "churn", "dns", "memory", "restart", "agents", "xds", "growth", "consul", "outage",
    "traffic", "full", "waking", "tables", "rules",
];

/// Returns the effort and the parts that the command line names.
fn read_arguments() -> Result<(Effort, Vec<String>)> {
    let mut effort = Effort {
        rounds: 3,
        time: Duration::from_secs(3),
    };
    let mut chosen = Vec::new();
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut number = || -> Result<u64> {
            let text = arguments
                .next()
                .with_context(|| format!("{argument} requires a number"))?;
            text.parse().with_context(|| format!("{argument} {text}"))
        };
        match argument.as_str() {
            // Cargo passes this to every benchmark.
            "--bench" => {}
            "--rounds" => effort.rounds = number()?.max(1) as usize,
            "--seconds" => effort.time = Duration::from_secs(number()?.max(1)),
            part if PARTS.contains(&part) => chosen.push(argument),
            other => bail!(
                "unknown argument {other:?}; accepted are {PARTS:?}, --rounds N and --seconds N"
            ),
        }
    }
    Ok((effort, chosen))
}

fn main() -> Result<()> {
    let (effort, chosen) = read_arguments()?;
    let wants = |part: &str| chosen.is_empty() || chosen.iter().any(|one| one == part);
    // One thread for the load, as with `wrk -t1`; the other core is for the server.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut table = Table::default();
    if wants("kv") {
        runtime.block_on(puts::measure(&mut table, effort, 1))?;
    }
    if wants("kv3") {
        runtime.block_on(puts::measure(&mut table, effort, 3))?;
    }
    if wants("history") {
        runtime.block_on(puts::measure_history(&mut table, effort))?;
    }
    if wants("key") {
        runtime.block_on(puts::measure_key(&mut table, effort))?;
    }
    if wants("full") {
        runtime.block_on(full_history::measure(&mut table, effort))?;
    }
    if wants("idle") {
        runtime.block_on(idle::measure(&mut table))?;
    }
    if wants("scale") {
        runtime.block_on(scale::measure(&mut table, effort))?;
    }
    if wants("health") || wants("get") {
        runtime.block_on(reads::http(
            &mut table,
            effort,
            wants("health"),
            wants("get"),
        ))?;
    }
    if wants("watch") {
        runtime.block_on(watchers::measure(&mut table, effort))?;
    }
    if wants("streams") {
        runtime.block_on(streams::measure(&mut table, effort))?;
    }
    if wants("sidecar") {
        runtime.block_on(sidecar::measure(&mut table, effort))?;
    }
    if wants("register") {
        runtime.block_on(registrations::measure(&mut table, effort))?;
    }
    if wants("churn") {
        runtime.block_on(churn::measure(&mut table, effort))?;
    }
    if wants("dns") {
        runtime.block_on(reads::dns(&mut table, effort))?;
    }
    if wants("memory") {
        runtime.block_on(memory::measure(&mut table, effort))?;
    }
    if wants("restart") {
        runtime.block_on(restart::measure(&mut table, effort))?;
    }
    if wants("agents") {
        runtime.block_on(agents::measure(&mut table))?;
    }
    if wants("xds") {
        runtime.block_on(xds::measure(&mut table))?;
    }
    if wants("growth") {
        runtime.block_on(growth::measure(&mut table, effort))?;
    }
    if wants("consul") {
        runtime.block_on(consul::measure(&mut table, effort))?;
    }
    if wants("waking") {
        runtime.block_on(waking::measure(&mut table, effort))?;
    }
    if wants("tables") {
        runtime.block_on(tables::measure(&mut table, effort))?;
    }
    if wants("rules") {
        runtime.block_on(rules::measure(&mut table, effort))?;
    }
    if wants("outage") {
        runtime.block_on(outage::measure(&mut table, effort))?;
    }
    if wants("traffic") {
        runtime.block_on(traffic::measure(&mut table, effort))?;
    }
    println!("{table}");
    Ok(())
}
