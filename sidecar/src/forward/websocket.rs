//! Follows the frames of a WebSocket (RFC 6455 section 5.2), so that a stop can close it in its own
//! protocol. Pure.

/// The close frame with the status 1001, "going away", for a client.
pub(super) const CLOSE_TO_CLIENT: &[u8] = &[0x88, 0x02, 0x03, 0xe9];
/// The same for a server, which requires a mask. The payload is ours, so the key need not be secret.
pub(super) const CLOSE_TO_SERVER: &[u8] = &[0x88, 0x82, 0, 0, 0, 0, 0x03, 0xe9];

/// The position in the frames that one side sends.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// The part of a frame's header that has arrived.
    header: Vec<u8>,
    payload_left: u64,
    /// Whether nothing after the present frame is passed on.
    pub(super) is_last: bool,
}

impl Frames {
    /// Moves past bytes that were sent, and returns how many of them are passed on.
    pub(super) fn advance(&mut self, mut bytes: &[u8]) -> usize {
        let sent = bytes.len();
        while let Some((&first, rest)) = bytes.split_first() {
            if self.is_last && self.is_between_frames() {
                break;
            }
            if self.payload_left > 0 {
                let skipped = self.payload_left.min(bytes.len() as u64);
                self.payload_left -= skipped;
                bytes = &bytes[skipped as usize..];
                continue;
            }

            self.header.push(first);
            bytes = rest;
            if let Some(length) = payload_length(&self.header) {
                self.payload_left = length;
                self.header.clear();
            }
        }
        sent - bytes.len()
    }

    /// Returns whether another frame may follow now.
    pub(super) fn is_between_frames(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0
    }
}

/// Returns the length of a frame's payload; none while its header is incomplete.
fn payload_length(header: &[u8]) -> Option<u64> {
    let second = *header.get(1)?;
    let mask_bytes = if second & 0x80 == 0 { 0 } else { 4 };
    let short_length = second & 0x7f;
    let length_bytes = match short_length {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    if header.len() < 2 + length_bytes + mask_bytes {
        return None;
    }

    if length_bytes == 0 {
        return Some(short_length.into());
    }
    let digits = header[2..2 + length_bytes].iter();
    Some(digits.fold(0, |length, byte| (length << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_frame_is_found_however_its_bytes_are_split() {
        let headers: [(&[u8], usize); 5] = [
            (&[0x89, 0], 0),
            (&[0x81, 5], 5),
            (&[0x81, 0x85, 1, 2, 3, 4], 5),
            (&[0x82, 126, 1, 0], 256),
            (&[0x82, 0xff, 0, 0, 0, 0, 0, 1, 0, 0, 1, 2, 3, 4], 65_536),
        ];
        for (header, length) in headers {
            let frame = [header, &vec![0x7f; length]].concat();
            let mut frames = Frames::default();
            for (position, byte) in frame.iter().enumerate() {
                assert_eq!(frames.is_between_frames(), position == 0, "{header:?}");
                frames.advance(&[*byte]);
            }
            assert!(frames.is_between_frames(), "{header:?}");

            frames.advance(&[&frame[..], &frame, CLOSE_TO_SERVER].concat());
            assert!(frames.is_between_frames(), "{header:?}");
        }
    }
}
