//! All commands.

use std::sync::Arc;

use callboard_proto::condition::Condition;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::session::SessionRow;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, CheckStatus, Index, Instance, InstanceId, NodeName};
use serde::{Deserialize, Serialize};

use super::acl::AclCommand;
use super::acme::AcmeCommand;
use super::autopilot::AutopilotCommand;
use super::bridge::BridgeCommand;
use super::conditional::{Conditional, ConditionalWrite};
use super::connect::ConnectCommand;
use super::coordinate::NodeCoordinate;
use super::decision::{DecisionCommand, DecisionVerb};
use super::kv::KvCondition;
use super::mesh::MeshWrite;
use super::note::{Author, Note};
use super::query::QueryCommand;
use super::registration::{Missing, Prune, Registration};
use super::restore::RestoreCommand;
use super::service_release::ReleaseCommand;
use super::site::SiteCommand;
use super::txn::{RowVerb, TxnOp};
use crate::row::{DetailList, HasRows};

/// A command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Registers a node, an instance and checks.
    Register(Box<Registration>),
    /// Removes a node and everything on it.
    DeregisterNode {
        /// The node.
        node: NodeName,
    },
    /// Removes an instance and its checks.
    DeregisterInstance {
        /// Its node.
        node: NodeName,
        /// The instance.
        id: InstanceId,
        /// Whether to remove the node when nothing is left on it.
        prune: Prune,
        /// Whether a missing instance is an error, as on agent endpoints, or not, as in the
        /// catalog.
        missing: Missing,
    },
    /// Removes a check.
    DeregisterCheck {
        /// Its node.
        node: NodeName,
        /// The check.
        id: CheckId,
        /// Whether a missing check is an error, as on agent endpoints, or not, as in the catalog.
        missing: Missing,
    },
    /// Updates the status of a check.
    UpdateCheck {
        /// Its node.
        node: NodeName,
        /// The check.
        id: CheckId,
        /// The status.
        status: CheckStatus,
        /// The output of the run.
        output: Text,
        /// The facts behind the output; none if only its text tells them. A log entry has them in
        /// its appendix.
        #[serde(skip)]
        condition: Option<Condition>,
    },
    /// Writes a key.
    KvSet {
        /// The key.
        key: Text,
        /// The value.
        #[serde(with = "super::value_bytes")]
        value: Arc<[u8]>,
        /// The flags.
        flags: u64,
        /// The condition.
        condition: KvCondition,
    },
    /// Removes a key.
    KvDelete {
        /// The key.
        key: Text,
        /// Only if this is the index of its last change.
        cas: Option<Index>,
    },
    /// Removes every key with a prefix.
    KvDeletePrefix {
        /// The prefix.
        prefix: Text,
    },
    /// Writes a config entry.
    ConfigSet {
        /// The entry as canonical JSON.
        body: Text,
        /// Only if this is the index of its last change; zero means that it must not exist.
        cas: Option<Index>,
    },
    /// Removes a config entry.
    ConfigDelete {
        /// Its kind.
        kind: EntryKind,
        /// Its name.
        name: Text,
        /// Only if this is the index of its last change.
        cas: Option<Index>,
    },
    /// Changes the CA of the mesh, or issues a serial number.
    Connect(ConnectCommand),
    /// Creates a session with a new id.
    SessionCreate(Box<SessionRow>),
    /// Ends a session, if it exists.
    SessionDestroy {
        /// The session.
        id: Text,
    },
    /// Changes access control.
    Acl(AclCommand),
    /// Applies a transaction.
    Txn(Vec<TxnOp>),
    /// Writes prepared queries.
    Query(QueryCommand),
    /// Replaces the whole state, in steps.
    Restore(RestoreCommand),
    /// Changes the settings of automatic server management.
    Autopilot(AutopilotCommand),
    /// Updates the network coordinates of nodes.
    SetCoordinates(Vec<NodeCoordinate>),
    /// Makes or ends a decision of an operator.
    Decide(DecisionCommand),
    /// Applies a write so that every service with mesh instances both before and after it keeps its
    /// virtual address.
    KeepAddresses(MeshWrite),
    /// Takes over entries of the primary datacenter.
    Replicate(Box<super::global::Replicate>),
    /// Changes the facts that linked datacenters share.
    Federate(super::global::Federate),
    /// Changes the release of a service.
    Release(ReleaseCommand),
    /// Changes the move from Consul.
    Bridge(BridgeCommand),
    /// Changes what edges share to get certificates.
    Acme(AcmeCommand),
    /// Applies a write only if its premise holds.
    If(Box<Conditional>),
    /// Changes the site of a datacenter, with its intentions and tokens.
    Site(Box<SiteCommand>),
    /// A command with a note, which a log entry stores apart. This variant is never encoded, so it
    /// must stay the last.
    #[serde(skip)]
    Noted(Box<Command>, Note),
}

impl Command {
    /// A command that changes only the history.
    #[must_use]
    pub fn of_note(note: Note) -> Command {
        Command::Txn(Vec::new()).with_note(Some(note))
    }

    /// The command, recorded in the history if it has an author.
    #[must_use]
    pub fn by(self, author: Option<Arc<Author>>) -> Command {
        self.with_note(author.map(Note::Record))
    }

    /// Adds a note to a command that has none.
    #[must_use]
    pub fn with_note(self, note: Option<Note>) -> Command {
        match note {
            Some(note) => Command::Noted(Box::new(self), note),
            None => self,
        }
    }

    /// The command without its note.
    #[must_use]
    pub fn plain(&self) -> &Command {
        if let Command::Noted(command, _) = self {
            command
        } else {
            self
        }
    }

    /// The note.
    #[must_use]
    pub fn note(&self) -> Option<&Note> {
        if let Command::Noted(_, note) = self {
            Some(note)
        } else {
            None
        }
    }

    /// Whether the command could give a service another virtual address. That happens if it
    /// replaces the only mesh instance of the service: the address is freed with the old row, and
    /// the new row gets the lowest free one.
    #[must_use]
    pub fn may_move_address(&self) -> bool {
        let is_mesh = |instance: &Instance| instance.mesh_service().is_some();
        match self.plain() {
            Command::Register(registration) => {
                registration.instance.as_deref().is_some_and(is_mesh)
            }
            Command::Txn(ops) => ops.iter().any(|op| match op {
                TxnOp::Instance(_, _, RowVerb::Set(instance, _)) => is_mesh(instance),
                _ => false,
            }),
            // A change of the weights writes the row of the instance again.
            Command::Decide(decision) => {
                matches!(
                    decision.verb,
                    DecisionVerb::Weigh { .. } | DecisionVerb::ResetWeights
                )
            }
            Command::DeregisterNode { .. }
            | Command::DeregisterInstance { .. }
            | Command::DeregisterCheck { .. }
            | Command::UpdateCheck { .. }
            | Command::KvSet { .. }
            | Command::KvDelete { .. }
            | Command::KvDeletePrefix { .. }
            | Command::ConfigSet { .. }
            | Command::ConfigDelete { .. }
            | Command::Connect(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy { .. }
            | Command::Acl(_)
            | Command::Query(_)
            | Command::Restore(_)
            | Command::Autopilot(_)
            | Command::SetCoordinates(_)
            | Command::KeepAddresses(_)
            | Command::Replicate(_)
            | Command::Federate(_)
            | Command::Release(_)
            | Command::Bridge(_)
            | Command::Acme(_)
            | Command::Site(_)
            // It keeps the addresses when it is applied.
            | Command::If(_)
            | Command::Noted(..) => false,
        }
    }

    /// Wraps a command that could change the virtual address of a service in
    /// [`Command::KeepAddresses`], which prevents that. Other commands stay as they are.
    #[must_use]
    pub fn keeping_addresses(self) -> Command {
        if !self.may_move_address() {
            return self;
        }
        Command::KeepAddresses(match self {
            Command::Register(registration) => MeshWrite::Register(registration),
            Command::Txn(ops) => MeshWrite::Txn(ops),
            Command::Decide(decision) => MeshWrite::Decide(Box::new(decision)),
            Command::Noted(command, note) => {
                return command.keeping_addresses().with_note(Some(note));
            }
            // No wildcard: a command that may move an address needs a `MeshWrite`.
            other @ (Command::DeregisterNode { .. }
            | Command::DeregisterInstance { .. }
            | Command::DeregisterCheck { .. }
            | Command::UpdateCheck { .. }
            | Command::KvSet { .. }
            | Command::KvDelete { .. }
            | Command::KvDeletePrefix { .. }
            | Command::ConfigSet { .. }
            | Command::ConfigDelete { .. }
            | Command::Connect(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy { .. }
            | Command::Acl(_)
            | Command::Query(_)
            | Command::Restore(_)
            | Command::Autopilot(_)
            | Command::SetCoordinates(_)
            | Command::KeepAddresses(_)
            | Command::Replicate(_)
            | Command::Federate(_)
            | Command::Release(_)
            | Command::Bridge(_)
            | Command::Acme(_)
            | Command::Site(_)
            | Command::If(_)) => return other,
        })
    }
}

impl From<ConditionalWrite> for Command {
    fn from(write: ConditionalWrite) -> Command {
        match write {
            ConditionalWrite::Acl(command) => Command::Acl(command),
            ConditionalWrite::KvDeletePrefix(prefix) => Command::KvDeletePrefix { prefix },
            ConditionalWrite::SessionDestroy(id) => Command::SessionDestroy { id },
            ConditionalWrite::DeregisterNode(node) => Command::DeregisterNode { node },
            ConditionalWrite::DeregisterInstance(node, id) => Command::DeregisterInstance {
                node,
                id,
                prune: Prune::Keep,
                missing: Missing::Ignore,
            },
            ConditionalWrite::DeregisterCheck(node, id) => Command::DeregisterCheck {
                node,
                id,
                missing: Missing::Ignore,
            },
            ConditionalWrite::Decide(command) => Command::Decide(command),
            ConditionalWrite::Note => Command::Txn(Vec::new()),
        }
    }
}

// Transactions and decisions have only the details that their texts can hold.
impl HasRows for Command {
    fn list_details(&self, list: &mut DetailList) {
        match self {
            Command::Register(registration)
            | Command::KeepAddresses(MeshWrite::Register(registration)) => {
                registration.list_details(list);
            }
            Command::UpdateCheck { condition, .. } => condition.list_details(list),
            Command::Release(ReleaseCommand::Put(release)) => release.list_details(list),
            Command::Noted(command, _) => command.list_details(list),
            _ => {}
        }
    }

    fn take_details(&mut self, list: &mut DetailList) {
        match self {
            Command::Register(registration)
            | Command::KeepAddresses(MeshWrite::Register(registration)) => {
                registration.take_details(list);
            }
            Command::UpdateCheck { condition, .. } => condition.take_details(list),
            Command::Release(ReleaseCommand::Put(release)) => release.take_details(list),
            Command::Noted(command, _) => command.take_details(list),
            _ => {}
        }
    }
}
