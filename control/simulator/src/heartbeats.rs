//! An application that keeps a TTL check passing, through any server.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::identity::node_row;
use callboard_node::health::check::Heartbeat;
use callboard_proto::api::check::{CheckRequest, NewCheck};
use callboard_proto::api::query::Consistency;
use callboard_proto::duration::GoDuration;
use callboard_proto::{CheckStatus, Index, InstanceId, NodeName};
use callboard_registry::{Command, NodeUpdate, Registration};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::invariants::Invariants;
use crate::node::{Node, Process};
use crate::system::{elapsed, millis};

/// The TTL of the check.
const TTL: Duration = Duration::from_millis(1500);
/// How long the application waits for a response.
const PATIENCE: Duration = Duration::from_millis(300);

/// Sends heartbeats until stopped.
pub(crate) async fn send(
    nodes: Vec<Arc<Node>>,
    invariants: Arc<Mutex<Invariants>>,
    stop: CancellationToken,
) {
    let node = NodeName::parse("application").expect("it is a name");
    let request = CheckRequest {
        id: "alive".to_owned(),
        ttl: GoDuration(TTL.as_nanos() as i64),
        ..CheckRequest::default()
    };
    let check = request
        .validate(&node, InstanceId::none(), None, Some("alive"))
        .expect("it is valid");

    while !stop.is_cancelled() {
        sleep(millis(100..400)).await;
        let Some(at) = fastrand::choice(&nodes).and_then(|node| node.process()) else {
            continue;
        };

        let sent = elapsed();
        if at.cluster.registry().node(&node).is_none() {
            at.answer(PATIENCE, at.cluster.propose(registration(&check)))
                .await;
        } else if let Some(index) = confirmed_heartbeat(&at, &check).await {
            invariants.lock().heartbeat = Some((index, sent + TTL));
        }
    }
}

fn registration(new: &NewCheck) -> Command {
    let address = [192, 0, 2, 99].into();
    Command::Register(Box::new(Registration {
        node: node_row(&new.check.node, "", address, address),
        node_update: NodeUpdate::Put,
        instance: None,
        checks: vec![new.clone().into()],
        checks_replace: false,
    }))
}

/// Sends a heartbeat. If it has certainly reached the present leader, returns an index after all
/// expiries that were on their way to the log.
async fn confirmed_heartbeat(at: &Process, new: &NewCheck) -> Option<Index> {
    // A deposed leader may accept a heartbeat, so the term is confirmed before and after it.
    let term = at.cluster.status().term;
    at.answer(PATIENCE, at.cluster.query(Consistency::Consistent))
        .await?;

    let beat = Heartbeat {
        node: new.check.node.clone(),
        id: new.check.id.clone(),
        status: CheckStatus::Passing,
        output: String::new(),
        condition: None,
        figures: None,
        presence: None,
    };
    at.answer(PATIENCE, at.checks.heartbeat(beat)).await?;

    let empty_write = at.cluster.propose(Command::Txn(Vec::new()));
    at.answer(PATIENCE, empty_write).await?;
    (at.cluster.status().term == term).then(|| at.cluster.registry().index())
}
