//! The size of the registry, and which commands add to it. The leader's quota uses both; applying a
//! command does not.

use std::sync::Arc;

use callboard_proto::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use callboard_proto::config_entry::EntryKind;
use callboard_proto::kv::KvEntry;
use callboard_proto::text::Text;
use callboard_proto::{Check, CheckId, Index, Instance, InstanceId, NodeName};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::Serialize;

use callboard_proto::site::SiteChange;

use crate::command::{
    AclCommand, AcmeCommand, Command, KvCondition, KvVerb, MeshWrite, NewTokens, QueryCommand,
    Registration, ReleaseCommand, RowVerb, TxnOp, Write,
};
use crate::row::CheckRow;
use crate::state::Registry;
use crate::table::ConfigRow;

/// What a row counts in addition to its contents, in bytes: roughly its place in the tables.
const ROW_OVERHEAD: u64 = 256;

/// Measures all rows but keys, at the cost of what changed since the last time.
#[derive(Debug, Default)]
pub struct SizeMeter {
    /// The tables as they were last measured.
    seen: Registry,
    /// The same for the tables with indexes, of which only the rows are needed.
    checks: OrdMap<(NodeName, InstanceId, CheckId), Arc<CheckRow>>,
    config: OrdMap<(EntryKind, Text), ConfigRow>,
    bytes: u64,
}

impl SizeMeter {
    /// The size in bytes, without [`Registry::kv_bytes`].
    pub fn measure(&mut self, now: &Registry) -> u64 {
        let SizeMeter {
            seen,
            checks,
            config,
            bytes,
        } = self;
        track(bytes, &mut seen.nodes, &now.nodes, encoded);
        track(bytes, &mut seen.instances, &now.instances, encoded);
        track(bytes, checks, &now.checks, encoded);
        track(bytes, &mut seen.decisions, &now.decisions, encoded);
        track(bytes, &mut seen.releases.rows, &now.releases.rows, encoded);
        track(bytes, &mut seen.sessions, &now.sessions, encoded);
        track(bytes, config, &now.config.rows, |row| encoded(&row.body));
        track(bytes, &mut seen.queries.rows, &now.queries.rows, |row| {
            encoded(&row.body)
        });
        track(bytes, &mut seen.acl.tokens, &now.acl.tokens, encoded);
        track(bytes, &mut seen.acl.policies, &now.acl.policies, encoded);
        track(bytes, &mut seen.acl.roles, &now.acl.roles, encoded);
        track(bytes, &mut seen.acl.methods, &now.acl.methods, encoded);
        track(bytes, &mut seen.acl.rules, &now.acl.rules, encoded);
        track(bytes, &mut seen.acme, &now.acme, |rows| {
            let sizes = rows.state.values().map(|of_ca| {
                encoded(&of_ca.account) + of_ca.hosts.values().map(encoded).sum::<u64>()
            });
            sizes.sum()
        });
        track(bytes, &mut seen.sites, &now.sites, |row| {
            // Encoding all revisions would make each report of a host slow.
            let texts = row.site.revisions.iter().map(|it| it.text.len() as u64);
            ROW_OVERHEAD + texts.sum::<u64>()
        });
        *bytes
    }
}

fn track<K: Ord + Clone, V: PartialEq + Clone>(
    bytes: &mut u64,
    seen: &mut OrdMap<K, V>,
    now: &OrdMap<K, V>,
    size: fn(&V) -> u64,
) {
    if seen.ptr_eq(now) {
        return;
    }
    for change in seen.diff(now) {
        let (added, removed) = match change {
            DiffItem::Add(_, row) => (size(row), 0),
            DiffItem::Update { old, new } => (size(new.1), size(old.1)),
            DiffItem::Remove(_, row) => (0, size(row)),
        };
        *bytes = (*bytes + added).saturating_sub(removed);
    }
    seen.clone_from(now);
}

fn encoded<T: Serialize>(row: &T) -> u64 {
    let size: postcard::Result<usize> =
        postcard::serialize_with_flavor(row, postcard::ser_flavors::Size::default());
    ROW_OVERHEAD + size.expect("rows are plain data and always encode") as u64
}

pub(crate) fn key_size(entry: &KvEntry) -> u64 {
    ROW_OVERHEAD + (entry.key.len() + entry.value.len()) as u64
}

impl Registry {
    /// The size of all keys, in bytes.
    #[must_use]
    pub fn kv_bytes(&self) -> u64 {
        self.kv_bytes
    }

    /// Whether a command makes the registry larger, so that the leader refuses it once the size
    /// quota is reached. That is so if it adds a row, or enlarges a key, an instance or a config
    /// entry. Health, maintenance, the release of a lock, and the cluster's own bookkeeping do not
    /// count.
    #[must_use]
    pub fn grows_by(&self, command: &Command) -> bool {
        match command.plain() {
            Command::KvSet {
                key,
                value,
                condition,
                ..
            } => self.grows_by_key(key, value, condition),
            Command::Register(registration)
            | Command::KeepAddresses(MeshWrite::Register(registration)) => {
                self.grows_by_registration(registration)
            }
            Command::Txn(ops) | Command::KeepAddresses(MeshWrite::Txn(ops)) => {
                ops.iter().any(|op| match op {
                    TxnOp::Kv(
                        key,
                        KvVerb::Set {
                            value, condition, ..
                        },
                    ) => self.grows_by_key(key, value, condition),
                    TxnOp::Node(node, RowVerb::Set(..)) => self.node(node).is_none(),
                    TxnOp::Instance(node, _, RowVerb::Set(instance, _)) => {
                        self.grows_by_instance(node, instance)
                    }
                    TxnOp::Check(node, _, RowVerb::Set(new, _)) => {
                        self.grows_by_check(node, &new.check)
                    }
                    _ => false,
                })
            }
            // Only the first release of a service counts. Each later step is a `Put` too, including
            // an abort, and an operator must be able to abort a release at the quota.
            Command::Release(ReleaseCommand::Put(release)) => {
                self.release(release.service.as_str()).is_none()
            }
            // Hosts must get their tokens at the quota too.
            Command::Site(command) => matches!(command.change, SiteChange::Revise(..)),
            // Certificates must be renewed at the quota too.
            Command::Acme(AcmeCommand::Set { edge, .. }) => self.acme(edge).is_none(),
            Command::Acme(AcmeCommand::Put { edge, write }) => self
                .acme(edge)
                .is_none_or(|rows| rows.present(write).modify_index() == Index::ZERO),
            // Only a new or longer entry counts: deleting one of several intentions also writes the
            // entry, and must work at the quota.
            Command::ConfigSet { body, .. } => {
                ConfigRow::read(body.clone(), Index::ZERO, Index::ZERO).is_ok_and(|row| {
                    self.config(row.entry.kind(), row.entry.name())
                        .is_none_or(|known| body.len() > known.body.len())
                })
            }

            // These always add a row.
            Command::SessionCreate(_)
            | Command::Query(QueryCommand::Create(_))
            | Command::Acl(
                AclCommand::TokenPut {
                    write: Write::Create,
                    ..
                }
                | AclCommand::PolicyPut {
                    write: Write::Create,
                    ..
                }
                | AclCommand::RolePut {
                    write: Write::Create,
                    ..
                }
                | AclCommand::AuthMethodPut {
                    write: Write::Create,
                    ..
                }
                | AclCommand::BindingRulePut {
                    write: Write::Create,
                    ..
                }
                | AclCommand::WithSecrets {
                    write: NewTokens::Create(_),
                    ..
                },
            ) => true,
            // No wildcard: a new command must be judged here.
            Command::DeregisterNode { .. }
            | Command::DeregisterInstance { .. }
            | Command::DeregisterCheck { .. }
            | Command::UpdateCheck { .. }
            | Command::KvDelete { .. }
            | Command::KvDeletePrefix { .. }
            | Command::ConfigDelete { .. }
            | Command::Connect(..)
            | Command::SessionDestroy { .. }
            | Command::Acl(..)
            | Command::Query(..)
            | Command::Restore(..)
            | Command::Autopilot(..)
            | Command::SetCoordinates(..)
            | Command::Decide(..)
            | Command::KeepAddresses(MeshWrite::Decide(_))
            | Command::Replicate(..)
            | Command::Federate(..)
            | Command::Release(..)
            | Command::Bridge(..)
            | Command::Acme(AcmeCommand::Delete { .. })
            | Command::If(_)
            | Command::Noted(..) => false,
        }
    }

    fn grows_by_key(&self, key: &str, value: &[u8], condition: &KvCondition) -> bool {
        !matches!(condition, KvCondition::Release(_))
            && self
                .kv_get(key)
                .is_none_or(|known| value.len() > known.value.len())
    }

    fn grows_by_registration(&self, registration: &Registration) -> bool {
        let Registration {
            node,
            instance,
            checks,
            ..
        } = registration;
        self.node(&node.name).is_none()
            || instance
                .as_ref()
                .is_some_and(|instance| self.grows_by_instance(&node.name, instance))
            || checks
                .iter()
                .any(|new| self.grows_by_check(&node.name, &new.check))
    }

    fn grows_by_instance(&self, node: &NodeName, instance: &Instance) -> bool {
        let known = self.instances.get(&(node.folded(), instance.id.clone()));
        known.is_none_or(|known| encoded(instance) > encoded(&known.fields))
    }

    /// Maintenance must be possible at the quota too, so its checks do not count.
    fn grows_by_check(&self, node: &NodeName, check: &Check) -> bool {
        let id = check.id.as_str();
        id != NODE_MAINTENANCE
            && !id.starts_with(SERVICE_MAINTENANCE)
            && self.check(node, id).is_none()
    }
}
