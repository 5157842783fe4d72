//! The resources that access control protects, and the levels of access.

use std::fmt;

/// A kind of protected resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Resource {
    /// Tokens, policies and roles. Has no names.
    Acl,
    /// The agent interface of a node, by node name.
    Agent,
    /// Events, by name.
    Event,
    /// Identities of workloads, by name.
    Identity,
    /// Intentions, by the name of the called service.
    Intention,
    /// Keys, by key.
    Key,
    /// The gossip encryption keys. Has no names.
    Keyring,
    /// Settings of the whole mesh. Has no names.
    Mesh,
    /// Nodes, by name.
    Node,
    /// Operation of the cluster. Has no names.
    Operator,
    /// Connections to other clusters. Has no names.
    Peering,
    /// Prepared queries, by name.
    Query,
    /// Services, by name.
    Service,
    /// Sessions, by the name of their node.
    Session,
    /// The description of the hosts and their services. Has no names, and Consul lacks it.
    Site,
}

impl Resource {
    /// All kinds.
    pub const ALL: [Resource; 15] = [
        Resource::Acl,
        Resource::Agent,
        Resource::Event,
        Resource::Identity,
        Resource::Intention,
        Resource::Key,
        Resource::Keyring,
        Resource::Mesh,
        Resource::Node,
        Resource::Operator,
        Resource::Peering,
        Resource::Query,
        Resource::Service,
        Resource::Session,
        Resource::Site,
    ];

    /// Parses the name used in rules and error messages.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Resource> {
        Resource::ALL
            .into_iter()
            .find(|resource| resource.as_str() == word)
    }

    /// Returns whether resources of this kind have names.
    #[must_use]
    pub fn is_named(self) -> bool {
        !matches!(
            self,
            Resource::Acl
                | Resource::Keyring
                | Resource::Mesh
                | Resource::Operator
                | Resource::Peering
                | Resource::Site
        )
    }

    /// Returns whether names of this kind are compared without regard to case, as in the registry.
    #[must_use]
    pub fn folds(self) -> bool {
        matches!(
            self,
            Resource::Agent
                | Resource::Identity
                | Resource::Intention
                | Resource::Node
                | Resource::Query
                | Resource::Service
                | Resource::Session
        )
    }

    /// The name used in rules and error messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Resource::Acl => "acl",
            Resource::Agent => "agent",
            Resource::Event => "event",
            Resource::Identity => "identity",
            Resource::Intention => "intention",
            Resource::Key => "key",
            Resource::Keyring => "keyring",
            Resource::Mesh => "mesh",
            Resource::Node => "node",
            Resource::Operator => "operator",
            Resource::Peering => "peering",
            Resource::Query => "query",
            Resource::Service => "service",
            Resource::Session => "session",
            Resource::Site => "site",
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The level of access; each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Level {
    /// Read a single item.
    Read,
    /// List which items exist. Differs from reading for keys only.
    List,
    /// Modify.
    Write,
}

impl Level {
    /// The name used in rules and error messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Level::Read => "read",
            Level::List => "list",
            Level::Write => "write",
        }
    }

    /// Parses the name used in rules and error messages.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Level> {
        [Level::Read, Level::List, Level::Write]
            .into_iter()
            .find(|level| level.as_str() == word)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
