//! A key in the table of keys.

use callboard_proto::text::Text;

/// The longest key that needs no memory of its own, in bytes.
const HEAD_MAX: usize = 23;

/// A key whose first bytes lie in the table itself, where comparing and copying them causes no
/// cache miss. Ordered as its text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KvKey {
    /// Big-endian: the first bytes, filled with zeros, and their number.
    head: (u64, u64, u64),
    /// The whole key, if it is longer.
    long: Option<Text>,
}

impl KvKey {
    fn new(text: &str, whole: impl FnOnce() -> Text) -> KvKey {
        let mut head = [[0; 8]; 3];
        let length = text.len().min(HEAD_MAX);
        let bytes = head.as_flattened_mut();
        bytes[..length].copy_from_slice(&text.as_bytes()[..length]);
        bytes[HEAD_MAX] = length as u8;
        KvKey {
            head: head.map(u64::from_be_bytes).into(),
            long: (text.len() > HEAD_MAX).then(whole),
        }
    }
}

impl From<&Text> for KvKey {
    fn from(text: &Text) -> KvKey {
        KvKey::new(text, || text.clone())
    }
}

impl From<&str> for KvKey {
    fn from(text: &str) -> KvKey {
        KvKey::new(text, || text.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_are_ordered_as_their_texts(shared in "a{0,25}", one in "[\\x00aé]{0,4}", other in "[\\x00aé]{0,4}") {
            let one = Text::from(format!("{shared}{one}"));
            let other = Text::from(format!("{shared}{other}"));
            prop_assert_eq!(KvKey::from(&one).cmp(&KvKey::from(&*other)), one.cmp(&other));
        }
    }
}
