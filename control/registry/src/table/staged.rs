//! The pieces of a state that is being restored, and where they wait.

use std::fmt::Debug;
use std::io::{self, Cursor, Read};
use std::sync::Arc;

use callboard_proto::text::Text;
use imbl::Vector;
use serde::ser::{Error as _, SerializeSeq as _};
use serde::{Serialize, Serializer};

use crate::command::{PIECE_MAX, Piece};

/// Keeps the pieces of a restore out of memory. Where they are has no effect on the state.
pub trait Spool: Debug + Send + Sync {
    /// Keeps a piece until the result is dropped.
    fn store(&self, piece: Piece) -> Arc<dyn StoredPiece>;
}

/// A piece in memory or in a [`Spool`].
pub trait StoredPiece: Debug + Send + Sync {
    /// Returns the piece.
    ///
    /// # Errors
    /// When it cannot be read. The owner of the spool must then stop the replica, which may differ
    /// from the others.
    fn load(&self) -> io::Result<Piece>;
}

impl StoredPiece for Piece {
    fn load(&self) -> io::Result<Piece> {
        Ok(self.clone())
    }
}

/// The received pieces.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Staged {
    pub(crate) id: Text,
    pub(crate) size: u64,
    pub(crate) length: u64,
    #[serde(serialize_with = "serialize_pieces")]
    pieces: Vector<Arc<dyn StoredPiece>>,
}

impl Staged {
    pub(crate) fn new(id: Text, size: u64) -> Staged {
        Staged {
            id,
            size,
            length: 0,
            pieces: Vector::new(),
        }
    }

    pub(crate) fn without_pieces(&self) -> Staged {
        Staged {
            id: self.id.clone(),
            pieces: Vector::new(),
            ..*self
        }
    }

    pub(crate) fn takes(&self, offset: u64, piece: &Piece) -> bool {
        let length = piece.0.len();
        offset == self.length
            && (1..=PIECE_MAX).contains(&length)
            && self.length + length as u64 <= self.size
    }

    pub(crate) fn push(&mut self, piece: Piece, spool: Option<&dyn Spool>) {
        self.length += piece.0.len() as u64;
        self.pieces.push_back(match spool {
            Some(spool) => spool.store(piece),
            None => Arc::new(piece),
        });
    }

    /// Reads the pieces one after the other.
    pub(crate) fn into_reader(self) -> impl Read {
        PieceReader {
            current: Cursor::default(),
            rest: self.pieces,
        }
    }
}

fn serialize_pieces<S: Serializer>(
    pieces: &Vector<Arc<dyn StoredPiece>>,
    to: S,
) -> Result<S::Ok, S::Error> {
    let mut list = to.serialize_seq(Some(pieces.len()))?;
    for piece in pieces {
        list.serialize_element(&piece.load().map_err(S::Error::custom)?)?;
    }
    list.end()
}

struct PieceReader {
    current: Cursor<Arc<[u8]>>,
    rest: Vector<Arc<dyn StoredPiece>>,
}

impl Read for PieceReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(next) = self.rest.pop_front()
        {
            self.current = Cursor::new(next.load()?.0);
        }
        self.current.read(to)
    }
}
