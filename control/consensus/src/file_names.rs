//! The names of the files of the log and of checkpoints.
//!
//! A file counts as one of them only if it has exactly such a name. Operators keep their own files
//! in the same directory, and those are never read, moved or deleted.

/// The file that every directory with a log has.
pub(crate) const LOG: &str = "log.redb";
/// The next [`LOG`], while it is written.
pub(crate) const UNFINISHED_LOG: &str = "log-redb.new";
/// The two copies of the manifest.
pub(crate) const MANIFESTS: [&str; 2] = ["log-a.meta", "log-b.meta"];
/// The mark of the end of the log.
pub(crate) const END_MARK: &str = "log-end.meta";
/// Follows the name of a segment that was set aside.
pub(crate) const DAMAGED: &str = ".damaged";

/// The name of a segment of the log.
pub(crate) fn segment_name(segment: u64) -> String {
    format!("log-{segment:010}.wal")
}

/// The number of the segment with a name.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    number(name, segment_name)
}

/// The name of the checkpoint that ends at an index. The width is fixed, so names sort in numeric
/// order.
pub(crate) fn checkpoint_name(index: u64) -> String {
    format!("state-{index:020}.ckpt")
}

pub(crate) fn is_checkpoint(name: &str) -> bool {
    number(name, checkpoint_name).is_some()
}

/// The name under which a checkpoint that cannot be read is kept.
pub(crate) fn damaged_checkpoint_name(name: &str) -> String {
    name.replace(".ckpt", ".bad")
}

/// The name of a checkpoint while it is written.
pub(crate) fn unfinished_checkpoint_name(serial: u64) -> String {
    format!("state-{serial}.tmp")
}

pub(crate) fn is_unfinished_checkpoint(name: &str) -> bool {
    number(name, unfinished_checkpoint_name).is_some()
}

/// Whether a file belongs to a log of the current format.
pub(crate) fn is_log_file(name: &str) -> bool {
    segment_number(name.strip_suffix(DAMAGED).unwrap_or(name)).is_some()
        || MANIFESTS.contains(&name)
        || [END_MARK, UNFINISHED_LOG].contains(&name)
}

/// Whether a file belongs to a log of any format, or is a checkpoint.
pub(crate) fn is_log_or_checkpoint(name: &str) -> bool {
    let is_damaged = number(name, |index| {
        damaged_checkpoint_name(&checkpoint_name(index))
    })
    .is_some();
    name == LOG
        || is_log_file(name)
        || is_checkpoint(name)
        || is_unfinished_checkpoint(name)
        || is_damaged
}

/// The number for which `name_of` gives `name`.
fn number(name: &str, name_of: fn(u64) -> String) -> Option<u64> {
    name.trim_matches(|c: char| !c.is_ascii_digit())
        .parse()
        .ok()
        .filter(|number| name_of(*number) == name)
}
