//! The compressed tar files: the programs for any Linux, and the Helm chart.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::package::{PACKAGES, VERSION};
use crate::system::{copy, output, tar, write};

/// Directories of a Debian package, and their places below `/usr/local`.
const PLACES: [(&str, &str); 6] = [
    ("usr/bin", "bin"),
    ("usr/share/doc", "share/doc"),
    ("usr/share/man", "share/man"),
    ("usr/share/bash-completion", "share/bash-completion"),
    ("usr/share/fish", "share/fish"),
    (
        "usr/share/zsh/vendor-completions",
        "share/zsh/site-functions",
    ),
];

/// Packs the files of both Debian packages, which were assembled in `draft`, for `/usr/local`.
/// Returns the path of the archive.
pub(crate) fn programs(draft: &Path, architecture: &str) -> Result<PathBuf> {
    let name = format!("callboard_{VERSION}_linux_{architecture}");
    let root = draft.join(&name);
    for package in &PACKAGES {
        for (from, to) in PLACES {
            copy(&draft.join(package.name).join(from), &root.join(to))?;
        }
        let unit = format!("lib/systemd/system/{}.service", package.name);
        write(&root, &unit, package.installed_unit().as_bytes(), 0o644)?;
    }

    compress(draft, &name, &format!("{name}.tar.gz"))
}

/// Packs the chart in `draft`, and returns the path of the archive. Helm's format is a tar file of
/// a directory with the chart's name, so Helm itself is not needed.
pub(crate) fn chart(draft: &Path) -> Result<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("chart");
    copy(&source, &draft.join("callboard"))?;
    compress(draft, "callboard", &format!("callboard-{VERSION}.tgz"))
}

/// Packs a directory of `draft` as a file beside it.
fn compress(draft: &Path, directory: &str, file: &str) -> Result<PathBuf> {
    let archive = draft.join(file);
    output(tar("0", &archive, draft).args(["--create", "--gzip", directory]))?;
    Ok(archive)
}
