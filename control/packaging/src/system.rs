//! Writes files and runs other programs, with errors that name them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

/// Removes a directory with its contents, if it exists.
pub(crate) fn empty(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)
            .with_context(|| format!("emptying {}", directory.display()))?;
    }
    Ok(())
}

/// Writes a file of the package.
pub(crate) fn write(root: &Path, path: &str, bytes: &[u8], mode: u32) -> Result<()> {
    let path = root.join(path);
    let written = path
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(&path, bytes));
    let written = written.and_then(|()| fs::set_permissions(&path, Permissions::from_mode(mode)));
    written.with_context(|| format!("writing {}", path.display()))
}

/// The standard output of a command that succeeds.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("starting {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A `tar` command that leaves out times and local permissions, so that equal files give an equal
/// archive.
pub(crate) fn tar(owner: &str, archive: &Path, directory: &Path) -> Command {
    let mut command = Command::new("tar");
    command.args([
        "--sort=name",
        "--mtime=@0",
        "--numeric-owner",
        "--mode=u=rwX,go=rX",
        "--owner",
        owner,
        "--group",
        owner,
    ]);
    command
        .arg("--file")
        .arg(archive)
        .arg("--directory")
        .arg(directory);
    command
}

/// Copies a file, or the contents of a directory, and creates the directories above the copy.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))?;
    }
    output(Command::new("cp").arg("-rT").arg(from).arg(to)).map(drop)
}

/// The cargo that runs this program.
pub(crate) fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Fails unless `program` runs. `package` is the Debian package that contains it.
pub(crate) fn require(program: &str, package: &str) -> Result<()> {
    output(Command::new(program).arg("--version"))
        .with_context(|| format!("{program} is needed; install the package {package}"))
        .map(drop)
}

/// The SHA-256 digest of a file, in hexadecimal.
pub(crate) fn sha256(file: &Path) -> Result<String> {
    let listed = output(Command::new("sha256sum").arg(file))?;
    // A backslash begins the line if the name of the file needs escapes.
    let digest = listed.trim_start_matches('\\').get(..64);
    Ok(digest.context("sha256sum printed no digest")?.to_owned())
}
