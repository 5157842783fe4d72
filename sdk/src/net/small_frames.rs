//! Joins the small DATA frames that an HTTP/2 connection receives, before h2 sees them. Pure.
//!
//! h2 charges each unread frame below 256 bytes to one budget of the connection, and ends all
//! streams when that is spent. It never refunds the frames that arrive for a stream which it has
//! reset, and allows only a hundred empty ones. The borders of DATA frames have no meaning, so:
//!
//! - Frames of a stream that arrive together become one.
//! - A stream whose reader is half a window behind gets its further bytes in large frames. That
//!   delays nothing, because h2 extends the window before the reader has caught up.
//! - The bytes of reset streams only count for the connection's window, and are passed on in bulk.

use std::collections::{BTreeSet, HashMap};

use super::frames::{
    CONTINUATION, DATA, DEFAULT_WINDOW, END_HEADERS, END_STREAM, GOAWAY, HEADERS, Head,
    PUSH_PROMISE, Piece, RST_STREAM,
};

/// The length from which h2 charges nothing for a frame.
const FREE_LEN: usize = 256;
/// A joined frame is complete at this length: well below the 16 KiB that every peer accepts.
const JOINED_LEN: usize = 8 * 1024;
/// How many open streams are followed, and how many reset ones. Frames of others stay as they are.
const FOLLOWED_MAX: usize = 4_096;

/// The frames on their way to h2.
#[derive(Debug)]
pub(super) struct SmallFrames {
    /// What h2 reads next.
    pub(super) out: Vec<u8>,
    /// The window that h2 gives each stream.
    pub(super) stream_window: u32,
    streams: HashMap<u32, Stream>,
    /// The streams whose joined bytes may be due.
    due: Vec<u32>,
    reset: BTreeSet<u32>,
    /// The bytes of reset streams that h2 has not counted yet, and one of these streams.
    discarded: usize,
    discarded_stream: u32,
    place: Place,
}

#[derive(Debug, Default)]
struct Stream {
    joined: Vec<u8>,
    /// The bytes that h2 has got, and for which it has not extended the window again.
    unconfirmed: usize,
}

/// Where the bytes of the peer have got to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    BetweenFrames,
    /// In a small frame of this stream.
    Joining(u32),
    /// In a frame that stays as it is, or in a block of headers. No frame may be put there.
    Passing,
}

impl Default for SmallFrames {
    fn default() -> Self {
        Self {
            out: Vec::new(),
            stream_window: DEFAULT_WINDOW,
            streams: HashMap::new(),
            due: Vec::new(),
            reset: BTreeSet::new(),
            discarded: 0,
            discarded_stream: 0,
            place: Place::BetweenFrames,
        }
    }
}

impl SmallFrames {
    /// Takes the next piece from the peer.
    pub(super) fn receive(&mut self, piece: Piece<'_>) {
        match (piece, self.place) {
            (Piece::Head(head), Place::BetweenFrames) if self.is_joined(head) => {
                self.place = Place::Joining(head.stream);
            }
            (Piece::Payload(bytes), Place::Joining(id)) => self.join(id, bytes),
            (Piece::End(_), Place::Joining(_)) => self.place = Place::BetweenFrames,

            (Piece::Head(head), _) => self.begin_passing(head),
            (Piece::Payload(bytes), _) => self.out.extend_from_slice(bytes),
            (Piece::End(head), _) => {
                let has_headers = matches!(head.kind, HEADERS | PUSH_PROMISE | CONTINUATION);
                if !has_headers || head.flags & END_HEADERS != 0 {
                    self.place = Place::BetweenFrames;
                }
            }
        }
    }

    /// Passes on what a reader may be waiting for. Call it when no further bytes are at hand.
    pub(super) fn flush(&mut self) {
        if self.place == Place::Passing {
            return;
        }

        for id in self.due.drain(..) {
            if let Some(stream) = self.streams.get_mut(&id)
                && stream.unconfirmed <= self.stream_window as usize / 2
            {
                stream.pass_on(id, &mut self.out);
            }
        }

        while self.discarded >= FREE_LEN {
            let length = self.discarded.min(JOINED_LEN);
            data_head(self.discarded_stream, length).write_to(&mut self.out);
            self.out.resize(self.out.len() + length, 0);
            self.discarded -= length;
        }
    }

    /// Passes on the bytes of all streams, because the connection ends.
    pub(super) fn flush_all(&mut self) {
        if self.place != Place::Passing {
            for (id, stream) in &mut self.streams {
                stream.pass_on(*id, &mut self.out);
            }
        }
    }

    /// Returns whether [`Self::flush`] may have something to pass on.
    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty() || self.discarded >= FREE_LEN
    }

    /// Notes that h2 has extended the window of a stream, whose reader has therefore read as much.
    pub(super) fn note_window_update(&mut self, id: u32, increment: u32) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.unconfirmed = stream.unconfirmed.saturating_sub(increment as usize);
            if !stream.joined.is_empty() {
                self.due.push(id);
            }
        }
    }

    /// Notes that h2 has reset a stream.
    pub(super) fn note_reset(&mut self, id: u32) {
        if let Some(stream) = self.streams.remove(&id) {
            self.discard(id, stream.joined.len());
        }

        self.reset.insert(id);
        if self.reset.len() > FOLLOWED_MAX {
            self.reset.pop_first();
        }
    }

    fn is_joined(&mut self, head: Head) -> bool {
        let is_small = head.kind == DATA && head.flags == 0 && head.length < FREE_LEN;
        is_small && (self.reset.contains(&head.stream) || self.follow(head.stream).is_some())
    }

    /// Returns the state of an open stream, if there is room for it.
    fn follow(&mut self, id: u32) -> Option<&mut Stream> {
        if self.streams.len() < FOLLOWED_MAX && id != 0 && !self.reset.contains(&id) {
            Some(self.streams.entry(id).or_default())
        } else {
            self.streams.get_mut(&id)
        }
    }

    fn join(&mut self, id: u32, bytes: &[u8]) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return self.discard(id, bytes.len());
        };

        if stream.joined.is_empty() {
            self.due.push(id);
        }
        stream.joined.extend_from_slice(bytes);
        if stream.joined.len() >= JOINED_LEN {
            stream.pass_on(id, &mut self.out);
        }
    }

    fn discard(&mut self, id: u32, length: usize) {
        if length > 0 {
            self.discarded += length;
            self.discarded_stream = id;
        }
    }

    fn begin_passing(&mut self, head: Head) {
        self.flush();
        if head.kind == GOAWAY {
            self.flush_all();
        }

        // The frames of one stream keep their order.
        if self.place != Place::Passing && matches!(head.kind, DATA | HEADERS | RST_STREAM) {
            if let Some(stream) = self.streams.get_mut(&head.stream) {
                stream.pass_on(head.stream, &mut self.out);
            }

            if head.kind == RST_STREAM || head.flags & END_STREAM != 0 {
                self.streams.remove(&head.stream);
            } else if head.kind == DATA
                && let Some(stream) = self.follow(head.stream)
            {
                stream.unconfirmed = stream.unconfirmed.saturating_add(head.length);
            }
        }

        head.write_to(&mut self.out);
        self.place = Place::Passing;
    }
}

impl Stream {
    fn pass_on(&mut self, id: u32, out: &mut Vec<u8>) {
        let joined = std::mem::take(&mut self.joined);
        if !joined.is_empty() {
            data_head(id, joined.len()).write_to(out);
            out.extend_from_slice(&joined);
            self.unconfirmed = self.unconfirmed.saturating_add(joined.len());
        }
    }
}

fn data_head(stream: u32, length: usize) -> Head {
    Head {
        length,
        kind: DATA,
        flags: 0,
        stream,
    }
}
