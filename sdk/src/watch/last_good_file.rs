//! The cache file of a service: the last response of the registry, for a start while no server
//! responds.
//!
//! A file contains a magic number, the format version, a checksum (XXH3-64) and the unchanged
//! response. It is written to a temporary file, synced and renamed, so that a reader sees either
//! the old or the new one, even after a power failure. Written at most once per second in the
//! background. `fallback` decides when the file is used.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::query::escape;
use tempfile::NamedTempFile;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;
use twox_hash::XxHash3_64;

use super::cache_bound::{InUse, prune};
use crate::net::Tasks;

const MAGIC: &[u8; 8] = b"CBRDLAST";
const VERSION: u32 = 1;

// The offsets of the little-endian numbers that follow the magic number.
const VERSION_AT: usize = MAGIC.len();
/// The checksum covers everything after it.
const CHECKSUM_AT: usize = VERSION_AT + 4;
const INDEX_AT: usize = CHECKSUM_AT + 8;
/// Milliseconds since 1970.
const SAVED_AT: usize = INDEX_AT + 8;
const HEADER_LEN: usize = SAVED_AT + 8;

const WRITE_EVERY: Duration = Duration::from_secs(1);

/// The standard library can neither set nor read who has access to a file on Windows.
#[cfg(feature = "tls")]
const NOT_PRIVATE: &str = "private cache files are not supported on Windows";

/// Why a cache file cannot be used. The file stays as it is until the next response replaces it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// Reading or writing failed.
    #[error("{doing} {path}")]
    Io {
        /// The operation that was attempted.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not a cache file, or it was truncated or changed.
    #[error("{path}: {what}")]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        what: &'static str,
    },
    /// The file was written by a later version.
    #[error("{path}: format version {version}; this program supports up to {VERSION}")]
    Version {
        /// The file.
        path: PathBuf,
        /// Its format version.
        version: u32,
    },
}

/// Returns the conversion of an I/O error for `map_err`.
fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io {
        doing,
        path: path.to_owned(),
        source,
    }
}

/// A response of the registry, as stored in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastGood {
    /// The index of the response.
    pub index: Index,
    /// The unchanged body.
    pub body: Bytes,
    saved_ms: u64,
}

impl LastGood {
    /// Builds the entry from a response that has just arrived.
    #[must_use]
    pub(crate) fn now(index: Index, body: Bytes) -> Self {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self {
            index,
            body,
            saved_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Returns when the response arrived.
    #[must_use]
    pub(crate) fn saved(&self) -> SystemTime {
        UNIX_EPOCH
            .checked_add(Duration::from_millis(self.saved_ms))
            .unwrap_or_else(SystemTime::now)
    }

    fn encode(&self) -> Vec<u8> {
        let mut file = Vec::with_capacity(HEADER_LEN + self.body.len());
        file.extend_from_slice(MAGIC);
        file.extend_from_slice(&VERSION.to_le_bytes());
        file.extend_from_slice(&[0; 8]);
        file.extend_from_slice(&self.index.0.to_le_bytes());
        file.extend_from_slice(&self.saved_ms.to_le_bytes());
        file.extend_from_slice(&self.body);

        let checksum = XxHash3_64::oneshot(&file[INDEX_AT..]);
        file[CHECKSUM_AT..INDEX_AT].copy_from_slice(&checksum.to_le_bytes());
        file
    }

    /// Checks and decodes the contents of a file. `path` is only for errors.
    fn decode(file: Vec<u8>, path: &Path) -> Result<Self, StoreError> {
        let corrupt = |what| StoreError::Corrupt {
            path: path.to_owned(),
            what,
        };
        let Some(header) = file.first_chunk().filter(|_| file.starts_with(MAGIC)) else {
            return Err(corrupt("not a cache file of this program"));
        };

        // The version comes first, because a later format may have another checksum.
        let version = u32::from_le_bytes(header_field(header, VERSION_AT));
        if version != VERSION {
            return Err(StoreError::Version {
                path: path.to_owned(),
                version,
            });
        }

        let checksum = u64::from_le_bytes(header_field(header, CHECKSUM_AT));
        if XxHash3_64::oneshot(&file[INDEX_AT..]) != checksum {
            return Err(corrupt("wrong checksum"));
        }

        Ok(Self {
            index: Index(u64::from_le_bytes(header_field(header, INDEX_AT))),
            saved_ms: u64::from_le_bytes(header_field(header, SAVED_AT)),
            body: Bytes::from(file).slice(HEADER_LEN..),
        })
    }
}

fn header_field<const LEN: usize>(header: &[u8; HEADER_LEN], offset: usize) -> [u8; LEN] {
    std::array::from_fn(|byte| header[offset + byte])
}

/// The location of the cache file of one service.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    path: PathBuf,
}

impl Store {
    /// Returns the location for a service in a directory, which need not exist. `datacenter`
    /// separates the files of several datacenters; it may be empty.
    #[must_use]
    pub(crate) fn new(folder: &Path, datacenter: &str, service: &str) -> Self {
        let service = service.to_ascii_lowercase();
        let readable: String = escape(&service).to_string().chars().take(80).collect();
        // The hash distinguishes datacenters, and names that are equal after truncation.
        let sum = XxHash3_64::oneshot(format!("{datacenter}\0{service}").as_bytes());
        Self {
            path: folder.join(format!("{readable}-{sum:016x}.last")),
        }
    }

    /// Returns the location if this system can keep the file from other users.
    #[cfg(feature = "tls")]
    pub(crate) fn for_private_data(self) -> Option<Self> {
        if cfg!(windows) {
            warn!(path = %self.path.display(), "{NOT_PRIVATE}; continuing without this one");
            return None;
        }
        Some(self)
    }

    /// Returns the path of the file.
    #[cfg(feature = "tls")]
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file; none if it does not exist.
    ///
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub(crate) fn load(&self) -> Result<Option<LastGood>, StoreError> {
        self.decode(std::fs::read(&self.path))
    }

    /// Reads a file on which security depends; none if it does not exist.
    ///
    /// # Errors
    /// As [`Self::load`], and when another user owns the file or has access to it.
    #[cfg(feature = "tls")]
    pub(crate) fn load_private(&self) -> Result<Option<LastGood>, StoreError> {
        self.decode(read_private(&self.path))
    }

    fn decode(&self, read: io::Result<Vec<u8>>) -> Result<Option<LastGood>, StoreError> {
        match read {
            Ok(file) => LastGood::decode(file, &self.path).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(StoreError::Io {
                doing: "reading",
                path: self.path.clone(),
                source,
            }),
        }
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// When the file cannot be written; the old file stays.
    pub(crate) fn save(&self, response: &LastGood) -> Result<(), StoreError> {
        let directory = self.path.parent().expect("the file is in a directory");
        create_private_directory(directory).map_err(io_error("creating", directory))?;

        let is_new = !self.path.exists();
        self.replace(directory, response)
            .map_err(io_error("replacing", &self.path))?;

        // Sync the directory to make the rename durable.
        #[cfg(unix)]
        std::fs::File::open(directory)
            .and_then(|directory| directory.sync_all())
            .map_err(io_error("syncing", directory))?;

        // Only a new file makes the directory grow.
        if is_new {
            prune(directory).map_err(io_error("removing unused files from", directory))?;
        }
        Ok(())
    }

    /// Writes a temporary file and renames it, so that a reader never sees a partial file. Only its
    /// owner can read it, because the catalog may be visible only with a token.
    fn replace(&self, directory: &Path, response: &LastGood) -> io::Result<()> {
        let mut file = NamedTempFile::with_suffix_in(".tmp", directory)?;
        file.write_all(&response.encode())?;
        file.as_file().sync_data()?;
        file.persist(&self.path)?;
        Ok(())
    }

    /// Starts to write responses in the background.
    pub(crate) fn start(self, tasks: &Tasks) -> Writer {
        let (sender, receiver) = watch::channel(None);
        let end = CancellationToken::new();
        tasks.spawn(self.write_behind(receiver, end.clone()));
        Writer {
            sender,
            _end: end.drop_guard(),
        }
    }

    /// Saves the latest response, at most once in [`WRITE_EVERY`]. `end` cuts that pause short.
    async fn write_behind(
        self,
        mut updates: watch::Receiver<Option<LastGood>>,
        end: CancellationToken,
    ) {
        let _in_use = InUse::new(&self.path);
        // Ends with the watch that sends the responses, after the last one is written.
        while updates.changed().await.is_ok() {
            let Some(response) = updates.borrow_and_update().clone() else {
                continue;
            };

            let store = self.clone();
            let saved = tokio::task::spawn_blocking(move || store.save(&response)).await;
            if let Ok(Err(error)) = saved {
                warn!(
                    error = crate::error::chain(&error),
                    "could not write cache file"
                );
            }

            // Only the latest response of a burst is written.
            end.run_until_cancelled(tokio::time::sleep(WRITE_EVERY))
                .await;
        }
    }
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Reads a file, unless another user owns it or has access to it.
#[cfg(all(unix, feature = "tls"))]
fn read_private(path: &Path) -> io::Result<Vec<u8>> {
    use std::io::Read as _;
    use std::os::unix::fs::MetadataExt as _;

    // The open file is checked, so that it cannot be exchanged between the check and the read.
    let mut file = std::fs::File::open(path)?;
    let metadata = file.metadata()?;
    let owner = metadata.uid();
    let mode = metadata.mode() & 0o777;
    if owner != rustix::process::geteuid().as_raw() || mode & 0o077 != 0 {
        let reason =
            format!("it has owner {owner} and mode {mode:o}, but must be private to this user");
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }

    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(all(windows, feature = "tls"))]
fn read_private(_path: &Path) -> io::Result<Vec<u8>> {
    Err(io::Error::new(io::ErrorKind::Unsupported, NOT_PRIVATE))
}

/// Accepts responses to be written.
pub(crate) struct Writer {
    sender: watch::Sender<Option<LastGood>>,
    _end: DropGuard,
}

impl Writer {
    pub(crate) fn write(&self, response: LastGood) {
        self.sender.send_replace(Some(response));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_saved_response_is_loaded() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::new(&folder.path().join("deeper"), "dc1", "Web/1");
        assert!(store.load().unwrap().is_none());
        let response = LastGood::now(Index(7), Bytes::from_static(b"[]"));
        store.save(&response).unwrap();
        assert_eq!(store.load().unwrap(), Some(response));
        assert!(
            Store::new(folder.path(), "dc2", "web").path()
                != Store::new(folder.path(), "", "web").path()
        );
        let names: Vec<_> = std::fs::read_dir(store.path().parent().unwrap())
            .unwrap()
            .flatten()
            .collect();
        assert_eq!(names.len(), 1, "a temporary file remains: {names:?}");
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt as _;
            let mode = names[0].metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "only its owner can read it");
        }
        let blocked = Store::new(folder.path(), "", "blocked");
        std::fs::create_dir_all(blocked.path().join("x")).unwrap();
        assert!(
            blocked
                .save(&LastGood::now(Index(1), Bytes::new()))
                .is_err()
        );
        let strays = std::fs::read_dir(folder.path()).unwrap().flatten();
        assert!(
            !strays
                .map(|file| file.path())
                .any(|path| path.extension().is_some_and(|end| end == "tmp"))
        );
        let long = Store::new(folder.path(), "", &"ü".repeat(256));
        long.save(&LastGood::now(Index(1), Bytes::new())).unwrap();
    }

    #[test]
    fn unused_files_are_bounded_and_the_useful_ones_stay() {
        let folder = tempfile::tempdir().unwrap();
        let store = |name: &str| Store::new(folder.path(), "", name);
        let empty = LastGood::now(Index(1), Bytes::from_static(b"[]"));
        let _in_use = InUse::new(store("watched").path());
        store("watched").save(&empty).unwrap();
        store("listed")
            .save(&LastGood::now(Index(1), vec![b' '; 200].into()))
            .unwrap();
        let foreign = folder.path().join("notes.txt");
        std::fs::write(&foreign, "").unwrap();
        for name in 0..2000 {
            std::fs::write(store(&name.to_string()).path(), empty.encode()).unwrap();
        }
        store("next").save(&empty).unwrap();
        assert!(folder.path().read_dir().unwrap().count() < 1024);
        assert!(
            store("watched").path().exists() && store("listed").path().exists() && foreign.exists()
        );
    }

    #[test]
    fn a_later_format_version_is_an_error() {
        let mut file = LastGood::now(Index(7), Bytes::new()).encode();
        file[8] = 2;
        let error = LastGood::decode(file, Path::new("x")).unwrap_err();
        assert!(matches!(error, StoreError::Version { version: 2, .. }));
    }

    proptest! {
        #[test]
        fn any_damage_is_detected(body: Vec<u8>, at: prop::sample::Index, bit in 0u8..8, cut: prop::sample::Index) {
            let file = LastGood::now(Index(7), Bytes::from(body)).encode();
            let mut flipped = file.clone();
            flipped[at.index(file.len())] ^= 1 << bit;
            prop_assert!(LastGood::decode(flipped, Path::new("x")).is_err());
            let cut = file[..cut.index(file.len())].to_vec();
            prop_assert!(LastGood::decode(cut, Path::new("x")).is_err());
        }
    }
}
