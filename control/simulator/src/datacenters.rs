//! A run with two datacenters: global writes, promotions, restores and expulsions, while servers
//! and the link between them fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::Restore;
use callboard_cluster::acl::{Secret, seed};
use callboard_consensus::Options;
use callboard_proto::acl::rows::Sources;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_registry::{AclCommand, Command, GlobalKey, Piece, Registry, Restoring, Write};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::info;

use crate::faults::Faults;
use crate::invariants::{Invariants, checkpoint};
use crate::network::Network;
use crate::node::{Node, Process, Setup, until_all};
use crate::system::millis;

/// The number of faults and promotions in a run.
const EVENTS: usize = 16;
/// The entry that is written and deleted in turn. All others are written once.
const CHANGING: &str = "changing";

/// The servers of the two datacenters.
type Sides = [Vec<Arc<Node>>; 2];

/// Runs two linked datacenters through faults, changes of the primary and restores, and checks that
/// they converge without reviving a revoked token. Returns the number of replicated entries that
/// both have had.
pub(crate) async fn scenario(consensus: &Options, invariants: &Mutex<Invariants>) -> usize {
    let network = Arc::<Network>::default();
    let sides = [1, 2].map(|number| start_datacenter(number, &network, consensus));
    let all = sides.concat();
    invariants.lock().observe(&sides[1]);
    until_all(&all, "does not begin to replicate", async |at| {
        at.cluster.registry().primary().is_some() && at.cluster.registry().federation().is_on()
    })
    .await;

    let faults = sides
        .each_ref()
        .map(|nodes| Faults::new(nodes.clone(), network.clone()).after_recovery());
    let mut writers: JoinSet<()> = all.iter().map(|node| keep_writing(node.clone())).collect();
    let revoked = Arc::<Mutex<Vec<Text>>>::default();
    writers.extend(
        all.iter()
            .map(|node| keep_revoking(node.clone(), revoked.clone())),
    );

    let restores = fastrand::bool();
    let mut promotions = JoinSet::new();
    let shared = cause_events(&sides, &faults, restores, &mut promotions).await;

    info!("the faults end");
    faults.iter().for_each(Faults::heal);
    writers.shutdown().await;
    promotions.join_all().await;
    until_converged(&all, restores).await;

    // A revocation must outlast even a restore; other entries may be lost by one.
    let last = entries(&all);
    for accessor in revoked.lock().iter() {
        assert!(
            !last.contains(&GlobalKey::Token(accessor.clone())),
            "the revoked token {accessor} is valid again"
        );
    }
    let lost: Vec<GlobalKey> = shared.difference(&last).cloned().collect();
    assert!(
        restores || lost.is_empty(),
        "entries are lost that both datacenters had: {lost:?}"
    );
    shared.len()
}

/// Starts a datacenter of one server or of three.
fn start_datacenter(number: u8, network: &Arc<Network>, consensus: &Options) -> Vec<Arc<Node>> {
    let size = if fastrand::bool() { 1 } else { 3 };
    let setup = Arc::new(Setup {
        network: network.clone(),
        size,
        consensus: consensus.clone(),
        datacenter: Some(number),
        cleanup: false,
    });
    (1..=size)
        .map(|number| Node::start(number, &setup))
        .collect()
}

/// Causes faults, promotions, expulsions and, if `restores` is set, restores of earlier states.
/// Returns the entries that both datacenters have had at the same time, and that no write deletes.
async fn cause_events(
    sides: &Sides,
    faults: &[Faults; 2],
    restores: bool,
    promotions: &mut JoinSet<()>,
) -> BTreeSet<GlobalKey> {
    let all = sides.concat();
    let mut saved: [Vec<Arc<Registry>>; 2] = Default::default();
    let mut shared = BTreeSet::new();

    for _ in 0..EVENTS {
        let side = fastrand::usize(..2);
        let first_server = &sides[side][0];
        // The states that a later restore may go back to.
        saved[side].extend(first_server.process().map(|at| at.cluster.registry()));

        // The number of cases of an event is its weight.
        match fastrand::u8(..12) {
            0 => faults[0].separate(&sides[0], &sides[1]),
            1 => faults.iter().for_each(Faults::heal),
            2 | 3 => drop(promotions.spawn(promote(all[fastrand::usize(..all.len())].clone()))),
            4 | 5 if restores => promotions.extend(
                fastrand::choice(&saved[side])
                    .map(|state| restore(first_server.clone(), state.clone())),
            ),
            // This is expected to fail under faults.
            6 => _ = set_expelled(first_server, fastrand::bool()).await,
            _ => faults[fastrand::usize(..2)].cause().await,
        }
        let pause_ms = if fastrand::u8(..3) == 0 {
            0..20
        } else {
            100..3000
        };
        sleep(millis(pause_ms)).await;

        let [one, two] = sides.each_ref().map(|nodes| entries(nodes));
        let is_permanent =
            |key: &&GlobalKey| **key != entry(CHANGING) && !matches!(key, GlobalKey::Token(_));
        shared.extend(one.intersection(&two).filter(is_permanent).cloned());
    }
    shared
}

/// Waits until a new write reaches every server, and all have the same primary and entries.
/// Meanwhile it repairs replication as the manual tells an operator to.
async fn until_converged(all: &[Arc<Node>], restores: bool) {
    // Which datacenter is the primary is not known here, so every server tries the write.
    let has_last = async |at: &Process| {
        for node in all {
            repair(node, restores).await;
            if let Some(writer) = node.process() {
                write(&writer, set("last")).await;
            }
        }
        at.cluster
            .registry()
            .global_rows()
            .contains_key(&entry("last"))
    };
    until_all(all, "gets no further entries", has_last).await;

    let state = |at: &Process| {
        let registry = at.cluster.registry();
        let primary = registry
            .primary()
            .map(|row| (row.datacenter.clone(), row.epoch));
        (primary, registry.global_rows())
    };
    let agrees = async |at: &Process| {
        for node in all {
            repair(node, restores).await;
        }
        all.iter().all(|node| {
            node.process()
                .is_some_and(|other| state(&other) == state(at))
        })
    };
    until_all(
        all,
        "differs from another server in its primary or its entries",
        agrees,
    )
    .await;
}

fn entry(name: &str) -> GlobalKey {
    GlobalKey::Config(EntryKind::ServiceDefaults, name.into())
}

fn set(name: &str) -> Command {
    Command::ConfigSet {
        body: format!(r#"{{"Kind":"service-defaults","Name":"{name}"}}"#).into(),
        cas: None,
    }
}

/// The entries of the server that is furthest ahead.
fn entries(nodes: &[Arc<Node>]) -> BTreeSet<GlobalKey> {
    let registries = nodes
        .iter()
        .filter_map(|node| Some(node.process()?.cluster.registry()));
    registries
        .max_by_key(|registry| registry.index())
        .into_iter()
        .flat_map(|newest| newest.global_rows().into_keys())
        .collect()
}

/// Writes if the server takes its datacenter for the primary, as the HTTP API does.
async fn write(at: &Process, command: Command) -> bool {
    at.replication
        .as_ref()
        .is_some_and(|replication| !replication.is_secondary())
        && at
            .answer(Duration::from_secs(2), at.cluster.propose(command))
            .await
            .is_some()
}

/// Creates tokens, deletes each after a while, and notes those whose deletion was acknowledged.
async fn keep_revoking(node: Arc<Node>, revoked: Arc<Mutex<Vec<Text>>>) {
    loop {
        let accessor = Text::from(format!("t{}", fastrand::u64(..)));
        let mut token = Box::new(seed::token(
            &Secret::new(&accessor),
            "",
            Sources::default(),
            Duration::ZERO,
        ));
        token.accessor = accessor.clone();
        if let Some(at) = node.process() {
            write(
                &at,
                Command::Acl(AclCommand::TokenPut {
                    token,
                    write: Write::Create,
                }),
            )
            .await;
        }

        sleep(millis(500..6000)).await;
        let Some(at) = node.process() else { continue };
        let before = at.cluster.registry();
        let deletion = Command::Acl(AclCommand::TokensDelete {
            accessors: vec![accessor.clone()],
        });

        // A restore or a new primary may remove the token first, and the write then deletes
        // nothing. So a revocation counts only if neither happened meanwhile.
        let generation = |state: &Registry| (state.restore_generation(), state.primary().cloned());
        if before.acl_token(&accessor).is_some()
            && write(&at, deletion).await
            && generation(&before) == generation(&at.cluster.registry())
        {
            revoked.lock().push(accessor);
        }
    }
}

async fn restore(node: Arc<Node>, state: Arc<Registry>) {
    let Some(at) = node.process() else { return };
    let bytes = checkpoint(&state);
    let restored = async {
        let mut restore = Restore::begin(&at.cluster, bytes.len() as u64).await?;
        restore.add(Piece(bytes.into())).await?;
        let how = Restoring {
            is_own: fastrand::bool(),
            revives: false,
        };
        restore.finish(how).await
    };
    let result = at.answer(Duration::from_secs(10), restored).await;
    info!(node = %node.ip, ?result, "restore");
}

/// Expels or admits the other datacenter.
async fn set_expelled(node: &Node, is_expelled: bool) -> Option<()> {
    let at = node.process()?;
    let other = if at.cluster.local_member().datacenter == "dc1" {
        "dc2"
    } else {
        "dc1"
    };
    let change = at
        .dead
        .run_until_cancelled(at.replication.as_ref()?.set_expelled(other, is_expelled));
    let result = tokio::time::timeout(Duration::from_secs(5), change).await;
    info!(node = %node.ip, is_expelled, ?result, "expulsion");
    Some(())
}

/// Does what the manual tells an operator to do.
async fn repair(node: &Node, after_restores: bool) -> Option<()> {
    let at = node.process()?;
    let replication = at.replication.as_ref()?;
    if replication
        .members()
        .iter()
        .any(|(_, is_expelled)| *is_expelled)
    {
        set_expelled(node, false).await;
    }
    if after_restores && replication.status().failure.is_some() {
        let result = at
            .dead
            .run_until_cancelled(replication.discard_own_entries())
            .await;
        info!(node = %node.ip, ?result, "following a restored primary");
    }
    Some(())
}

async fn keep_writing(node: Arc<Node>) {
    loop {
        sleep(millis(100..1500)).await;
        let command = match fastrand::u8(..4) {
            0 => set(CHANGING),
            1 => Command::ConfigDelete {
                kind: EntryKind::ServiceDefaults,
                name: CHANGING.into(),
                cas: None,
            },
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
        let result = at
            .dead
            .run_until_cancelled(replication.promote(force))
            .await;
        info!(node = %node.ip, force, ?result, "promotion");
    }
}
