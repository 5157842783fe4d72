//! The entries of the Raft log: batches of commands, and the rule for entries that this release
//! cannot read.
//!
//! An entry is a format byte and the commands in postcard. A release that adds a command
//! puts [`NEWER`] and its own name before the entries that contain it: an older node stops there,
//! because its state would differ from then on. Nodes write no other entries, so any other bytes
//! have no effect, on any node. Stored logs can contain such bytes.
//!
//! The notes of the commands and the details of their rows follow them. Both are optional.

use callboard_registry::{Command, HasRows as _, Note, entry_beginning, known_entry};

/// The first byte of an entry: the format version.
const FORMAT: u8 = 3;
/// The first bytes of an entry that only newer releases can read. The length of the release's name
/// in one byte, the name and the content follow.
const NEWER: &[u8] = b"\x04callboard\0";
/// The bytes before the notes: too many for a random suffix to begin with them.
const NOTES: &[u8] = b"\0notes\0\x01";
/// The name of this release.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The entry at which every node hashes its registry: an empty batch with a suffix.
pub(crate) const COMPARE: &[u8] = &[FORMAT, 0, b'h', b'a', b's', b'h'];

/// Why an entry cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreadable {
    /// Another release can read it.
    #[error(
        "the log entry needs callboard {0:?} or later, and this is {RELEASE}; upgrade this node"
    )]
    NeedsRelease(String),
    /// No release can read it.
    #[error("not a log entry: {0}")]
    Malformed(String),
}

/// Encodes a batch of commands.
pub(crate) fn encode(batch: &[Command]) -> postcard::Result<Vec<u8>> {
    let commands: Vec<&Command> = batch.iter().map(Command::plain).collect();
    let mut entry = postcard::to_io(&commands, entry_beginning(batch, NEWER, FORMAT))?;
    if batch.iter().any(|command| command.note().is_some()) {
        entry.extend_from_slice(NOTES);
        entry = postcard::to_io(&batch.iter().map(Command::note).collect::<Vec<_>>(), entry)?;
    }
    batch.append_details(&mut entry);
    Ok(entry)
}

/// Decodes a batch of commands. The result depends on the bytes and the release only.
pub(crate) fn decode(entry: &[u8]) -> Result<Vec<Command>, Unreadable> {
    decode_with_suffix(entry).map(|(batch, _)| batch)
}

/// Whether the entry begins with the name of the release that it needs.
pub(crate) fn names_release(entry: &[u8]) -> bool {
    entry.starts_with(NEWER)
}

/// Decodes a batch, and returns the bytes after it, by which the proposing node recognizes the
/// entry.
pub(crate) fn decode_with_suffix(entry: &[u8]) -> Result<(Vec<Command>, &[u8]), Unreadable> {
    let entry = known_entry(entry, NEWER);
    if let Some((length, rest)) = entry.strip_prefix(NEWER).and_then(<[u8]>::split_first) {
        let release = rest.get(..usize::from(*length)).unwrap_or(rest);
        return Err(Unreadable::NeedsRelease(
            String::from_utf8_lossy(release).into_owned(),
        ));
    }
    match entry.split_first() {
        Some((&FORMAT, batch)) => postcard::take_from_bytes(batch)
            .map(with_notes)
            .map(with_details)
            .map_err(|error| Unreadable::Malformed(error.to_string())),
        Some((format, _)) => Err(Unreadable::Malformed(format!(
            "format {format} is unknown, expected {FORMAT}"
        ))),
        None => Err(Unreadable::Malformed("it is empty".to_owned())),
    }
}

/// Adds the notes that follow a batch. Unreadable ones count as a suffix, because a node that
/// does not know a note must apply the batch too.
fn with_notes((batch, rest): (Vec<Command>, &[u8])) -> (Vec<Command>, &[u8]) {
    match rest
        .strip_prefix(NOTES)
        .map(postcard::take_from_bytes::<Vec<Option<Note>>>)
    {
        Some(Ok((notes, suffix))) if notes.len() == batch.len() => (
            batch
                .into_iter()
                .zip(notes)
                .map(|(command, note)| command.with_note(note))
                .collect(),
            suffix,
        ),
        _ => (batch, rest),
    }
}

fn with_details((mut batch, rest): (Vec<Command>, &[u8])) -> (Vec<Command>, &[u8]) {
    let suffix = batch.read_details(rest);
    (batch, suffix)
}

/// An entry as a newer release would write it.
#[cfg(test)]
pub(crate) fn of_release(release: &str) -> Vec<u8> {
    let length = u8::try_from(release.len()).unwrap();
    [NEWER, &[length], release.as_bytes(), b"content"].concat()
}
