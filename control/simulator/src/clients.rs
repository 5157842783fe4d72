//! The load: a reader and a writer at every server, and the holder of a session, which uses any
//! server.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::identity::node_row;
use callboard_proto::api::query::Consistency;
use callboard_proto::session::{SessionBehavior, SessionRow};
use callboard_proto::text::Text;
use callboard_proto::{Index, NodeName};
use callboard_registry::{Command, KvCondition, NodeUpdate, Outcome, Registration};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::history::{History, KEYS, Operation, value};
use crate::invariants::Invariants;
use crate::node::{Node, Process};
use crate::system::{elapsed, millis};

/// How long a client waits for a response.
const PATIENCE: Duration = Duration::from_secs(4);
/// The TTL of sessions.
const TTL: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct Clients {
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) stop: CancellationToken,
}

impl Clients {
    /// Sends one request after the other until stopped.
    pub(crate) async fn run(self, node: Arc<Node>, writes: bool) {
        while !self.stop.is_cancelled() {
            if let Some(process) = node.process() {
                let key = KEYS[fastrand::usize(..KEYS.len())];
                // Requests are expected to fail under faults.
                _ = if writes {
                    self.write(&process, key).await
                } else {
                    self.read(&process, key).await
                };
            }
            // Some requests follow each other closely.
            sleep(millis(if fastrand::u8(..4) == 0 {
                0..5
            } else {
                50..700
            }))
            .await;
        }
    }

    /// Returns whether there was a response.
    pub(crate) async fn read(&self, at: &Process, key: &'static str) -> bool {
        let sent = self.history.lock().tick();
        let consistency = if fastrand::u8(..4) == 0 {
            Consistency::Consistent
        } else {
            Consistency::Leader
        };
        let Some(view) = at.answer(PATIENCE, at.cluster.query(consistency)).await else {
            return false;
        };
        self.history
            .lock()
            .record(key, sent, Operation::Read(value(&view.registry, key)), true);
        true
    }

    /// Writes a value that no other write has, half of the time by check-and-set, and records that
    /// in the history. Returns whether there was a response.
    pub(crate) async fn write(&self, at: &Process, key: &'static str) -> bool {
        // The tick is both the time of the request and the value, which the key's flags carry.
        let new = self.history.lock().tick();

        // A check-and-set uses only a value written since the last recovery, because an earlier
        // index may belong to another value in the history that the recovery kept.
        let recovered = self.history.lock().recovered;
        let old = at
            .cluster
            .registry()
            .kv_get(key)
            .filter(|old| old.flags > recovered && fastrand::bool())
            .cloned();
        let condition = old
            .as_ref()
            .map_or(KvCondition::Always, |old| KvCondition::Cas(old.modified));

        let value = vec![b'v'; fastrand::usize(..100)].into();
        let command = Command::KvSet {
            key: key.into(),
            value,
            flags: new,
            condition,
        };
        let outcome = at.answer(PATIENCE, at.cluster.propose(command)).await;

        // Without a response the write may still take effect, so it is recorded in any case.
        let done = outcome.map(|outcome| outcome != Outcome::ConditionMet(false));
        let operation = old.map_or(Operation::Write(new), |old| Operation::Swap {
            old: old.flags,
            new,
            done,
        });
        self.history
            .lock()
            .record(key, new, operation, done.is_some());
        done.is_some()
    }

    /// Renews a session until stopped, and creates another when it has ended.
    pub(crate) async fn hold_sessions(
        self,
        nodes: Vec<Arc<Node>>,
        invariants: Arc<Mutex<Invariants>>,
    ) {
        let mut held: Option<Text> = None;
        while !self.stop.is_cancelled() {
            sleep(millis(100..400)).await;
            let Some(at) = fastrand::choice(&nodes).and_then(|node| node.process()) else {
                continue;
            };
            let sent = elapsed();
            let Some(id) = &held else {
                held = create_session(&at, sent.as_millis().to_string().into()).await;
                continue;
            };
            match at.answer(TTL / 2, at.sessions.renew(id)).await {
                Some(Some(session)) => {
                    invariants
                        .lock()
                        .leases
                        .insert(id.clone(), (session.created, sent + TTL));
                }
                Some(None) => held = None,
                None => {}
            }
        }
    }
}

/// Creates a session on a node without checks, so that only its TTL ends it.
async fn create_session(at: &Process, id: Text) -> Option<Text> {
    let name = NodeName::parse("holder").expect("it is a name");
    let address = [192, 0, 2, 100].into();
    let node = node_row(&name, "", address, address);
    let node_update = NodeUpdate::Put;
    let registration = Registration {
        node,
        node_update,
        instance: None,
        checks: Vec::new(),
        checks_replace: false,
    };
    at.answer(
        TTL,
        at.cluster
            .propose(Command::Register(Box::new(registration))),
    )
    .await?;

    let session = SessionRow {
        id: id.clone(),
        name: Text::default(),
        node: name,
        lock_delay: Duration::ZERO,
        behavior: SessionBehavior::Release,
        ttl: format!("{TTL:?}").into(),
        node_checks: Vec::new(),
        service_checks: Vec::new(),
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    at.answer(
        TTL,
        at.cluster
            .propose(Command::SessionCreate(Box::new(session))),
    )
    .await
    .map(|_| id)
}
