//! A file of lines that is rotated by size and age.
//!
//! A rotated file has the nanoseconds since 1970 in its name. The oldest files beyond the
//! configured number are removed.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use crate::config::LogFile;

/// The width of the time in a name. A date or a counter in the name of another program's file is
/// shorter.
const TIME_DIGITS: usize = 19;

/// The open file.
pub(super) struct RotatedFile {
    settings: LogFile,
    mode: u32,
    file: File,
    inode: u64,
    started: Instant,
}

impl Write for RotatedFile {
    /// Writes one line, which arrives as a whole.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let is_full = |length: u64| {
            self.settings
                .bytes_max
                .is_some_and(|max| length > 0 && length + line.len() as u64 > max)
        };
        match self.settings.path.metadata() {
            Ok(found) if found.ino() == self.inode => {
                if found.is_file()
                    && (is_full(found.len()) || self.started.elapsed() >= self.settings.age_max)
                {
                    self.rotate()?;
                }
            }
            // Another program, such as logrotate, has moved or deleted the file.
            _ => *self = RotatedFile::open(&self.settings, self.mode)?,
        }
        self.file.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl RotatedFile {
    /// Opens the file for appending. New files get the permissions `mode`, less the umask.
    pub(super) fn open(settings: &LogFile, mode: u32) -> io::Result<RotatedFile> {
        if let Some(directory) = settings.path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        let file = File::options()
            .append(true)
            .create(true)
            .mode(mode)
            .open(&settings.path)?;
        let inode = file.metadata()?.ino();
        Ok(RotatedFile {
            settings: settings.clone(),
            mode,
            file,
            inode,
            started: Instant::now(),
        })
    }

    /// Renames the file and starts a new one.
    fn rotate(&mut self) -> io::Result<()> {
        let path = &self.settings.path;
        let now = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        std::fs::rename(path, rotated_name(path, now.as_nanos()))?;
        *self = RotatedFile::open(&self.settings, self.mode)?;
        if let Some(kept) = self.settings.kept {
            let old = rotated_files(&self.settings.path)?;
            for path in &old[..old.len().saturating_sub(kept)] {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// The name of a rotated file: `name-TIME.ending`.
fn rotated_name(path: &Path, time: u128) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let ending = path
        .extension()
        .map(|ending| format!(".{}", ending.to_string_lossy()))
        .unwrap_or_default();
    path.with_file_name(format!("{stem}-{time:0TIME_DIGITS$}{ending}"))
}

/// The regular files whose names [`rotated_name`] gives for `path`, oldest first.
fn rotated_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let stem = format!(
        "{}-",
        path.file_stem().unwrap_or_default().to_string_lossy()
    );
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let time = name
            .to_str()
            .and_then(|name| name.strip_prefix(&stem)?.get(..TIME_DIGITS)?.parse().ok());
        if time.is_some_and(|time| rotated_name(path, time).ends_with(&name))
            && entry.file_type()?.is_file()
        {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_full_file_is_rotated_and_the_oldest_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("below/a.log");
        let age_max = Duration::from_secs(3600);
        let settings = LogFile {
            path: path.clone(),
            bytes_max: Some(10),
            age_max,
            kept: Some(2),
        };
        let mut file = RotatedFile::open(&settings, 0o600).unwrap();
        for number in 0..5 {
            file.write_all(format!("line {number}\n").as_bytes())
                .unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "line 4\n");
        let old: Vec<String> = rotated_files(&path)
            .unwrap()
            .iter()
            .map(|path| std::fs::read_to_string(path).unwrap())
            .collect();
        assert_eq!(old, ["line 2\n", "line 3\n"]);
        std::fs::remove_file(&path).unwrap();
        file.write_all(b"again\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "again\n");
    }

    #[test]
    fn rotation_removes_only_its_own_files() {
        let folder = tempfile::tempdir().unwrap();
        let others = [
            "20261228.snap",
            "20261228.log",
            "20261228120000.log",
            "2.log",
            "2",
            "1700000000000000000.log.gz",
        ]
        .map(|end| folder.path().join(format!("callboard-{end}")));
        for path in &others {
            std::fs::write(path, "other").unwrap();
        }
        std::fs::create_dir(folder.path().join("callboard-1700000000000000000.log")).unwrap();
        let logs = [
            "callboard.jsonl",
            "callboard.log",
            "callboard",
            "callboard.log.1",
        ]
        .map(|name| folder.path().join(name));
        for path in &logs {
            let settings = LogFile {
                path: path.clone(),
                bytes_max: Some(1),
                age_max: Duration::MAX,
                kept: Some(2),
            };
            let mut file = RotatedFile::open(&settings, 0o600).unwrap();
            (0..5).for_each(|_| file.write_all(b"line\n").unwrap());
        }
        for path in &others {
            assert!(path.exists(), "{}", path.display());
        }
        assert_eq!(
            std::fs::read_dir(folder.path()).unwrap().count(),
            others.len() + 1 + 3 * logs.len()
        );
    }
}
