//! The snapshots of one cluster in a directory: their ages, and how many stay.
//!
//! File names have the id of the cluster: a server that starts anew with empty data never deletes
//! the snapshots that could restore it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use callboard_cluster::acl;
use callboard_common::consul::VERSION;
use callboard_common::private_files;
use callboard_proto::{clock, rfc3339};
use callboard_registry::{Registry, snapshot};
use rustix::fs::statvfs;

const COMPLETE: &str = "snap";
/// The extension of a file while [`private_files::replace_with`] writes it.
const INCOMPLETE: &str = "new";
/// Beside the log, the older snapshots of a series may fill one part in so many of the disk.
const DISK_PARTS: u64 = 10;

pub(super) struct Series {
    pub(super) directory: PathBuf,
    pub(super) datacenter: String,
    /// The id of the cluster.
    pub(super) cluster: String,
    /// The number of snapshots to keep; 0 keeps all.
    pub(super) retain: usize,
    /// The directory of the log, unless that is in memory.
    pub(super) data_dir: Option<PathBuf>,
}

/// A file of a series.
pub(super) struct Saved {
    pub(super) time: SystemTime,
    pub(super) path: PathBuf,
    bytes: u64,
}

impl Series {
    fn prefix(&self) -> String {
        let id: String = self.cluster.chars().take(8).collect();
        format!("callboard-{}-{id}-", self.datacenter)
    }

    /// Lists the files with an `extension`, newest first. Only names of the generated form count, so
    /// a copy that an operator has renamed is left out.
    fn files(&self, extension: &str) -> io::Result<Vec<Saved>> {
        // The name ends with a time such as `20260131T235959Z`.
        let prefix = self.prefix();
        let is_time =
            |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0") == "00000000T000000Z";
        let is_own = |path: &Path| {
            let time = path
                .file_stem()
                .and_then(|stem| stem.to_str()?.strip_prefix(&prefix));
            time.is_some_and(is_time) && path.extension().is_some_and(|found| found == extension)
        };

        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };

        let mut files = Vec::new();
        for entry in entries {
            let path = entry?.path();
            if !is_own(&path) {
                continue;
            }
            let metadata = match path.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            files.push(Saved {
                time: metadata.modified()?,
                bytes: metadata.len(),
                path,
            });
        }
        files.sort_by(|one, other| (other.time, &other.path).cmp(&(one.time, &one.path)));
        Ok(files)
    }

    /// The snapshots, newest first. Those that a wrong clock has dated in the future get the present
    /// time, in their order. Otherwise they would pass for newer than all that follow.
    pub(super) fn snapshots(&self) -> io::Result<Vec<Saved>> {
        let mut files = self.files(COMPLETE)?;
        let mut time = SystemTime::now();
        for file in &mut files {
            let ahead = file.time.duration_since(time).unwrap_or_default();
            if clock::is_wrong(ahead.as_secs().cast_signed()) {
                time -= Duration::from_secs(1);
                File::open(&file.path)?.set_modified(time)?;
                file.time = time;
            }
        }
        Ok(files)
    }

    /// Saves a snapshot, and returns its path. Old ones are deleted only when it is on disk.
    pub(super) fn save(&self, registry: &Registry) -> io::Result<PathBuf> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let older = self.snapshots()?;
        let path = self.free_path();

        // A server stops when it cannot write its log.
        let disk = statvfs(&self.directory)?;
        let (room, mut budget) = if self.is_beside_log()? {
            let free = disk.f_bavail * disk.f_frsize;
            (free / 2, disk.f_blocks * disk.f_frsize / DISK_PARTS)
        } else {
            (u64::MAX, u64::MAX)
        };
        let written = private_files::replace_with(&path, |to| {
            let to = &mut Bounded { to, room };
            snapshot::write(registry, VERSION, &self.cluster, to).map_err(|error| match error {
                snapshot::SnapshotError::Read(error) => error,
                error => io::Error::other(error),
            })
        });

        // Incomplete files go also after a failure: they may be what has filled the disk.
        let incomplete = self.files(INCOMPLETE)?;
        let cleared = incomplete
            .iter()
            .try_for_each(|it| fs::remove_file(&it.path));
        written.and(cleared)?;

        budget = budget.saturating_sub(path.metadata()?.len());
        for (newer, file) in (1..).zip(older) {
            let fits = file.bytes <= budget && (self.retain == 0 || newer < self.retain);
            budget = budget.saturating_sub(file.bytes);
            if !fits {
                fs::remove_file(&file.path)?;
            }
        }
        Ok(path)
    }

    /// Whether the log needs the same file system.
    fn is_beside_log(&self) -> io::Result<bool> {
        let Some(data_dir) = &self.data_dir else {
            return Ok(false);
        };
        Ok(data_dir.metadata()?.dev() == self.directory.metadata()?.dev())
    }

    /// Two restores may follow each other within a second.
    fn free_path(&self) -> PathBuf {
        let mut seconds = acl::now().as_secs().cast_signed();
        loop {
            let time = rfc3339::format_seconds(seconds).replace(['-', ':'], "");
            let name = format!("{}{time}.{COMPLETE}", self.prefix());
            let path = self.directory.join(name);
            if !path.exists() {
                return path;
            }
            seconds += 1;
        }
    }
}

/// Fails after so many bytes.
struct Bounded<'a> {
    to: &'a mut dyn Write,
    room: u64,
}

impl Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() as u64 > self.room {
            let reason = "it would take more than half of the free space, which the log needs";
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        let written = self.to.write(bytes)?;
        self.room -= written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(directory: &Path) -> Series {
        Series {
            directory: directory.to_owned(),
            datacenter: "dc1".to_owned(),
            cluster: "a".to_owned(),
            retain: 2,
            data_dir: None,
        }
    }

    fn paths(series: &Series) -> Vec<PathBuf> {
        let files = series.snapshots().unwrap();
        files.into_iter().map(|file| file.path).collect()
    }

    #[test]
    fn only_a_name_with_a_time_belongs_to_the_series() {
        let directory = tempfile::tempdir().unwrap();
        let names = [
            "callboard-dc1-a-20261228T120000Z.snap",
            "callboard-dc1-a-before-moving-AZ.snap",
            "callboard-dc1-a-20261228T120000Z.snap.gz",
            "callboard-dc1-b-20261228T120000Z.snap",
        ];
        for name in &names {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let found = paths(&series(directory.path()));
        assert_eq!(found, [directory.path().join(names[0])]);
    }

    #[test]
    fn a_snapshot_from_the_future_is_older_than_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let series = series(directory.path());
        let future = directory
            .path()
            .join("callboard-dc1-a-20991228T120000Z.snap");
        let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
        File::create(&future)
            .unwrap()
            .set_modified(tomorrow)
            .unwrap();

        let next = series.save(&Registry::default()).unwrap();
        assert_eq!(paths(&series), [next, future.clone()]);
        series.save(&Registry::default()).unwrap();
        assert!(!future.exists());
    }

    #[test]
    fn beside_the_log_older_snapshots_stay_within_a_part_of_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let disk = statvfs(directory.path()).unwrap();
        let disk_bytes = disk.f_blocks * disk.f_frsize;

        let on_same_disk = tempfile::tempdir().unwrap();
        for (data_dir, kept) in [(Path::new("/dev"), 2), (on_same_disk.path(), 1)] {
            let series = Series {
                data_dir: Some(data_dir.to_owned()),
                ..series(directory.path())
            };
            // The file is sparse.
            let large = File::create(series.free_path()).unwrap();
            large.set_len(disk_bytes / DISK_PARTS).unwrap();
            series.save(&Registry::default()).unwrap();
            assert_eq!(paths(&series).len(), kept);
        }
    }
}
