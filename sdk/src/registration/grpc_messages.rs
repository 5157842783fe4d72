//! Finds the ends of the messages in a gRPC body, so that a drain can end it between two. Pure.

/// A flag for compression, and the length in four bytes.
const PREFIX_BYTES: u8 = 5;

/// The position in one body.
#[derive(Debug, Default)]
pub(super) struct GrpcMessages {
    /// How much of a message's prefix has arrived.
    prefix_read: u8,
    /// The last four bytes of prefixes.
    length: u32,
    payload_left: usize,
}

impl GrpcMessages {
    /// Moves past `bytes`, or with `stops` only to the end of the present message. Returns how far.
    pub(super) fn advance(&mut self, bytes: &[u8], stops: bool) -> usize {
        let mut at = 0;
        while at < bytes.len() && !(stops && self.is_between_messages()) {
            if self.payload_left > 0 {
                let skipped = self.payload_left.min(bytes.len() - at);
                self.payload_left -= skipped;
                at += skipped;
                continue;
            }

            self.length = (self.length << 8) | u32::from(bytes[at]);
            self.prefix_read = (self.prefix_read + 1) % PREFIX_BYTES;
            at += 1;
            if self.prefix_read == 0 {
                self.payload_left = self.length as usize;
            }
        }
        at
    }

    pub(super) fn is_between_messages(&self) -> bool {
        self.prefix_read == 0 && self.payload_left == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_message_is_found_however_its_bytes_are_split() {
        let body = b"\x01\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x01d";
        for split in 0..=body.len() {
            let mut messages = GrpcMessages::default();
            assert_eq!(messages.advance(&body[..split], false), split);

            let end = split + messages.advance(&body[split..], true);
            assert_eq!(
                Some(end),
                [0, 8, 13, 19].into_iter().find(|at| *at >= split)
            );
        }
    }
}
