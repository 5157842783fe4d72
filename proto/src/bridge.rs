//! The state of a move from Consul, which the bridge stores and the servers act on.
//!
//! The registry has it in a row. A data directory or a snapshot may also have it in the keys under
//! [`PRIVATE`], which the `stored` modules of the control node read.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize};

/// The name of the bridge's own node, service and check, and the metadata key that marks a mirrored
/// node or instance.
pub const BRIDGE: &str = "callboard-bridge";
/// The critical check that hides a node from lookups while another one lists its instances.
pub const MASK: &str = "callboard-bridge:moving";
/// The prefix of the bridge's keys, which are neither copied nor forwarded.
pub const KEYS: &str = "callboard-bridge/";
/// The prefix of the keys that need `acl:write`, because they hold secrets or say where tokens are
/// sent.
pub const PRIVATE: &str = "callboard-bridge/state/";
/// The key with the [`Move`].
pub const STATE: &str = "callboard-bridge/state/move";
/// The prefix of the keys that each name a lock that is blocked in Consul.
pub const CLAIMS: &str = "callboard-bridge/state/claims/";
/// The prefix of the keys that each hold a [`Task`], until it is done.
pub const TASKS: &str = "callboard-bridge/state/tasks/";
/// The key that the active bridge holds.
pub const ACTIVE: &str = "callboard-bridge/active";
/// The key with the id of the move and the [`Side`] of the cluster that stores it.
pub const PAIRING: &str = "callboard-bridge/pairing";
/// The query parameter with which the bridge names the [`Side`] that is to respond.
pub const PARAMETER: &str = "bridge";
/// The header of responses that come from Consul.
pub const FORWARDED: &str = "x-callboard-forwarded";
/// How long a cutover waits for writes that are under way.
pub const DRAIN: std::time::Duration = std::time::Duration::from_secs(1);

/// One of the clusters. It indexes arrays of two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    /// The cluster that hosts leave.
    Consul,
    /// The cluster that they move to.
    Callboard,
}

impl Side {
    /// Both sides, in the order of their indexes.
    pub const BOTH: [Side; 2] = [Side::Consul, Side::Callboard];

    /// The opposite side.
    #[must_use]
    pub fn other(self) -> Side {
        match self {
            Side::Consul => Side::Callboard,
            Side::Callboard => Side::Consul,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl<T> Index<Side> for [T; 2] {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        &self.as_slice()[side as usize]
    }
}

impl<T> IndexMut<Side> for [T; 2] {
    fn index_mut(&mut self, side: Side) -> &mut T {
        &mut self.as_mut_slice()[side as usize]
    }
}

/// How far a move has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// This side is the home of keys, sessions, tokens and rules.
    Leading(Side),
    /// Requests wait while this side takes the lead.
    Switching(Side),
    /// Callboard has replaced Consul.
    Finished,
    /// The move was aborted.
    GivenUp,
}

impl Phase {
    /// The side from which rows are copied; `None` after the end.
    #[must_use]
    pub fn leader(self) -> Option<Side> {
        match self {
            Phase::Leading(side) => Some(side),
            Phase::Switching(side) => Some(side.other()),
            Phase::Finished | Phase::GivenUp => None,
        }
    }
}

/// A move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// A random id, which both sides store under [`PAIRING`].
    pub id: String,
    /// How far it has come.
    pub phase: Phase,
    /// `None` once the bridge's rows have been removed.
    pub consul: Option<Connection>,
    /// The addresses of Callboard's agents that may have a watchdog.
    pub agents: Vec<String>,
    /// Whether the servers reach Consul. Otherwise they refuse the writes that belong there.
    pub forwards: bool,
    /// The accessor id of the bridge's token in Callboard. In Consul, the bridge's token there is
    /// used in its place.
    pub operator: Option<String>,
    /// The ids of the objects that only Callboard has, and that are changed there.
    pub own: BTreeSet<String>,
}

/// How Consul is reached.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// The URLs of its agents.
    pub addresses: Vec<String>,
    /// The secret of the bridge's token.
    pub token: Option<String>,
    /// The trusted CAs, PEM.
    pub ca: Option<String>,
    /// A client certificate followed by its key, PEM.
    pub identity: Option<String>,
    /// The name in the agents' certificates.
    pub server_name: Option<String>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// What a server asks of the bridge while a request waits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Task {
    /// Copy the changes of access control.
    CopyAccess,
    /// Copy the changes of config entries, intentions and prepared queries.
    CopyRules,
    /// Block a key in Consul, so that it can be locked in Callboard. With the flags of the lock.
    Claim(String, u64),
}
