//! Steps of replacing the whole state.

use std::sync::Arc;

use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The maximum size of a state, in bytes.
pub const RESTORE_MAX: u64 = 64 << 30;
/// The maximum size of a piece, in bytes.
pub const PIECE_MAX: usize = 256 * 1024;

/// A step of a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Starts a restore.
    Begin {
        /// The id of the restore.
        id: Text,
        /// The size of the state, in bytes.
        size: u64,
    },
    /// Adds the next piece.
    Piece {
        /// The id of the restore.
        id: Text,
        /// Its offset, in bytes.
        offset: u64,
        /// The bytes.
        bytes: Piece,
    },
    /// All pieces have arrived: replaces the present state.
    Finish {
        /// The id of the restore.
        id: Text,
    },
    /// As `Finish`, but every index that a reader can see ends above those of the present state.
    FinishAbove {
        /// The id of the restore.
        id: Text,
    },
    /// As `FinishAbove`, and what linked datacenters have revoked since the state was saved is
    /// valid again.
    FinishReviving {
        /// The id of the restore.
        id: Text,
    },
    /// As `FinishAbove`, and the living cluster stays as it is. Only stored logs replace a state in
    /// one of the other ways.
    FinishKeeping {
        /// The id of the restore.
        id: Text,
        /// How the state relates to the present one.
        how: Restoring,
    },
}

/// What decides how much of the present state a restore keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoring {
    /// Whether this cluster has saved the state.
    pub is_own: bool,
    /// Whether its rows of access control and its intentions apply, although they were deleted or
    /// changed since.
    pub revives: bool,
}

/// Bytes of a state, which may contain secrets and are not printed.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Piece(#[serde(with = "super::value_bytes")] pub Arc<[u8]>);

impl std::fmt::Debug for Piece {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}
