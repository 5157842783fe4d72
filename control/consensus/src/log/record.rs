//! The bytes of a record, the unit that is written and verified as a whole.
//!
//! ```text
//! length    u32 LE   of the content; never 0, so that unused space is no record
//! check     u32 LE   the low half of XXH3-64 of the length
//! checksum  u64 LE   XXH3-64 of the content
//! content   postcard
//! ```
//!
//! In a segment, both hashes are seeded with the position of the record and a random number of the
//! log. So neither a misplaced record nor a stored value that looks like one is accepted.

use std::io::{self, Read};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::types::{Entry, LogId};

/// The number of bytes before the content.
const HEAD: usize = 16;

/// The content of a record in a segment. A record is written only when all earlier ones are
/// durable.
#[derive(Serialize, Deserialize)]
pub(super) enum Record {
    /// Consecutive entries, and the last entry that was known to be committed before them.
    Append {
        committed: Option<LogId>,
        entries: Vec<Entry>,
    },
    /// Removes the entries after the given entry.
    TruncateAfter(Option<LogId>),
}

/// A place in the segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) segment: u64,
    pub(super) offset: u64,
}

impl Position {
    /// The seed for a record that begins here.
    pub(super) fn seed(self, salt: u64) -> u64 {
        salt ^ self.segment.rotate_left(32) ^ self.offset
    }
}

/// Replaces the bytes in `buffer` with a record.
pub(super) fn encode(content: &impl Serialize, seed: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
    buffer.clear();
    buffer.extend_from_slice(&[0; HEAD]);
    postcard::to_io(content, &mut *buffer).map_err(io::Error::other)?;
    let (head, content) = buffer.split_at_mut(HEAD);
    let length = u32::try_from(content.len())
        .map_err(io::Error::other)?
        .to_le_bytes();
    head[..4].copy_from_slice(&length);
    head[4..8].copy_from_slice(&hash(seed, &length)[..4]);
    head[8..].copy_from_slice(&hash(seed, content));
    Ok(())
}

/// Reads a record and returns its content and its length; `None` if the bytes are not a whole,
/// intact record.
pub(super) fn decode<T: DeserializeOwned>(
    from: &mut impl Read,
    seed: u64,
) -> io::Result<Option<(T, u64)>> {
    let mut head = [0; HEAD];
    match from.read_exact(&mut head) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }

    let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    if length == 0 || head[4..8] != hash(seed, &head[..4])[..4] {
        return Ok(None);
    }

    let mut content = Vec::with_capacity(length.min(1 << 20) as usize);
    from.take(length.into()).read_to_end(&mut content)?;
    if content.len() != length as usize || head[8..] != hash(seed, &content) {
        return Ok(None);
    }

    // Intact bytes that cannot be decoded are not damage, and must not be repaired away.
    let content = postcard::from_bytes(&content).map_err(|error| {
        io::Error::new(
            io::ErrorKind::Unsupported,
            format!("a record has the format of a newer release: {error}"),
        )
    })?;
    Ok(Some((content, HEAD as u64 + u64::from(length))))
}

fn hash(seed: u64, bytes: &[u8]) -> [u8; 8] {
    XxHash3_64::oneshot_with_seed(seed, bytes).to_le_bytes()
}
