//! What members state about themselves beyond their identity: their cluster and their release.
//!
//! Statements travel beside the identity, whose format cannot grow: after the messages of an
//! exchange over TCP, and in datagrams of their own.

use std::collections::HashMap;
use std::sync::Arc;

use callboard_common::responses::quorum::ForeignServer;
use callboard_registry::{NEWEST_COMMANDS, OLDEST_COMMANDS};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::name_clash::NameClash;

/// The first byte of a list of statements: its format.
const FORMAT: u8 = 1;
/// The longest statement, in bytes.
const STATEMENT_MAX: usize = 1024;
/// At least the encoded length of the fields that a statement may lack.
const PADDING: usize = 32;

/// What a member states about itself. Later releases append fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The id of the cluster; empty until the member knows it.
    pub cluster: String,
    /// The release.
    pub release: String,
    /// The last log entry that the member has applied and stored.
    pub kept: u64,
    /// Whether the member is a client agent without a copy of the registry, which receives no log.
    pub observes: bool,
    /// The number of the newest commands that the member reads.
    pub reads: u32,
    /// Whether the member has stopped serving, because its registry differs from the leader's.
    pub diverged: bool,
    /// Whether the member was told to stop, so that its silence means that it has left.
    pub terminated: bool,
    /// How full its registry is: 100 at the quota, 80 near it, otherwise 0.
    pub quota_percent: u8,
    /// The beginning and the end of its certificate that expires first, in seconds since 1970.
    pub certificate: Option<(i64, i64)>,
    /// Whether it uses TLS between nodes; `None` until it has said so.
    pub rpc_tls: Option<bool>,
    /// Whether it is a client agent to which no server responds, although gossip finds some up.
    pub cut_off: bool,
    /// By how many seconds its clock is ahead of the leader's; 0 unless the difference matters.
    pub clock_ahead_s: i64,
    /// The commit from which it was built.
    pub commit: String,
    /// Whether the other members respond to its probes only over TCP.
    pub udp_closed: bool,
    /// Whether it keeps the log, and has had no leader for longer than an election takes.
    pub lacks_leader: bool,
    /// A server of another cluster that keeps meeting this server.
    pub foreign_server: Option<ForeignServer>,
    /// Always empty. The last release sends and reads a list of texts here.
    pub reserved: Vec<String>,
    /// How many of its services and checks the registry refuses.
    pub refused_entries: u32,
    /// A host that cannot join under its name: this one, or one that this member keeps refusing.
    pub name_clash: Option<NameClash>,
}

impl Statement {
    /// Whether the member runs a release with which this one does not work together.
    #[must_use]
    pub fn is_too_old(&self) -> bool {
        self.reads < OLDEST_COMMANDS
    }
}

/// A statement in transit. It stays encoded, so that members also forward fields that only later
/// releases can read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Row {
    /// The member's identity in the Raft log.
    raft_id: u64,
    /// A later statement of a member has a higher number.
    revision: u64,
    statement: Vec<u8>,
}

impl Row {
    fn new(raft_id: u64, revision: u64, statement: &Statement) -> Row {
        let statement =
            postcard::to_allocvec(statement).expect("statements are plain data and always encode");
        Row {
            raft_id,
            revision,
            statement,
        }
    }

    fn read(&self) -> Option<Statement> {
        // An older member states fewer fields, and its release must be read all the same. Zeros
        // are the default values.
        let padded = [&self.statement[..], &[0; PADDING]].concat();
        postcard::from_bytes(&padded).ok()
    }
}

/// The statements of all members, this one included; clones share them.
#[derive(Debug, Clone)]
pub(super) struct Statements {
    own: u64,
    rows: Arc<RwLock<HashMap<u64, Row>>>,
}

impl Statements {
    /// States the release of this node. `start` is higher than at any earlier start.
    pub(super) fn new(own: u64, start: u64) -> Statements {
        let release = env!("CARGO_PKG_VERSION").to_owned();
        let row = Row::new(
            own,
            start,
            &Statement {
                release,
                commit: callboard_common::commit::get().to_owned(),
                reads: NEWEST_COMMANDS,
                ..Statement::default()
            },
        );
        Statements {
            own,
            rows: Arc::new(RwLock::new(HashMap::from([(own, row)]))),
        }
    }

    /// Changes what this node states from now on. Callers can run at the same time: none undoes the
    /// change of another.
    pub(super) fn update(&self, change: impl FnOnce(Statement) -> Statement) {
        let mut rows = self.rows.write();
        let known = rows.get(&self.own);
        let before = known.and_then(Row::read).unwrap_or_default();
        let revision = known.map_or(0, |row| row.revision).saturating_add(1);
        rows.insert(self.own, Row::new(self.own, revision, &change(before)));
    }

    /// The statement of a member; `None` until it arrives.
    pub(super) fn of(&self, raft_id: u64) -> Option<Statement> {
        self.rows.read().get(&raft_id)?.read()
    }

    /// The id that a member states, if that is of another cluster than this node's. A node without
    /// an id has not joined a cluster yet, and is foreign to none.
    pub(super) fn other_cluster_of(&self, raft_id: u64) -> Option<String> {
        let theirs = self.of(raft_id)?.cluster;
        let ours = self.of(self.own)?.cluster;
        (!theirs.is_empty() && !ours.is_empty() && theirs != ours).then_some(theirs)
    }

    /// All statements for an exchange.
    pub(super) fn encode(&self) -> Vec<u8> {
        let rows = self.rows.read();
        encode(&rows.values().collect::<Vec<_>>())
    }

    /// The statement of this node for a datagram.
    pub(super) fn encode_own(&self) -> Vec<u8> {
        let rows = self.rows.read();
        encode(&rows.get(&self.own).into_iter().collect::<Vec<_>>())
    }

    /// Records received statements that are newer than the known ones. Anything else is ignored.
    pub(super) fn receive(&self, bytes: &[u8]) {
        let Some((&FORMAT, bytes)) = bytes.split_first() else {
            return;
        };
        let Ok(received) = postcard::from_bytes::<Vec<Row>>(bytes) else {
            return;
        };
        let mut rows = self.rows.write();
        for row in received {
            let is_newer = rows
                .get(&row.raft_id)
                .is_none_or(|known| known.revision < row.revision);
            if row.raft_id == self.own {
                // The statement comes from an earlier process of this node, whose clock was ahead.
                if let Some(own) = rows
                    .get_mut(&self.own)
                    .filter(|own| own.statement != row.statement && is_newer)
                {
                    own.revision = row.revision.saturating_add(1);
                }
            } else if is_newer && row.statement.len() <= STATEMENT_MAX {
                rows.insert(row.raft_id, row);
            }
        }
    }

    /// Drops the statements of nodes that are not members.
    pub(super) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.rows
            .write()
            .retain(|id, _| *id == self.own || is_member(*id));
    }
}

fn encode(rows: &[&Row]) -> Vec<u8> {
    postcard::to_extend(rows, vec![FORMAT]).expect("statements are plain data and always encode")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_learn_the_newest_statement_of_each_other() {
        let one = Statements::new(1, 10);
        let two = Statements::new(2, 10);
        let three = Statements::new(3, 10);
        two.receive(&one.encode_own());
        assert_eq!(
            two.of(1).map(|statement| statement.release),
            Some(env!("CARGO_PKG_VERSION").to_owned())
        );
        let old = two.encode();
        one.update(|before| Statement {
            cluster: "c".to_owned(),
            ..before
        });
        two.receive(&one.encode());
        three.receive(&two.encode());
        three.receive(&old);
        assert_eq!(
            three.of(1).map(|statement| statement.cluster),
            Some("c".to_owned()),
            "an older one changes nothing"
        );
        one.receive(&three.encode());
        assert_eq!(
            one.of(1).map(|statement| statement.cluster),
            Some("c".to_owned())
        );
        three.retain(|id| id == 2);
        assert_eq!(
            (three.of(1), three.of(2).is_some(), three.of(3).is_some()),
            (None, true, true)
        );
    }

    #[test]
    fn simultaneous_updates_keep_each_other() {
        let statements = Statements::new(1, 1);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..1000 {
                    statements.update(|before| Statement {
                        kept: before.kept + 1,
                        ..before
                    });
                }
            });
            for _ in 0..1000 {
                statements.update(|before| Statement {
                    cluster: format!("{}c", before.cluster),
                    ..before
                });
            }
        });
        let statement = statements.of(1).unwrap();
        assert_eq!((statement.kept, statement.cluster.len()), (1000, 1000));
    }

    #[test]
    fn statements_of_later_releases_are_passed_on_and_read_as_far_as_they_are_known() {
        let statements = Statements::new(1, 1);
        let later = postcard::to_allocvec(&(
            "c",
            "9.1.0",
            5u64,
            true,
            7u32,
            false,
            false,
            0u8,
            None::<u8>,
            None::<bool>,
            false,
            0i64,
            "0123abcd",
            (false, false, None::<u8>, Vec::<u8>::new()),
            (0u32, None::<u8>),
            8u32,
        ))
        .unwrap();
        let row = Row {
            raft_id: 2,
            revision: 1,
            statement: later,
        };
        statements.receive(&encode(&[&row]));
        let expected = Statement {
            cluster: "c".into(),
            release: "9.1.0".into(),
            kept: 5,
            observes: true,
            reads: 7,
            commit: "0123abcd".into(),
            ..Statement::default()
        };
        assert_eq!(statements.of(2), Some(expected.clone()));
        let earlier = postcard::to_allocvec(&("c", "9.1.0", 5u64)).unwrap();
        statements.receive(&encode(&[&Row {
            raft_id: 4,
            revision: 1,
            statement: earlier,
        }]));
        assert_eq!(
            statements.of(4),
            Some(Statement {
                observes: false,
                reads: 0,
                commit: String::new(),
                ..expected
            })
        );
        let other = Statements::new(3, 1);
        other.receive(&statements.encode());
        assert_eq!(other.rows.read().get(&2), Some(&row));
        for malformed in [&b""[..], b"\x02", b"\x01\xff", b"hello"] {
            other.receive(malformed);
        }
        assert_eq!(other.rows.read().len(), 4);
    }
}
