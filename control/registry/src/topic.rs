//! The topics that readers can wait on.

use std::collections::BTreeSet;

use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_proto::{NodeName, ServiceName};

/// A part of the state whose change may change a response. Service names are folded.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Topic {
    /// Any node row.
    Nodes,
    /// Any instance row.
    Services,
    /// Any check row.
    Checks,
    /// The row of one node, its instances and its checks, by the node's folded name.
    Node(NodeName),
    /// The instances of one service, their checks and their nodes.
    Service(ServiceName),
    /// The instances that accept mutual TLS for one service, their checks and their nodes.
    Mesh(ServiceName),
    /// One key; a change also wakes readers of every [`Topic::KeyPrefix`] that contains it.
    Key(Text),
    /// The config entries of one kind.
    Config(EntryKind),
    /// The root certificates of the mesh and the settings of its CA.
    CaRoots,
    /// The serial numbers of issued certificates. No reader waits on them.
    CaSerial,
    /// Any session.
    Sessions,
    /// One session, by its id.
    Session(Text),
    /// Any lock delay.
    LockDelays,
    /// The edges and workers that a leader expects. No reader waits on them.
    KnownProcesses,
    /// A table of access control.
    Acl(AclTopic),
    /// Any prepared query.
    Queries,
    /// The settings of automatic server management.
    Autopilot,
    /// The coordinate of any node.
    Coordinates,
    /// Any decision of an operator, and whether its subject is registered.
    Decisions,
    /// Which datacenter is the primary, and how far its entries have arrived.
    Primary,
    /// The row of a move from Consul.
    Bridge,
    /// What the edges with this name share to get certificates.
    Acme(Text),
    /// The site of any datacenter. No reader waits on them.
    Sites,
    /// The limits of the history, or versions that were removed.
    History,
    /// Every key with a prefix. Readers wait on it; writes report [`Topic::Key`].
    KeyPrefix(Text),
}

impl Topic {
    /// The topics that can change the permissions of a token.
    pub const PERMISSIONS: [Topic; 3] = [
        Topic::Acl(AclTopic::Tokens),
        Topic::Acl(AclTopic::Roles),
        Topic::Acl(AclTopic::Policies),
    ];
}

/// The topics changed by a batch of commands.
#[derive(Debug, Clone, Default)]
pub struct ChangedTopics {
    topics: BTreeSet<Topic>,
    /// The topics of single keys. They seldom repeat, so sorting them would cost more than it
    /// saves.
    keys: Vec<Topic>,
    replaced: bool,
}

impl ChangedTopics {
    /// Adds a topic.
    pub fn add(&mut self, topic: Topic) {
        match topic {
            Topic::Key(_) => self.keys.push(topic),
            _ => drop(self.topics.insert(topic)),
        }
    }

    /// Adds everything from another set.
    pub fn absorb(&mut self, other: ChangedTopics) {
        self.topics.extend(other.topics);
        self.keys.extend(other.keys);
        self.replaced |= other.replaced;
    }

    /// The topics; that of a key may repeat.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter().chain(&self.keys)
    }

    /// Returns whether nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.keys.is_empty() && !self.replaced
    }

    /// Records that the whole state was replaced.
    pub fn replace(&mut self) {
        self.replaced = true;
    }

    /// Returns whether the whole state was replaced, which concerns every reader.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        self.replaced
    }
}

/// A table of access control.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AclTopic {
    /// Tokens.
    Tokens,
    /// Policies.
    Policies,
    /// Roles.
    Roles,
    /// Auth methods.
    AuthMethods,
    /// Binding rules.
    BindingRules,
}
