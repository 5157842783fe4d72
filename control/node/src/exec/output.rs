//! Splits the output of a program into pieces of bounded size, and bounds the whole. Pure.

/// The largest piece, in bytes, as with Consul.
pub(super) const PIECE_MAX: usize = 4 * 1024;
/// The maximum output of one program, in bytes: all of it passes through the Raft log.
pub(super) const OUTPUT_MAX: usize = 1 << 20;

/// Output that is not written yet.
#[derive(Debug)]
pub(super) struct Pending {
    bytes: Vec<u8>,
    /// How many more bytes are accepted.
    room: usize,
    max: usize,
    /// Whether output was dropped.
    is_cut: bool,
}

impl Pending {
    /// Accepts up to `max` bytes.
    pub(super) fn new(max: usize) -> Pending {
        Pending {
            bytes: Vec::new(),
            room: max,
            max,
            is_cut: false,
        }
    }

    /// Adds output. Beyond the bound it is dropped, with one note in its place.
    pub(super) fn push(&mut self, output: &[u8]) {
        let fits = output.len().min(self.room);
        self.bytes.extend_from_slice(&output[..fits]);
        self.room -= fits;
        if fits < output.len() && !self.is_cut {
            self.is_cut = true;
            let text = format!("\ncallboard: output beyond {} bytes is dropped\n", self.max);
            self.bytes.extend_from_slice(text.as_bytes());
        }
    }

    /// Removes a full piece, if there is one.
    pub(super) fn full_piece(&mut self) -> Option<Vec<u8>> {
        (self.bytes.len() >= PIECE_MAX).then(|| self.bytes.drain(..PIECE_MAX).collect())
    }

    /// Removes the next piece, full or not.
    pub(super) fn next_piece(&mut self) -> Option<Vec<u8>> {
        self.full_piece()
            .or_else(|| (!self.is_empty()).then(|| std::mem::take(&mut self.bytes)))
    }

    /// Whether everything was written.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn all_output_is_written_once_in_bounded_pieces(
            output in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..6000), 0..6),
            max in 0usize..20_000,
        ) {
            let mut pending = Pending::new(max);
            let mut pieces: Vec<Vec<u8>> = Vec::new();
            for part in &output {
                pending.push(part);
                while let Some(piece) = pending.full_piece() {
                    prop_assert_eq!(piece.len(), PIECE_MAX);
                    pieces.push(piece);
                }
            }
            while let Some(piece) = pending.next_piece() {
                prop_assert!((1..=PIECE_MAX).contains(&piece.len()));
                pieces.push(piece);
            }
            prop_assert!(pending.is_empty());
            let output = output.concat();
            let written = pieces.concat();
            if output.len() <= max {
                prop_assert_eq!(output, written);
            } else {
                let text = format!("\ncallboard: output beyond {max} bytes is dropped\n");
                prop_assert_eq!(&written[..max], &output[..max]);
                prop_assert_eq!(&written[max..], text.as_bytes());
            }
        }
    }
}
