//! Finds the frames in one direction of an HTTP/2 connection, however its bytes arrive (RFC 9113
//! section 4.1). It checks nothing, because h2 does.

/// The first bytes of a client.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of every window until a frame changes it.
pub(super) const DEFAULT_WINDOW: u32 = 65_535;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const END_STREAM: u8 = 0x1;
pub(super) const END_HEADERS: u8 = 0x4;

const HEAD_LEN: usize = 9;
/// How much is kept of a frame that controls the connection. The fields of interest fit.
const CONTROL_MAX: usize = 64;

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

impl Head {
    fn read([high, middle, low, kind, flags, stream @ ..]: [u8; HEAD_LEN]) -> Self {
        Self {
            length: u32::from_be_bytes([0, high, middle, low]) as usize,
            kind,
            flags,
            stream: without_reserved_bit(stream),
        }
    }

    pub(super) fn write_to(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.length as u32).to_be_bytes()[1..]);
        out.extend_from_slice(&[self.kind, self.flags]);
        out.extend_from_slice(&self.stream.to_be_bytes());
    }
}

/// A step through a frame. Each frame has its head, any number of payloads, and its end.
#[derive(Debug, Clone, Copy)]
pub(super) enum Piece<'a> {
    Head(Head),
    Payload(&'a [u8]),
    End(Head),
}

/// The place in the frames.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    head: [u8; HEAD_LEN],
    head_filled: usize,
    payload_left: usize,
    control: Vec<u8>,
}

impl Scanner {
    /// Takes the next piece from the front of `bytes`; none if it needs more.
    pub(super) fn next<'a>(&mut self, bytes: &mut &'a [u8]) -> Option<Piece<'a>> {
        if self.head_filled < HEAD_LEN {
            let taken = take(bytes, HEAD_LEN - self.head_filled)?;
            self.head[self.head_filled..][..taken.len()].copy_from_slice(taken);
            self.head_filled += taken.len();
            if self.head_filled < HEAD_LEN {
                return None;
            }

            let head = Head::read(self.head);
            self.payload_left = head.length;
            self.control.clear();
            return Some(Piece::Head(head));
        }

        let head = Head::read(self.head);
        if self.payload_left == 0 {
            self.head_filled = 0;
            return Some(Piece::End(head));
        }

        let taken = take(bytes, self.payload_left)?;
        self.payload_left -= taken.len();
        if matches!(head.kind, SETTINGS | GOAWAY | WINDOW_UPDATE) {
            let kept = taken.len().min(CONTROL_MAX - self.control.len());
            self.control.extend_from_slice(&taken[..kept]);
        }
        Some(Piece::Payload(taken))
    }

    /// Returns the bytes of a header that has not arrived whole.
    pub(super) fn incomplete_head(&self) -> &[u8] {
        &self.head[..self.head_filled % HEAD_LEN]
    }

    /// At the end of a WINDOW_UPDATE, returns its increment.
    pub(super) fn increment(&self) -> u32 {
        let field = self.control.first_chunk();
        field.copied().map_or(0, without_reserved_bit)
    }

    /// At the end of a SETTINGS frame, returns the window of a stream that it states.
    pub(super) fn stream_window(&self) -> Option<u32> {
        let mut settings = self.control.as_chunks::<6>().0.iter().rev();
        settings.find_map(|setting| match *setting {
            [0, 4, value @ ..] => Some(u32::from_be_bytes(value)),
            _ => None,
        })
    }

    /// At the end of a GOAWAY, returns whether it is gRPC's complaint about pings (gRFC A8).
    pub(super) fn complains_of_pings(&self) -> bool {
        // The last processed stream comes before the code ENHANCE_YOUR_CALM and the reason.
        self.control.get(4..) == Some(b"\0\0\0\x0btoo_many_pings")
    }
}

/// Takes up to `max` bytes from the front; none if there are none.
fn take<'a>(bytes: &mut &'a [u8], max: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at(bytes.len().min(max));
    *bytes = rest;
    (!taken.is_empty()).then_some(taken)
}

fn without_reserved_bit(field: [u8; 4]) -> u32 {
    u32::from_be_bytes(field) & (u32::MAX >> 1)
}
