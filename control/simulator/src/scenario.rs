//! One run: a cluster forms, serves clients under faults, and must recover. Every panic is a
//! finding.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use callboard_consensus::Options;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;
use tracing_subscriber::fmt::time::uptime;

use crate::clients::Clients;
use crate::faults::Faults;
use crate::history::KEYS;
use crate::invariants::{Invariants, checkpoint};
use crate::node::{Node, Process, Setup, until_all};
use crate::system::{self, elapsed, millis};
use crate::{datacenters, heartbeats, operator, recovery, scheduler};

/// The number of faults in a run.
const FAULTS: usize = 10;
/// The real time after which a run counts as an endless loop.
const RUN_MAX: Duration = Duration::from_secs(600);

/// What a run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Scenario {
    /// Short faults under load, which then end
    Faults,
    /// The same with two linked datacenters
    Datacenters,
    /// Faults that last, and an operator who changes the servers
    Operator,
}

impl Scenario {
    fn of(seed: u64) -> Scenario {
        match seed % 16 {
            0 | 8 => Scenario::Datacenters,
            5 => Scenario::Operator,
            _ => Scenario::Faults,
        }
    }
}

/// Runs the simulation of one seed, and exits the process with 0, or with 1 if a check fails. `log`
/// is a `tracing` filter; without one, nothing is logged. Without `kind`, the seed chooses it.
pub(crate) fn run(seed: u64, kind: Option<Scenario>, log: Option<String>) -> Result<ExitCode> {
    let kind = kind.unwrap_or_else(|| Scenario::of(seed));

    // Any panic is a finding, also one that a task of the node would catch.
    std::panic::set_hook(Box::new(|panic| {
        let place = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        eprintln!(
            "{}\n  after {:?}, in {place}",
            panic.payload_as_str().unwrap_or("a panic"),
            elapsed()
        );
        std::process::exit(1);
    }));

    // The filter is built outside the simulated thread, because its hash maps would use up random
    // numbers, and the same seed would run differently with a log.
    let filter = log
        .map(tracing_subscriber::EnvFilter::try_new)
        .transpose()?;
    std::thread::Builder::new()
        .stack_size(16 << 20)
        .spawn(move || {
            system::simulate(seed);
            if let Some(filter) = filter {
                tracing_subscriber::fmt()
                    .with_env_filter(filter)
                    .with_ansi(false)
                    .with_timer(uptime())
                    .init();
            }

            let invariants = Arc::new(Mutex::new(Invariants::default()));
            let answers = scheduler::run(scenario(kind, &invariants), || invariants.lock().check());
            println!(
                "no finding in {} steps, {answers} responses and {:?}",
                invariants.lock().steps,
                elapsed()
            );
            std::process::exit(0);
        })?;

    // The simulated thread ends the process, so this returns only if it hangs.
    std::thread::sleep(RUN_MAX);
    anyhow::bail!("the run does not end")
}

/// Chooses a cluster by the seed, and takes it through faults and sometimes a recovery. Returns
/// the number of responses that clients got.
async fn scenario(kind: Scenario, invariants: &Arc<Mutex<Invariants>>) -> usize {
    // Small limits, so that a short run fills segments, reads from the disk, purges, and sends
    // checkpoints.
    let consensus = Options {
        checkpoint_every: fastrand::u64(1..20),
        segment_bytes: fastrand::u64(200..4000),
        tail_entries_max: fastrand::usize(..30),
        ..Options::default()
    };
    match kind {
        Scenario::Datacenters => return datacenters::scenario(&consensus, invariants).await,
        Scenario::Operator => return operator::scenario(consensus, invariants).await,
        Scenario::Faults => {}
    }

    let size = [1, 3, 3, 3, 3, 3, 3, 5][fastrand::usize(..8)];
    let setup = Arc::new(Setup {
        network: Arc::default(),
        size,
        consensus,
        datacenter: None,
        // A server that a fault keeps down must not lose its vote for that.
        cleanup: false,
    });
    let nodes: Vec<Arc<Node>> = (1..=size)
        .map(|number| Node::start(number, &setup))
        .collect();
    invariants.lock().observe(&nodes);
    let clients = Clients::default();
    until_all(&nodes, "does not accept its first write", async |at| {
        clients.write(at, KEYS[0]).await
    })
    .await;

    let faults = |nodes: &[Arc<Node>]| Faults::new(nodes.to_vec(), setup.network.clone());
    let answers = endure(&nodes, &clients, faults(&nodes), FAULTS, invariants).await;
    if size == 1 || (size == 3 && fastrand::u8(..4) > 0) {
        return answers;
    }

    // Some runs go on: the cluster loses its majority, and an operator recovers it.
    let clients = Clients {
        history: clients.history,
        ..Clients::default()
    };
    let load = start_load(&nodes, &clients, invariants);
    let members = recovery::lose_cluster(&nodes, &faults(&nodes)).await;
    clients.stop.cancel();
    load.join_all().await;
    let answers = clients.history.lock().check();

    // A recovery may lose writes, so the history of the survivors is checked by itself.
    let history = Arc::new(Mutex::new(clients.history.lock().after_recovery()));
    let survivors = recovery::recover(&members);
    let clients = Clients {
        history,
        ..Clients::default()
    };
    invariants.lock().observe(&survivors);
    answers
        + endure(
            &survivors,
            &clients,
            faults(&survivors).after_recovery(),
            FAULTS / 2,
            invariants,
        )
        .await
}

fn start_load(
    nodes: &[Arc<Node>],
    clients: &Clients,
    invariants: &Arc<Mutex<Invariants>>,
) -> JoinSet<()> {
    let mut load = JoinSet::new();
    for node in nodes {
        load.spawn(clients.clone().run(node.clone(), true));
        load.spawn(clients.clone().run(node.clone(), false));
    }
    load.spawn(
        clients
            .clone()
            .hold_sessions(nodes.to_vec(), invariants.clone()),
    );
    load.spawn(heartbeats::send(
        nodes.to_vec(),
        invariants.clone(),
        clients.stop.clone(),
    ));
    load
}

/// Causes `count` faults under load, and checks that the cluster then recovers and that the
/// clients' history is consistent. Returns the number of responses that clients got.
async fn endure(
    nodes: &[Arc<Node>],
    clients: &Clients,
    faults: Faults,
    count: usize,
    invariants: &Arc<Mutex<Invariants>>,
) -> usize {
    let load = start_load(nodes, clients, invariants);
    for _ in 0..count {
        faults.cause().await;
        // Some faults arrive during the recovery from the previous one.
        sleep(millis(if fastrand::u8(..3) == 0 {
            0..20
        } else {
            100..1600
        }))
        .await;
    }
    info!("the faults end");
    faults.heal();
    let restarts = tokio::spawn(faults.restart_removed());
    clients.stop.cancel();
    load.join_all().await;

    // Without faults, the cluster must serve again, get all its voters back, and agree on one
    // registry.
    for key in KEYS {
        until_all(nodes, "does not serve reads again", async |at| {
            clients.read(at, key).await
        })
        .await;
    }
    until_all(nodes, "does not accept writes again", async |at| {
        clients.write(at, KEYS[0]).await
    })
    .await;

    let is_whole = async |at: &Process| {
        let status = at.cluster.status();
        status.settled && status.voters.len() == nodes.len() && !at.cluster.is_repairing()
    };
    until_all(
        nodes,
        "does not return to a cluster in which all vote",
        is_whole,
    )
    .await;
    restarts.abort();

    let state = |at: &Process| checkpoint(&at.cluster.registry());
    let is_equal = async |at: &Process| {
        nodes[0]
            .process()
            .is_some_and(|first| state(&first) == state(at))
    };
    until_all(
        nodes,
        "keeps another registry than the first server",
        is_equal,
    )
    .await;
    clients.history.lock().check()
}
