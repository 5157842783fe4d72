//! Optional, named fields after a message or a file whose own fields are positional.
//!
//! postcard writes no names, so a further field breaks its readers. But every release stops reading
//! after the last field that it knows. So new fields follow there, as one JSON object: a reader
//! skips the names that it does not know, and uses defaults for those that are missing.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first bytes of an appendix: too many for a random suffix to begin with them.
const MARK: &[u8] = b"\0fields\0";

/// Writes fields after the bytes of a message.
pub fn append(message: &mut Vec<u8>, fields: &impl Serialize) {
    message.extend_from_slice(MARK);
    serde_json::to_writer(message, fields).expect("fields are plain data and always encode");
}

/// Reads the fields from the bytes that follow a message, and returns the bytes after them.
///
/// Unreadable fields count as none, because a release without them accepts the message too.
#[must_use]
pub fn take<T: DeserializeOwned>(rest: &[u8]) -> (Option<T>, &[u8]) {
    let Some(encoded) = rest.strip_prefix(MARK) else {
        return (None, rest);
    };
    let mut values = serde_json::Deserializer::from_slice(encoded).into_iter();
    match values.next() {
        Some(Ok(fields)) => (Some(fields), &encoded[values.byte_offset()..]),
        Some(Err(_)) | None => (None, rest),
    }
}
