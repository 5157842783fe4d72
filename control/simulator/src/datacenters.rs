//! A run with two datacenters: global writes and promotions, while servers and the link between them fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use callboard_consensus::Options;
use callboard_proto::config_entry::EntryKind;
use callboard_registry::{Command, GlobalKey};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;

use crate::faults::Faults;
use crate::invariants::Invariants;
use crate::network::Network;
use crate::node::{Node, Process, Setup, until_all};
use crate::system::millis;

/// The number of faults and promotions in a run.
const EVENTS: usize = 16;
/// The entry that is written and deleted in turn. All others are written once.
const CHANGING: &str = "changing";

/// Returns the number of entries that both datacenters have had.
pub(crate) async fn scenario(consensus: &Options, invariants: &Mutex<Invariants>) -> usize {
    let network = Arc::<Network>::default();
    let sides = [1, 2].map(|number| {
        let size = if fastrand::bool() { 1 } else { 3 };
        let setup =
            Arc::new(Setup { network: network.clone(), size, consensus: consensus.clone(), datacenter: Some(number) });
        (1..=size).map(|number| Node::start(number, &setup)).collect::<Vec<_>>()
    });
    let all = sides.concat();
    invariants.lock().observe(&sides[1]);
    until_all(&all, "does not begin to replicate", async |at| at.cluster.registry().primary().is_some()).await;

    let faults = sides.each_ref().map(|nodes| Faults::new(nodes.clone(), network.clone()).after_recovery());
    let mut writers: JoinSet<()> = all.iter().map(|node| keep_writing(node.clone())).collect();
    let (mut promotions, mut shared) = (JoinSet::new(), BTreeSet::new());
    for _ in 0..EVENTS {
        match fastrand::u8(..8) {
            0 => faults[0].separate(&sides[0], &sides[1]),
            1 => faults.iter().for_each(Faults::heal),
            2 | 3 => drop(promotions.spawn(promote(all[fastrand::usize(..all.len())].clone()))),
            _ => faults[fastrand::usize(..2)].cause().await,
        }
        sleep(millis(if fastrand::u8(..3) == 0 { 0..20 } else { 100..3000 })).await;
        let [one, two] = sides.each_ref().map(|nodes| entries(nodes));
        shared.extend(one.intersection(&two).filter(|key| **key != entry(CHANGING)).cloned());
    }
    info!("the faults end");
    faults.iter().for_each(Faults::heal);
    writers.shutdown().await;
    promotions.join_all().await;

    let has_last = async |at: &Process| {
        for writer in all.iter().filter_map(|node| node.process()) {
            write(&writer, set("last")).await;
        }
        at.cluster.registry().global_rows().contains_key(&entry("last"))
    };
    until_all(&all, "gets no further entries", has_last).await;
    let state = |at: &Process| {
        let registry = at.cluster.registry();
        (registry.primary().map(|row| (row.datacenter.clone(), row.epoch)), registry.global_rows())
    };
    let agrees =
        async |at: &Process| all.iter().all(|node| node.process().is_some_and(|other| state(&other) == state(at)));
    until_all(&all, "differs from another server in its primary or its entries", agrees).await;
    let lost: Vec<GlobalKey> = shared.difference(&entries(&all)).cloned().collect();
    assert!(lost.is_empty(), "entries are lost that both datacenters had: {lost:?}");
    shared.len()
}

fn entry(name: &str) -> GlobalKey {
    GlobalKey::Config(EntryKind::ServiceDefaults, name.into())
}

fn set(name: &str) -> Command {
    Command::ConfigSet { body: format!(r#"{{"Kind":"service-defaults","Name":"{name}"}}"#).into(), cas: None }
}

/// The entries of the server that is furthest ahead.
fn entries(nodes: &[Arc<Node>]) -> BTreeSet<GlobalKey> {
    let registries = nodes.iter().filter_map(|node| Some(node.process()?.cluster.registry()));
    registries
        .max_by_key(|registry| registry.index())
        .into_iter()
        .flat_map(|newest| newest.global_rows().into_keys())
        .collect()
}

/// Writes if the server takes its datacenter for the primary, as the HTTP API does.
async fn write(at: &Process, command: Command) {
    if at.replication.as_ref().is_some_and(|replication| !replication.is_secondary()) {
        at.answer(Duration::from_secs(2), at.cluster.propose(command)).await;
    }
}

async fn keep_writing(node: Arc<Node>) {
    loop {
        sleep(millis(100..1500)).await;
        let command = match fastrand::u8(..4) {
            0 => set(CHANGING),
            1 => Command::ConfigDelete { kind: EntryKind::ServiceDefaults, name: CHANGING.into(), cas: None },
            _ => set(&format!("s{}", fastrand::u64(..))),
        };
        if let Some(at) = node.process() {
            write(&at, command).await;
        }
    }
}

async fn promote(node: Arc<Node>) {
    if let Some(at) = node.process()
        && let Some(replication) = &at.replication
    {
        let force = fastrand::bool();
        let result = at.dead.run_until_cancelled(replication.promote(force)).await;
        info!(node = %node.ip, force, ?result, "promotion");
    }
}
