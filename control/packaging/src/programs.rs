//! Directories with both binaries, and checks that they hold what a file's name will promise.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::package::{PACKAGES, VERSION};
use crate::system::output;

/// The directories with the binaries.
pub(crate) struct Programs {
    pub(crate) packed: PathBuf,
    /// Binaries that run on this machine, to print their manual pages and completion scripts.
    pub(crate) native: PathBuf,
}

/// Fails unless both binaries in `directory` are for `architecture`, which is amd64 or arm64.
pub(crate) fn check_architecture(directory: &Path, architecture: &str) -> Result<()> {
    for package in &PACKAGES {
        let path = directory.join(package.name);
        let mut header = [0; 20];
        File::open(&path)
            .and_then(|mut file| file.read_exact(&mut header))
            .with_context(|| format!("reading {}", path.display()))?;

        // The last two of these bytes are the field `e_machine` of ELF.
        let found = match header {
            [0x7f, b'E', b'L', b'F', .., 62, 0] => "amd64",
            [0x7f, b'E', b'L', b'F', .., 183, 0] => "arm64",
            _ => "another system",
        };
        ensure!(
            found == architecture,
            "{} is for {found}, not for {architecture}",
            path.display()
        );
    }
    Ok(())
}

/// Runs both binaries in `directory`, and fails unless they have the version of the sources.
pub(crate) fn check_version(directory: &Path) -> Result<()> {
    for package in &PACKAGES {
        let path = directory.join(package.name);
        let printed = output(Command::new(&path).arg("--version"))?;
        let mut words = printed.split([' ', '\n', '+', ',']);
        ensure!(
            words.any(|word| word.trim_start_matches('v') == VERSION),
            "{} is {:?}, but the sources are version {VERSION}; build it again",
            path.display(),
            printed.trim()
        );
    }
    Ok(())
}
