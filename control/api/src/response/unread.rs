//! Bounds the memory of the large responses that clients have not read yet.
//!
//! Such a body stays here, and its connection gets copies of small pieces. So the body can be freed
//! without the client's help, which breaks that response off. That happens only while memory is
//! short, and first to the readers that stall. A read that will be large waits for room before it is
//! encoded, so readers that keep up take turns.
//!
//! Readers of one shared body count once, and the largest body does not count: a single response
//! may have any size.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tracing::warn;

/// The size of a piece, in bytes. A body of up to two goes to its connection as a whole.
const PIECE: usize = 32 << 10;
/// Above this sum of bodies, in bytes, readers that stall are cut off and large reads wait.
const BYTES_MAX: usize = 64 << 20;
/// Above this sum, in bytes, the slowest readers are cut off even if they do not stall yet. Only
/// responses whose size was not foreseen get that far.
const HARD_BYTES_MAX: usize = 256 << 20;
/// A reader stalls when it is so far behind [`PIECE_TIME`].
const PATIENCE: Duration = Duration::from_secs(2);
/// The time that a reader may take for a piece: 1 MiB a second.
const PIECE_TIME: Duration = Duration::from_micros(31_250);
/// From these expected sizes on, in bytes, a read waits for room, and is encoded alone.
const WAITS_FROM: usize = 1 << 20;
const ALONE_FROM: usize = 8 << 20;
/// How many of the other reads that have found room are encoded at a time.
const ENCODINGS_MAX: usize = 8;
/// The pause between two looks for room.
const ROOM_POLL: Duration = Duration::from_millis(20);

/// The large bodies that are being sent.
pub(crate) struct UnreadBodies {
    ledger: Arc<Mutex<Ledger>>,
    /// Two queues, so that a line of huge reads does not hold up the usual large ones.
    alone: Semaphore,
    together: Semaphore,
}

impl Default for UnreadBodies {
    fn default() -> UnreadBodies {
        UnreadBodies {
            ledger: Arc::default(),
            alone: Semaphore::new(1),
            together: Semaphore::new(ENCODINGS_MAX),
        }
    }
}

impl UnreadBodies {
    /// Whether a body must be [held](Self::hold).
    pub(crate) fn is_large(body: &Bytes) -> bool {
        body.len() > 2 * PIECE
    }

    /// Waits until a response of about `size` bytes may be encoded. Keep the result meanwhile.
    pub(crate) async fn room_for(&self, size: usize) -> Option<SemaphorePermit<'_>> {
        let queue = match size {
            ..WAITS_FROM => return None,
            WAITS_FROM..ALONE_FROM => &self.together,
            _ => &self.alone,
        };
        // The semaphores are never closed.
        let turn = queue.acquire().await.ok();
        while !self.ledger.lock().make_room() {
            tokio::time::sleep(ROOM_POLL).await;
        }
        turn
    }

    /// Takes a body to be sent.
    pub(crate) fn hold(&self, body: Bytes) -> HeldBody {
        let left = body.len();
        let mut ledger = self.ledger.lock();
        let id = ledger.insert(body);
        ledger.make_room();
        HeldBody {
            ledger: self.ledger.clone(),
            id,
            left,
        }
    }
}

/// A body that is sent in pieces, unless it is cut off.
pub(crate) struct HeldBody {
    ledger: Arc<Mutex<Ledger>>,
    id: u64,
    left: usize,
}

impl HeldBody {
    /// The number of bytes that have not been taken.
    pub(crate) fn left(&self) -> usize {
        self.left
    }

    /// Keeps the body counted, and from being cut off, while this node still works on it.
    pub(crate) fn pin(&self) {
        if let Some(reader) = self.ledger.lock().readers.get_mut(&self.id) {
            reader.stalls_at = None;
        }
    }
}

impl Iterator for HeldBody {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        if self.left == 0 {
            return None;
        }
        let Some(body) = self.ledger.lock().advance(self.id) else {
            return Some(Err(io::Error::other("the client reads too slowly")));
        };

        // A slice would keep the whole body in memory.
        let rest = &body[body.len() - self.left..];
        let piece = Bytes::copy_from_slice(&rest[..rest.len().min(PIECE)]);
        self.left -= piece.len();
        Some(Ok(piece))
    }
}

impl Drop for HeldBody {
    fn drop(&mut self) {
        // Freeing a large body takes time, so the lock is released first.
        let reader = self.ledger.lock().remove(self.id);
        drop(reader);
    }
}

impl std::fmt::Debug for HeldBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HeldBody").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Ledger {
    readers: HashMap<u64, Reader>,
    /// The number of readers of each body, by its length and address.
    bodies: BTreeMap<(usize, usize), usize>,
    /// The sum of the lengths in `bodies`.
    bytes: usize,
    next_id: u64,
}

struct Reader {
    body: Bytes,
    /// `None` while the body is pinned.
    stalls_at: Option<Instant>,
}

fn identity(body: &Bytes) -> (usize, usize) {
    (body.len(), body.as_ptr().addr())
}

impl Ledger {
    fn insert(&mut self, body: Bytes) -> u64 {
        let readers = self.bodies.entry(identity(&body)).or_default();
        if *readers == 0 {
            self.bytes += body.len();
        }
        *readers += 1;

        self.next_id += 1;
        let stalls_at = Some(Instant::now() + PATIENCE);
        self.readers
            .insert(self.next_id, Reader { body, stalls_at });
        self.next_id
    }

    fn remove(&mut self, id: u64) -> Option<Reader> {
        let reader = self.readers.remove(&id)?;
        let key = identity(&reader.body);
        let readers = self.bodies.get_mut(&key)?;
        *readers -= 1;
        if *readers == 0 {
            self.bodies.remove(&key);
            self.bytes -= reader.body.len();
        }
        Some(reader)
    }

    /// Notes that a reader takes a piece, and returns its body; `None` if it was cut off.
    fn advance(&mut self, id: u64) -> Option<Bytes> {
        let reader = self.readers.get_mut(&id)?;
        let now = Instant::now();
        // Neither a fast beginning nor an earlier pause counts for longer than `PATIENCE`.
        let earned = reader.stalls_at.unwrap_or(now).max(now - PATIENCE) + PIECE_TIME;
        reader.stalls_at = Some(earned.min(now + PATIENCE));
        Some(reader.body.clone())
    }

    fn counted_bytes(&self) -> usize {
        let largest = self.bodies.keys().next_back();
        self.bytes - largest.map_or(0, |(length, _)| *length)
    }

    /// Cuts readers off as far as needed and allowed. Returns whether there is room.
    fn make_room(&mut self) -> bool {
        if self.counted_bytes() <= BYTES_MAX {
            return true;
        }

        let mut slowest_first: Vec<(Instant, u64)> = self
            .readers
            .iter()
            .filter_map(|(id, reader)| Some((reader.stalls_at?, *id)))
            .collect();
        slowest_first.sort_unstable();

        let now = Instant::now();
        let mut responses = 0;
        for (stalls_at, id) in slowest_first {
            let limit = if stalls_at <= now {
                BYTES_MAX
            } else {
                HARD_BYTES_MAX
            };
            if self.counted_bytes() <= limit {
                break;
            }
            self.remove(id);
            responses += 1;
        }

        if responses > 0 {
            warn!(
                responses,
                "broke off large responses that are read too slowly"
            );
        }
        self.counted_bytes() <= BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Untouched zeros take no memory.
    fn body(size: usize) -> Bytes {
        vec![0; size].into()
    }

    fn is_cut_off(held: &mut HeldBody) -> bool {
        held.next().expect("a piece is left").is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_may_stall_while_memory_is_not_short() {
        let unread = UnreadBodies::default();
        let huge = body(2 * HARD_BYTES_MAX);
        let text: Bytes = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        let mut sharing: Vec<_> = (0..10).map(|_| unread.hold(huge.clone())).collect();
        let other = unread.hold(text.clone());

        tokio::time::sleep(100 * PATIENCE).await;
        assert!(unread.room_for(ALONE_FROM).now_or_never().is_some());
        assert!(!sharing.iter_mut().any(is_cut_off));
        let pieces: io::Result<Vec<Bytes>> = other.collect();
        assert_eq!(pieces.unwrap().concat(), text);

        drop(sharing);
        assert!(huge.is_unique());
        assert_eq!(unread.ledger.lock().bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_read_waits_for_fast_readers_and_replaces_one_that_trickles() {
        for (pause, is_too_slow) in [(PIECE_TIME / 2, false), (PIECE_TIME * 4, true)] {
            let unread = UnreadBodies::default();
            let [mut fast, mut other] = [(); 2].map(|()| unread.hold(body(BYTES_MAX + 1)));
            let mut room = Box::pin(unread.room_for(ALONE_FROM));

            let mut has_room = false;
            let end = Instant::now() + 3 * PATIENCE;
            while !has_room && Instant::now() < end {
                assert!(!is_cut_off(&mut other));
                for _ in 0..4 {
                    assert!(!is_cut_off(&mut fast));
                }
                tokio::time::sleep(pause).await;
                has_room = room.as_mut().now_or_never().is_some();
            }

            assert_eq!(has_room, is_too_slow);
            assert_eq!(is_cut_off(&mut other), is_too_slow);
            assert!(!is_cut_off(&mut fast));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_unforeseen_bodies_is_bounded() {
        let unread = UnreadBodies::default();
        let pinned = unread.hold(body(BYTES_MAX));
        pinned.pin();
        let mut all: Vec<_> = (0..20).map(|_| unread.hold(body(BYTES_MAX))).collect();

        assert_eq!(unread.ledger.lock().counted_bytes(), HARD_BYTES_MAX);
        assert!(unread.ledger.lock().readers.contains_key(&pinned.id));
        assert!(is_cut_off(&mut all[0]) && !is_cut_off(&mut all[19]));
    }
}
