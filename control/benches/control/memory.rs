//! Resident memory of a node with a data directory: idle, with a thousand instances, and with ten
//! thousand beside etcd.

use std::time::Duration;

use anyhow::Result;
use callboard_tests::usage::{Resident, resident};
use futures_util::future::try_join_all;

use crate::Effort;
use crate::etcd::{Channel, Etcd};
use crate::node::Node;
use crate::registrations::{CONNECTIONS, INSTANCES, names, register_all};
use crate::table::{Aim, Table, median};

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let node = Node::start().await?;
    // The start-up work and its timers are complete after this time.
    tokio::time::sleep(Duration::from_secs(2)).await;
    add(table, "idle", &resident(node.pid())?, 15.0);
    for service in 0..100 {
        node.register(&format!("service-{service}"), 10).await?;
    }
    add(table, "1,000 instances", &resident(node.pid())?, 30.0);
    drop(node);

    beside_etcd(table, effort).await
}

/// Each instance expires without a heartbeat: here by a TTL check, in etcd by a lease.
async fn beside_etcd(table: &mut Table, effort: Effort) -> Result<()> {
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..effort.rounds {
        let node = Node::start().await?;
        register_all(&node, "").await?;
        ours.push(a_second_later(node.pid()).await?);

        let etcd = Etcd::cluster(1).await?.remove(0);
        try_join_all((0..CONNECTIONS).map(|first| register_in(&etcd, first))).await?;
        theirs.push(a_second_later(etcd.pid()).await?);
    }

    let megabytes = |part: fn(&Resident) -> u64| -> [Vec<f64>; 2] {
        [&ours, &theirs].map(|rounds| rounds.iter().map(|it| part(it) as f64 / 1e6).collect())
    };
    let [ours, theirs] = megabytes(|resident| resident.all);
    let aim = Aim::AtMost(median(&theirs));
    table.beside(
        "vs etcd: resident memory, 10,000 instances",
        "MB",
        ours,
        theirs,
        aim,
    );
    let [ours, theirs] = megabytes(|resident| resident.own);
    table.beside(
        "vs etcd: private part, 10,000 instances",
        "MB",
        ours,
        theirs,
        Aim::None,
    );
    Ok(())
}

async fn a_second_later(pid: u32) -> Result<Resident> {
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(resident(pid)?)
}

/// Registers the share of one connection, with the values that etcd's resolver for gRPC reads.
async fn register_in(etcd: &Etcd, first: usize) -> Result<()> {
    let mut channel = Channel::open(etcd.address()).await?;
    for number in (first..INSTANCES).step_by(CONNECTIONS) {
        let (service, id) = names(number);
        let key = format!("{service}/{id}");
        let value = format!(r#"{{"Op":0,"Addr":"127.0.0.1:{number}","Metadata":{{"id":"{id}"}}}}"#);
        // The lease 0 stands for none.
        let lease = number as u64 + 1;
        channel
            .put_leased(key.as_bytes(), value.as_bytes(), lease)
            .await?;
    }
    Ok(())
}

fn add(table: &mut Table, when: &str, resident: &Resident, most: f64) {
    let mut row =
        |what: String, bytes: u64, aim| table.add(what, "MB", vec![bytes as f64 / 1e6], aim);
    row(
        format!("resident memory, {when}"),
        resident.all,
        Aim::AtMost(most),
    );
    row(format!("private part, {when}"), resident.own, Aim::None);
    row(
        format!("code and other files, {when}"),
        resident.files,
        Aim::None,
    );
}
