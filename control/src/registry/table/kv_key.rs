//! A key in the table of keys.

use std::borrow::Borrow;

use callboard_proto::text::Text;

/// A key with a copy of its first 16 bytes, which decide many comparisons without a cache miss. Ordered as its text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::registry) struct KvKey {
    /// Big-endian, filled with zeros.
    head: (u64, u64),
    text: Text,
}

impl From<Text> for KvKey {
    fn from(text: Text) -> KvKey {
        let (mut head, length) = ([0; 16], text.len().min(16));
        head[..length].copy_from_slice(&text.as_bytes()[..length]);
        let head = u128::from_be_bytes(head);
        KvKey { head: ((head >> 64) as u64, head as u64), text }
    }
}

impl Borrow<str> for KvKey {
    fn borrow(&self) -> &str {
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_are_ordered_as_their_texts(shared in "a{0,18}", one in "[\\x00aé]{0,4}", other in "[\\x00aé]{0,4}") {
            let (one, other) = (Text::from(format!("{shared}{one}")), Text::from(format!("{shared}{other}")));
            prop_assert_eq!(KvKey::from(one.clone()).cmp(&KvKey::from(other.clone())), one.cmp(&other));
        }
    }
}
