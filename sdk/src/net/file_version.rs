//! Notices that a file has changed, without reading it. For everything that follows a file: TLS
//! files, and the settings of our own programs.

use std::fs::Metadata;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

/// Changes with the content or the permissions of a file, also when a link to it is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileVersion {
    length: u64,
    modified: Option<SystemTime>,
    /// The inode and the time of its change, because tools may preserve the time of modification.
    #[cfg(unix)]
    inode: (u64, i64, i64),
}

impl FileVersion {
    /// The present version of a file. One that cannot be examined has none, and reading it then
    /// reports the reason.
    #[must_use]
    pub fn of(path: &Path) -> Option<Self> {
        path.metadata().ok().as_ref().map(Self::from)
    }
}

impl From<&Metadata> for FileVersion {
    fn from(data: &Metadata) -> Self {
        Self {
            length: data.len(),
            modified: data.modified().ok(),
            #[cfg(unix)]
            inode: (data.ino(), data.ctime(), data.ctime_nsec()),
        }
    }
}
