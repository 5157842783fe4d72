//! Files and directories with secrets: only their owner can read them.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// The files of a data directory, by name; those of the Raft log by their prefix.
const OWN: [&str; 16] = [
    "log.redb",
    "lock",
    "advertise-addr",
    "cluster-id",
    "client-agent.json",
    "members.json",
    "datacenters.json",
    "copies",
    "raft",
    "gossip.keys",
    "acl-tokens.json",
    "acl-tokens-configured.json",
    "acl-bootstrap-reset",
    "definitions.json",
    "local-state",
    "snapshots",
];
const OWN_PREFIX: &str = "state-";
/// The extensions of the files `log-*` of the Raft log.
const LOG_ENDINGS: [&str; 3] = [".wal", ".meta", ".wal.damaged"];
/// The directory for a log that was set aside, as `callboard-consensus` names it.
const OUTDATED: &str = "outdated";

/// Creates or empties a file that only its owner can read. An existing file with wider permissions
/// loses them first.
pub fn create(path: &Path) -> io::Result<File> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)?;
    // Not for a terminal or a pipe, such as /dev/stdout.
    if file.metadata()?.is_file() {
        restrict(&file.metadata()?.permissions(), |own| {
            file.set_permissions(own)
        })?;
        file.set_len(0)?;
    }
    Ok(file)
}

/// Replaces a file as a whole. It is on disk when this returns.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, |to| to.write_all(bytes))
}

/// As [`replace`], with the content that `write` produces.
pub fn replace_with<T>(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> io::Result<T> {
    let fresh = path.with_extension("new");
    let mut file = io::BufWriter::new(create(&fresh)?);
    let written = write(&mut file)?;
    file.into_inner()?.sync_all()?;
    rename(&fresh, path)?;
    Ok(written)
}

/// As [`replace`], on a thread of its own: a busy disk may take seconds.
pub async fn replace_aside(path: &Path, bytes: Vec<u8>) -> io::Result<()> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || replace(&path, &bytes))
        .await
        .map_err(io::Error::other)?
}

/// Renames a file that is on disk. The new name is on disk when this returns: otherwise a power
/// failure could bring the old file back.
pub fn rename(from: &Path, path: &Path) -> io::Result<()> {
    fs::rename(from, path)?;
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    File::open(folder)?.sync_all()
}

/// Creates a data directory, or takes the permissions of others from the files of an existing one.
/// The directory itself is restricted as well, unless it contains something else, for example a
/// socket or the log, which others may use.
pub fn secure_data_folder(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut shared = false;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let own = name.to_str().is_some_and(is_own);
        if own && entry.file_type()?.is_file() {
            restrict(&entry.metadata()?.permissions(), |own| {
                fs::set_permissions(entry.path(), own)
            })?;
        }
        shared |= !own;
    }

    let found = fs::metadata(folder)?.permissions();
    // The sticky bit marks a directory for all users, such as /tmp.
    if shared || found.mode() & 0o1000 != 0 {
        return Ok(());
    }
    restrict(&found, |own| fs::set_permissions(folder, own))
}

/// Whether a node writes an entry of this name into its data directory.
fn is_own(name: &str) -> bool {
    let is_log =
        name.starts_with("log-") && LOG_ENDINGS.iter().any(|ending| name.ends_with(ending));
    // A file is replaced by writing `name.new` first.
    is_log
        || OWN.contains(&name)
        || name.starts_with(OWN_PREFIX)
        || name.ends_with(".new")
        || name == OUTDATED
}

/// Removes the permissions of group and others, if there are any.
fn restrict(
    found: &Permissions,
    set: impl FnOnce(Permissions) -> io::Result<()>,
) -> io::Result<()> {
    match found.mode() & 0o777 {
        mode if mode & 0o077 == 0 => Ok(()),
        mode => set(Permissions::from_mode(mode & 0o700)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn write_public(path: &Path) {
        fs::write(path, "old").unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
    }

    #[test]
    fn the_folder_of_a_log_set_aside_is_known() {
        assert_eq!(OUTDATED, callboard_consensus::OUTDATED);
    }

    #[test]
    fn a_new_and_an_existing_file_are_private() {
        let folder = tempfile::tempdir().unwrap();
        let new = folder.path().join("new");
        let old = folder.path().join("old");
        write_public(&old);
        for path in [&new, &old] {
            create(path).unwrap().write_all(b"x").unwrap();
            assert_eq!(
                (mode(path), fs::read(path).unwrap()),
                (0o600, b"x".to_vec())
            );
        }
        write_public(&old);
        replace(&old, b"y").unwrap();
        assert_eq!(
            (mode(&old), fs::read(&old).unwrap()),
            (0o600, b"y".to_vec())
        );
    }

    #[test]
    fn a_data_folder_is_restricted_unless_others_use_it() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("a/data");
        secure_data_folder(&folder).unwrap();
        assert_eq!(mode(&folder), 0o700);
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        let log = folder.join("log.redb");
        let state = folder.join("state-1.ckpt");
        let pid = folder.join("node.pid");
        write_public(&log);
        write_public(&state);
        secure_data_folder(&folder).unwrap();
        assert_eq!(
            (mode(&folder), mode(&log), mode(&state)),
            (0o700, 0o600, 0o600)
        );
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        write_public(&pid);
        secure_data_folder(&folder).unwrap();
        assert_eq!((mode(&folder), mode(&pid)), (0o755, 0o644));
    }
}
