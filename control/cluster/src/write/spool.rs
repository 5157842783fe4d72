//! Keeps the pieces of a restore in a file of the data directory until the last one has arrived.
//!
//! The file has no name and vanishes with its last piece, or with the process: the log makes the
//! pieces durable.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use callboard_registry::{Piece, Spool, StoredPiece};
use parking_lot::Mutex;
use tracing::warn;

/// The spool of a node. Without a directory, pieces stay in memory.
#[derive(Debug, Default)]
pub(crate) struct FileSpool {
    directory: Option<PathBuf>,
    file: Mutex<Weak<Mutex<File>>>,
    is_unwritable: AtomicBool,
    /// Why a piece could not be read back.
    failure: Arc<OnceLock<String>>,
}

#[derive(Debug)]
struct PieceInFile {
    file: Arc<Mutex<File>>,
    offset: u64,
    length: usize,
    hash: u32,
    failure: Arc<OnceLock<String>>,
}

impl FileSpool {
    pub(crate) fn new(directory: Option<PathBuf>) -> FileSpool {
        FileSpool {
            directory,
            ..FileSpool::default()
        }
    }

    /// Fails once a piece was lost: this node may have refused a restore that the others applied.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |reason| {
            Err(io::Error::other(format!(
                "reading a piece of a restore: {reason}"
            )))
        })
    }

    fn write(&self, bytes: &[u8]) -> io::Result<Option<PieceInFile>> {
        let Some(directory) = &self.directory else {
            return Ok(None);
        };
        let mut current = self.file.lock();
        let file = match current.upgrade() {
            Some(file) => file,
            None => Arc::new(Mutex::new(tempfile::tempfile_in(directory)?)),
        };
        *current = Arc::downgrade(&file);
        let mut locked = file.lock();
        let offset = locked.seek(SeekFrom::End(0))?;
        locked.write_all(bytes)?;
        drop(locked);
        let length = bytes.len();
        let hash = crc32fast::hash(bytes);
        Ok(Some(PieceInFile {
            file,
            offset,
            length,
            hash,
            failure: self.failure.clone(),
        }))
    }
}

impl Spool for FileSpool {
    fn store(&self, piece: Piece) -> Arc<dyn StoredPiece> {
        let written = self.write(&piece.0);
        let is_logged = self.is_unwritable.swap(written.is_err(), Ordering::Relaxed);
        match written {
            Ok(Some(stored)) => return Arc::new(stored),
            Err(error) if !is_logged => {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "spooling a restore failed; keeping it in memory"
                );
            }
            Ok(None) | Err(_) => {}
        }
        Arc::new(piece)
    }
}

impl PieceInFile {
    fn read(&self) -> io::Result<Piece> {
        let mut file = self.file.lock();
        let mut bytes = vec![0; self.length];
        file.seek(SeekFrom::Start(self.offset))?;
        file.read_exact(&mut bytes)?;
        if crc32fast::hash(&bytes) != self.hash {
            return Err(io::Error::other("it does not match its checksum"));
        }
        Ok(Piece(bytes.into()))
    }
}

impl StoredPiece for PieceInFile {
    fn load(&self) -> io::Result<Piece> {
        self.read()
            .inspect_err(|error| _ = self.failure.get_or_init(|| error.to_string()))
    }
}
