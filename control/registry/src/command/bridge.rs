//! Changes of a move from Consul: its state, and what the bridge, its commands and the servers
//! tell each other.

use std::collections::BTreeMap;

use callboard_proto::bridge::{Move, Phase, Side, Task};
use serde::{Deserialize, Serialize};

/// A change of the move. Its outcome is whether the state allowed it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum BridgeCommand {
    /// Creates the row, with the move that is stored in keys. Every other
    /// command needs the row.
    Open {
        /// Whether to proceed although a bridge of that release still uses the keys.
        force: bool,
    },
    /// Makes the holder of a session the active bridge, unless there is one.
    Activate(String),
    /// Stores the state.
    Put(Box<Move>),
    /// Stores the last phase, unless a bridge is active.
    End(Phase),
    /// Drops the connection to Consul and all else that ends with the move.
    Close,
    /// Lets a restored move go on.
    Resume,
    /// Forgets a move that is closed or restored.
    Forget,
    /// Records that a key is blocked in Consul.
    Claim(String),
    /// Records that a key is not blocked in Consul.
    Unclaim(String),
    /// Records that no key is blocked in Consul.
    UnclaimAll,
    /// Gives the bridge a task, under a new id.
    AddTask(String, Task),
    /// Removes the task with this id.
    RemoveTask(String),
    /// Stores the request of a command. It ends with the session.
    Ask {
        /// The session of the command.
        session: String,
        /// What it asks.
        request: BridgeRequest,
    },
    /// Stores the response to a request.
    Respond {
        /// The session of the command.
        session: String,
        /// The text for the user, of a success or a refusal.
        response: Result<String, String>,
    },
    /// Stores a page of the ledger under its name.
    PutPage(String, LedgerPage),
}

/// What a command asks of the bridge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BridgeRequest {
    /// Compare everything, and report.
    Status,
    /// Give this node a stand-in.
    Move(String),
    /// Discard the writes on the following side.
    Overwrite,
    /// Change the leading side.
    Cutover {
        /// The next leader.
        to: Side,
        /// Whether its rows win where the sides differ.
        force: bool,
    },
    /// End the move.
    End {
        /// The last phase.
        phase: Phase,
        /// Whether hosts and agents may be left behind.
        force: bool,
    },
}

/// Entries of the ledger, by the digest of the name of their row.
pub type LedgerPage = BTreeMap<u64, LedgerEntry>;

/// What the bridge remembers of a row that it copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerEntry {
    /// It was in step, with these digests on the two sides.
    Synced([u64; 2]),
    /// A write may be under way. Stored before it, so that a restart does not take it for a user's.
    Writing,
    /// Only Callboard had it while Consul led.
    Own,
}
