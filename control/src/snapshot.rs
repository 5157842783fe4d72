//! Snapshots in memory. [`callboard_registry::snapshot`] streams them instead.

pub use callboard_registry::snapshot::{SnapshotError, SnapshotMeta};
use callboard_registry::{Registry, snapshot};

/// The largest archive that servers of earlier releases accept, in bytes.
#[deprecated(note = "the quota of the registry limits a snapshot")]
pub const ARCHIVE_MAX: usize = 256 << 20;
/// The largest state that is read into memory, in bytes.
const STATE_MAX: u64 = 1 << 30;

/// A validated archive.
#[derive(Debug)]
pub struct Unpacked {
    /// The contents of `meta.json`.
    pub meta: SnapshotMeta,
    /// The serialized state.
    pub state: Vec<u8>,
}

/// Writes a state as an archive.
///
/// # Errors
/// If the state cannot be encoded.
#[deprecated(note = "use `registry::snapshot::write`")]
pub fn write(registry: &Registry, version: &str) -> Result<Vec<u8>, SnapshotError> {
    let mut archive = Vec::new();
    snapshot::write(registry, version, &mut archive).map(|()| archive)
}

/// Reads and validates an archive and the state in it.
///
/// # Errors
/// Says what is wrong with the archive.
#[deprecated(note = "use `registry::snapshot::read`")]
pub fn read(mut archive: &[u8]) -> Result<Unpacked, SnapshotError> {
    let mut state = Vec::new();
    let meta = snapshot::read(&mut archive, |size, from| {
        if size > STATE_MAX {
            return Err(std::io::Error::other(format!(
                "the state has more than {STATE_MAX} bytes"
            ))
            .into());
        }
        from.read_to_end(&mut state)
            .map(drop)
            .map_err(SnapshotError::Read)
    })?;
    Registry::read_from(&mut state.as_slice())?;
    Ok(Unpacked { meta, state })
}
