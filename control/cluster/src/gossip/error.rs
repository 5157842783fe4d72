//! Why joining another node failed.

use std::io;
use std::net::SocketAddr;

/// Why a node could not be joined. Nothing changed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The address is malformed, or its host name does not resolve.
    #[error("invalid address {address:?}: {reason}")]
    Address {
        /// The input.
        address: String,
        /// Why the address is invalid.
        reason: String,
    },
    /// The command of an entry `exec=…` gave no addresses.
    #[error("the join command {program:?} failed: {reason}")]
    Command {
        /// The command without its arguments.
        program: String,
        /// Why it failed.
        reason: String,
    },
    /// No usable response from the address.
    #[error("joining {address}: {source}")]
    Exchange {
        /// The address of the other node.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// One of the two nodes rejects the other.
    #[error("joining {address} was refused: {reason}")]
    Refused {
        /// The address of the other node.
        address: SocketAddr,
        /// The reason.
        reason: String,
    },
    /// Another member that runs has the identity of this node.
    #[error("joining {address} was refused: {reason}")]
    Duplicate {
        /// The address of the other node.
        address: SocketAddr,
        /// Which member it is, and what to do.
        reason: String,
    },
    /// This node is stopping.
    #[error("the control node is stopping")]
    Stopping,
}
