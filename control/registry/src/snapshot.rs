//! Reads and writes snapshots: a registry as a gzipped tar of `meta.json`, `state.bin` and
//! `SHA256SUMS`.
//!
//! Both directions are streamed. The checksums come last, so a reader must not act on the state
//! before [`read`] has returned. How a snapshot replaces the present state is decided elsewhere.

use std::cell::Cell;
use std::io::{self, BufReader, BufWriter, Read, Write};

use callboard_proto::text::clip;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{CheckpointError, RESTORE_MAX, Registry};

/// The largest unpacked size of everything but the state, in bytes.
const ENVELOPE_MAX: u64 = 1 << 20;
/// The size of buffers, in bytes.
const BUFFER: usize = 64 << 10;
/// A tar archive consists of blocks of this size.
const BLOCK: u64 = 512;
const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";
/// The field of `meta.json` that has the API version if `Version` is a number.
const API_VERSION: &str = "APIVersion";

/// The contents of `meta.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SnapshotMeta {
    /// Identifies the state.
    #[serde(rename = "ID")]
    pub id: String,
    /// The index of the state.
    pub index: u64,
    /// The length of the state, in bytes.
    pub size: u64,
    /// The format of the state.
    pub format: u8,
    /// The API version of the node that wrote the snapshot.
    pub version: String,
    /// The id of the cluster that saved it; empty if it is not known.
    #[serde(default)]
    pub cluster: String,
}

/// Why an archive is rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The archive is truncated, or not a gzipped tar.
    #[error("the archive cannot be read: {0}")]
    Read(#[from] io::Error),
    /// The archive contains an unknown file, or one file twice.
    #[error("the archive holds {0:?}, which is not part of a snapshot")]
    Surplus(String),
    /// A file is missing.
    #[error("the archive holds no {0}")]
    Missing(&'static str),
    /// A file does not match its checksum.
    #[error("{0} does not match its checksum; the archive is damaged")]
    Sum(&'static str),
    /// There is data after the end of the archive.
    #[error("further bytes follow the archive")]
    Trailing,
    /// The archive is too large.
    #[error("the state in the archive has more than {RESTORE_MAX} bytes")]
    TooLarge,
    /// `meta.json` is invalid.
    #[error("{META}: {0}")]
    Meta(#[from] serde_json::Error),
    /// `state.bin` is invalid.
    #[error("{STATE}: {0}")]
    State(#[from] CheckpointError),
}

/// Writes a state as an archive: a gzipped tar of the metadata, the state and their checksums.
/// Equal states give equal bytes.
///
/// # Errors
/// When writing fails.
pub fn write(
    registry: &Registry,
    version: &str,
    cluster: &str,
    to: &mut dyn Write,
) -> Result<(), SnapshotError> {
    // The pieces of an unfinished restore are no part of a backup.
    let registry = Registry {
        staged: None,
        ..registry.clone()
    };

    // The tar header and the metadata need the size of the state before its bytes. To keep the
    // state out of memory, it is encoded twice, the first time only to measure it.
    let mut measured = Measured::default();
    registry.write_to(&mut measured)?;
    let index = registry.index().0;
    let size = measured.size;
    let format = measured.format.unwrap_or_default();
    let meta = SnapshotMeta {
        id: format!("callboard-{index}"),
        index,
        size,
        format,
        version: version.to_owned(),
        cluster: cluster.to_owned(),
    };
    let meta = encode_meta(&meta)?;

    let mut tar = tar::Builder::new(GzEncoder::new(to, Compression::fast()));
    tar.append(&header(META, meta.len() as u64)?, meta.as_slice())?;

    // The builder takes contents only from a reader, so this entry is written by hand: its header,
    // the state, and zeros up to the next block.
    tar.get_mut().write_all(header(STATE, size)?.as_bytes())?;
    let mut state = BufWriter::with_capacity(BUFFER, Summed::new(tar.get_mut()));
    registry.write_to(&mut state)?;
    let state = state
        .into_inner()
        .map_err(io::IntoInnerError::into_error)?
        .sum
        .finish();
    io::copy(
        &mut io::repeat(0).take(size.next_multiple_of(BLOCK) - size),
        tar.get_mut(),
    )?;

    let sums = format!(
        "{}  {META}\n{}  {STATE}\n",
        HEXLOWER.encode(digest(&SHA256, &meta).as_ref()),
        HEXLOWER.encode(state.as_ref())
    );
    tar.append(&header(SUMS, sums.len() as u64)?, sums.as_bytes())?;
    Ok(tar.into_inner()?.finish()?.flush()?)
}

/// Consul's command and Go library verify the archive, and need a number as `Version`.
fn encode_meta(meta: &SnapshotMeta) -> serde_json::Result<Vec<u8>> {
    let mut meta = serde_json::to_value(meta)?;
    meta[API_VERSION] = std::mem::replace(&mut meta["Version"], 1.into());
    serde_json::to_vec(&meta)
}

/// A stored snapshot may have the API version as its `Version`.
fn parse_meta(bytes: &[u8]) -> serde_json::Result<SnapshotMeta> {
    let mut meta: serde_json::Map<_, _> = serde_json::from_slice(bytes)?;
    if let Some(version) = meta.remove(API_VERSION) {
        meta.insert("Version".to_owned(), version);
    }
    serde_json::from_value(meta.into())
}

/// Reads a snapshot archive, verifies its checksums and returns its metadata. `take_state` gets the
/// size and the bytes of the state before they are verified, so the caller must not let them
/// take effect until this has succeeded.
///
/// # Errors
/// Says what is wrong with the archive, or is the error of `take_state`.
pub fn read<E: From<SnapshotError>>(
    archive: &mut dyn Read,
    mut take_state: impl FnMut(u64, &mut dyn Read) -> Result<(), E>,
) -> Result<SnapshotMeta, E> {
    // A small archive may unpack to any size, so the bytes besides the state are limited.
    let bytes_allowed = Cell::new(ENVELOPE_MAX);
    let mut unpacked = GzDecoder::new(BufReader::with_capacity(BUFFER, archive));
    let mut tar = tar::Archive::new(Bounded {
        from: &mut unpacked,
        left: &bytes_allowed,
    });

    let mut meta = None;
    let mut state = None;
    let mut sums = None;
    for entry in tar.entries().map_err(SnapshotError::Read)? {
        let mut entry = entry.map_err(SnapshotError::Read)?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let size = entry.size();
        // Each of the three files may appear once; a second one is surplus.
        let read = match path.as_str() {
            META if meta.is_none() => entry
                .take(ENVELOPE_MAX)
                .read_to_end(meta.insert(Vec::new()))
                .map(drop),
            SUMS if sums.is_none() => entry
                .take(ENVELOPE_MAX)
                .read_to_end(sums.insert(Vec::new()))
                .map(drop),
            STATE if meta.as_deref().is_some_and(is_of_consul) => Err(io::Error::other(
                "it is a snapshot of Consul; restore it into a Consul server, and copy the data \
                 from there with `callboard import consul -from ADDRESS`",
            )),
            STATE if size > RESTORE_MAX => return Err(SnapshotError::TooLarge.into()),
            STATE if state.is_none() => {
                bytes_allowed.set(bytes_allowed.get() + size);
                let mut summed = Summed::new(&mut entry);
                take_state(size, &mut summed)?;
                // The checksum needs the bytes that the caller has left unread, too.
                io::copy(&mut summed, &mut io::sink()).map(|_| state = Some(summed.sum.finish()))
            }
            _ => return Err(SnapshotError::Surplus(clip(&path)).into()),
        };
        read.map_err(SnapshotError::Read)?;
    }

    // Read to the very end, where gzip's own checksum is.
    io::copy(&mut tar.into_inner(), &mut io::sink()).map_err(SnapshotError::Read)?;
    let trailing_bytes = unpacked
        .into_inner()
        .read(&mut [0])
        .map_err(SnapshotError::Read)?;
    if trailing_bytes > 0 {
        return Err(SnapshotError::Trailing.into());
    }

    let meta = meta.ok_or(SnapshotError::Missing(META))?;
    let state = state.ok_or(SnapshotError::Missing(STATE))?;
    let sums = sums.ok_or(SnapshotError::Missing(SUMS))?;
    let sums = String::from_utf8_lossy(&sums);
    // The lines have the form that `sha256sum` writes: the sum, two spaces, the name.
    for (name, sum) in [(META, digest(&SHA256, &meta)), (STATE, state)] {
        let listed = sums
            .lines()
            .filter_map(|line| line.split_once("  "))
            .find(|(_, of)| *of == name);
        if listed.is_none_or(|(listed, _)| listed != HEXLOWER.encode(sum.as_ref())) {
            return Err(SnapshotError::Sum(name).into());
        }
    }
    Ok(parse_meta(&meta).map_err(SnapshotError::Meta)?)
}

/// Validates an archive and the state in it. Keys need no memory.
///
/// # Errors
/// Says what is wrong with the archive.
pub fn verify(archive: &mut dyn Read) -> Result<SnapshotMeta, SnapshotError> {
    // Damage to the archive is reported first, because it explains an invalid state.
    let mut validity = Ok(());
    let meta = read(archive, |_, state| {
        validity = match Registry::read_without_keys(state).map(drop) {
            Err(CheckpointError::Io(error)) => return Err(SnapshotError::Read(error)),
            validity => validity,
        };
        Ok(())
    })?;
    validity?;
    Ok(meta)
}

/// Whether `meta.json` has the Raft term of Consul's snapshots, and no format of a state.
fn is_of_consul(meta: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(meta)
        .is_ok_and(|meta| meta["Term"].is_u64() && meta["Format"].is_null())
}

fn header(name: &str, size: u64) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_size(size);
    header.set_mode(0o600);
    header.set_mtime(0);
    header.set_cksum();
    Ok(header)
}

/// The length and the first byte of a written state.
#[derive(Default)]
struct Measured {
    size: u64,
    format: Option<u8>,
}

impl Write for Measured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.size += bytes.len() as u64;
        self.format = self.format.or(bytes.first().copied());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Computes the checksum of the bytes that pass.
struct Summed<T> {
    inner: T,
    sum: Context,
}

impl<T> Summed<T> {
    fn new(inner: T) -> Summed<T> {
        Summed {
            inner,
            sum: Context::new(&SHA256),
        }
    }
}

impl<T: Read> Read for Summed<T> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.inner
            .read(to)
            .inspect(|read| self.sum.update(&to[..*read]))
    }
}

impl<T: Write> Write for Summed<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner
            .write(bytes)
            .inspect(|written| self.sum.update(&bytes[..*written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Fails after a number of bytes, which can be raised while the tar reader owns this.
struct Bounded<'a> {
    from: &'a mut dyn Read,
    left: &'a Cell<u64>,
}

impl Read for Bounded<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(to)?;
        let excess = || {
            io::Error::other(format!(
                "it has more than {ENVELOPE_MAX} bytes besides the state"
            ))
        };
        self.left.set(
            self.left
                .get()
                .checked_sub(read as u64)
                .ok_or_else(excess)?,
        );
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::{ChangedTopics, Command, KvCondition};

    fn registry() -> Registry {
        let mut registry = Registry::default();
        for n in 0..50_u8 {
            let key = format!("key/{n}").into();
            let value = Arc::from([n; 32]);
            let command = Command::KvSet {
                key,
                value,
                flags: 0,
                condition: KvCondition::Always,
            };
            registry.apply(command, &mut ChangedTopics::default());
        }
        registry
    }

    fn state(registry: &Registry) -> Vec<u8> {
        let mut state = Vec::new();
        registry.write_to(&mut state).unwrap();
        state
    }

    fn write(registry: &Registry, version: &str) -> Result<Vec<u8>, SnapshotError> {
        let mut archive = Vec::new();
        super::write(registry, version, "", &mut archive).map(|()| archive)
    }

    struct Unpacked {
        meta: SnapshotMeta,
        state: Vec<u8>,
    }

    fn read(mut archive: &[u8]) -> Result<Unpacked, SnapshotError> {
        let mut state = Vec::new();
        let meta = super::read(&mut archive, |_, from| {
            from.read_to_end(&mut state)
                .map(drop)
                .map_err(SnapshotError::Read)
        })?;
        Ok(Unpacked { meta, state })
    }

    #[test]
    fn a_written_snapshot_can_be_read() {
        let registry = registry();
        let archive = write(&registry, "1.2.3").unwrap();
        assert_eq!(archive[..2], [0x1f, 0x8b]);
        assert_eq!(archive, write(&registry, "1.2.3").unwrap());
        let unpacked = read(&archive).unwrap();
        assert_eq!(unpacked.state, state(&registry));
        assert_eq!(
            (unpacked.meta.index, &*unpacked.meta.version),
            (50, "1.2.3")
        );
    }

    #[test]
    fn an_archive_with_other_files_is_rejected() {
        let archive = write(&registry(), "1").unwrap();
        let with_more = [&archive[..], b"x"].concat();
        assert!(matches!(read(&with_more), Err(SnapshotError::Trailing)));
        assert!(matches!(read(b"junk"), Err(SnapshotError::Read(_))));
        assert!(matches!(read(b""), Err(SnapshotError::Read(_))));
        let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut header = tar::Header::new_ustar();
        header.set_size(1);
        tar.append_data(&mut header, "other", &b"x"[..]).unwrap();
        let other = tar.into_inner().unwrap().finish().unwrap();
        assert!(matches!(read(&other), Err(SnapshotError::Surplus(name)) if name == "other"));
        let empty = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let empty = empty.into_inner().unwrap().finish().unwrap();
        assert!(matches!(read(&empty), Err(SnapshotError::Missing(META))));
    }

    proptest! {
        /// A change or a truncation anywhere is rejected, or leaves the contents unchanged.
        #[test]
        fn a_damaged_archive_is_rejected(place in any::<prop::sample::Index>(), flip in 1u8.., cut: bool) {
            let registry = registry();
            let mut archive = write(&registry, "1").unwrap();
            let place = place.index(archive.len());
            if cut { archive.truncate(place) } else { archive[place] ^= flip }
            if let Ok(unpacked) = read(&archive) {
                prop_assert!(!cut, "cut at {}", place);
                prop_assert_eq!(unpacked.state, state(&registry));
            }
        }
    }
}
