//! The pieces of a state that is being restored.

use callboard_proto::text::Text;
use imbl::Vector;
use serde::{Deserialize, Serialize};

use crate::command::{PIECE_MAX, Piece};

/// The received pieces.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Staged {
    pub(crate) id: Text,
    pub(crate) size: u64,
    pub(crate) length: u64,
    pub(crate) pieces: Vector<Piece>,
}

impl Staged {
    pub(crate) fn takes(&self, offset: u64, piece: &Piece) -> bool {
        let length = piece.0.len();
        offset == self.length && (1..=PIECE_MAX).contains(&length) && self.length + length as u64 <= self.size
    }

    pub(crate) fn whole(&self) -> Vec<u8> {
        self.pieces.iter().flat_map(|piece| piece.0.iter().copied()).collect()
    }
}
