//! Bounds a cache directory, in which every name that was ever watched would leave a file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// The maximum number of cache files in a directory that this process does not use.
const UNUSED_MAX: usize = 1024;
/// A file up to this size holds no instance.
const EMPTY_BYTES: u64 = 64;

/// The number of users of each file. Several clients may share a directory.
static IN_USE: Mutex<BTreeMap<PathBuf, usize>> = Mutex::new(BTreeMap::new());

/// Protects a file from [`prune`] until it is dropped.
pub(super) struct InUse(PathBuf);

impl InUse {
    pub(super) fn new(path: &Path) -> Self {
        *IN_USE.lock().entry(path.to_owned()).or_default() += 1;
        Self(path.to_owned())
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let mut in_use = IN_USE.lock();
        if let Some((path, users @ 2..)) = in_use.remove_entry(&self.0) {
            in_use.insert(path, users - 1);
        }
    }
}

/// Removes a quarter of the unused files if there are too many: those without instances first, then
/// the oldest.
pub(super) fn prune(directory: &Path) -> io::Result<()> {
    let mut unused: Vec<PathBuf> = directory
        .read_dir()?
        .map(|file| Ok(file?.path()))
        .collect::<io::Result<_>>()?;
    unused.retain(|path| {
        let is_cache_file = path.extension() == Some("last".as_ref());
        is_cache_file && !IN_USE.lock().contains_key(path)
    });
    if unused.len() <= UNUSED_MAX {
        return Ok(());
    }

    // The least useful files come first.
    unused.sort_by_cached_key(|path| {
        let file = path.metadata().ok()?;
        let has_instances = file.len() > EMPTY_BYTES;
        Some((has_instances, file.modified().ok()))
    });
    unused.truncate(unused.len() - UNUSED_MAX * 3 / 4);

    for path in &unused {
        // Another process that shares the directory may have removed the file already.
        if let Err(error) = std::fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}
