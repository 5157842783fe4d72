//! Writes the build context of a container image: the files that its container file copies.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use pem::{EncodeConfig, LineEnding, Pem};

use crate::licences;
use crate::package::Package;
use crate::system::{copy, empty, output, write};

/// An engine looks up names such as that of `user: root`. Files for Consul's image also use `consul`.
const USERS: &str = "root:x:0:0::/:\ncallboard:x:65532:65532::/:\nconsul:x:65532:65532::/:\n";
const GROUPS: &str = "root:x:0:\ncallboard:x:65532:\nconsul:x:65532:\n";

/// Writes `out/container/NAME`. `root` has the documents of the package.
pub(crate) fn write_for(
    package: &Package,
    program: &[u8],
    root: &Path,
    target: &str,
    out: &Path,
) -> Result<()> {
    let context = out.join("container").join(package.name);
    empty(&context)?;
    write(
        &context,
        "Containerfile",
        package.container.as_bytes(),
        0o644,
    )?;
    write(&context, package.name, program, 0o755)?;
    copy(&root.join("usr/share/doc"), &context.join("doc"))?;

    write(&context, "etc/passwd", USERS.as_bytes(), 0o644)?;
    write(&context, "etc/group", GROUPS.as_bytes(), 0o644)?;

    let licence = licences::of("webpki-root-certs", target)?.texts;
    write(
        &context,
        "etc/ssl/certs/ca-certificates.crt",
        public_cas().as_bytes(),
        0o644,
    )?;
    write(
        &context,
        "doc/ca-certificates/copyright",
        licence.as_bytes(),
        0o644,
    )?;

    if !package.data.is_empty() {
        add_directories(&context).context("creating the directories of the image")?;
    }

    // `COPY` keeps the permissions, which must not depend on the umask.
    output(
        Command::new("chmod")
            .args(["-R", "u=rwX,go=rX"])
            .arg(&context),
    )
    .map(drop)
}

/// Mozilla's CAs. Those of this machine may include private ones, which must not get into an image.
fn public_cas() -> String {
    let certificates: Vec<Pem> = webpki_root_certs::TLS_SERVER_ROOT_CERTS
        .iter()
        .map(|certificate| Pem::new("CERTIFICATE", certificate.to_vec()))
        .collect();
    pem::encode_many_config(
        &certificates,
        EncodeConfig::new().set_line_ending(LineEnding::LF),
    )
}

/// An empty image has no program that could create these.
fn add_directories(context: &Path) -> std::io::Result<()> {
    for directory in ["empty", "consul/config", "consul/data", "links"] {
        fs::create_dir_all(context.join(directory))?;
    }
    std::os::unix::fs::symlink("../usr/bin/callboard", context.join("links/consul"))
}
