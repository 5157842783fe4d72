//! The end of a script's output, within the `output_max` of its check.

use std::collections::VecDeque;

/// Keeps the last bytes of a stream and counts all of them.
#[derive(Debug)]
pub(super) struct Tail {
    kept: VecDeque<u8>,
    max: usize,
    total: u64,
}

impl Tail {
    /// Builds the buffer for a stream of which at most `max` bytes are kept.
    pub(super) fn new(max: usize) -> Tail {
        Tail {
            kept: VecDeque::new(),
            max,
            total: 0,
        }
    }

    /// Adds the next bytes of the stream.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len() as u64;
        let bytes = &bytes[bytes.len().saturating_sub(self.max)..];
        let over = (self.kept.len() + bytes.len()).saturating_sub(self.max);
        self.kept.drain(..over);
        self.kept.extend(bytes);
    }

    /// Returns the end of the stream as text. If bytes were dropped, the first line says how many
    /// were kept.
    pub(super) fn into_text(self) -> String {
        let kept = self.kept.len();
        let is_truncated = self.total > kept as u64;

        let mut bytes = Vec::from(self.kept);
        if is_truncated {
            // The cut may have split a character, of which at most three bytes can remain.
            let torn = bytes
                .iter()
                .take(3)
                .take_while(|byte| (*byte & 0xC0) == 0x80)
                .count();
            bytes.drain(..torn);
        }

        let text = String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into());
        if is_truncated {
            format!("Captured {kept} of {} bytes\n...\n{text}", self.total)
        } else {
            text
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tail(max: usize, parts: &[&str]) -> String {
        let mut tail = Tail::new(max);
        for part in parts {
            tail.push(part.as_bytes());
        }
        tail.into_text()
    }

    #[test]
    fn the_end_is_kept_with_the_number_of_bytes() {
        assert_eq!(tail(4, &[]), "");
        assert_eq!(tail(4, &["ab", "cd"]), "abcd");
        assert_eq!(tail(4, &["ab", "cde"]), "Captured 4 of 5 bytes\n...\nbcde");
        assert_eq!(tail(4, &["abcdefgh"]), "Captured 4 of 8 bytes\n...\nefgh");
        assert_eq!(tail(2, &["aé!"]), "Captured 2 of 4 bytes\n...\n!");
    }

    proptest! {
        #[test]
        fn the_tail_is_the_end_of_the_whole(parts in proptest::collection::vec("[a-z]{0,20}", 0..8), max in 1usize..40) {
            let whole = parts.concat();
            let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
            let text = tail(max, &parts);
            let end = &whole[whole.len().saturating_sub(max)..];
            if whole.len() > max {
                prop_assert_eq!(text, format!("Captured {max} of {} bytes\n...\n{end}", whole.len()));
            } else {
                prop_assert_eq!(text, end);
            }
        }
    }
}
