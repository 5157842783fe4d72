//! Rust's targets, and Debian's names for their architectures.

use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::system::output;

/// The target of this machine.
pub(crate) fn host() -> Result<String> {
    let version = output(Command::new("rustc").arg("-vV"))?;
    Ok(version
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .context("rustc names no host")?
        .to_owned())
}

/// Debian's name for the architecture of a target.
pub(crate) fn architecture_of(target: &str) -> Result<&str> {
    ensure!(
        target.contains("-linux-"),
        "packages and images are made on and for Linux, not {target}; Docker can build the images \
         from control/packaging/Containerfile"
    );
    Ok(match target.split('-').next().unwrap_or_default() {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv7" => "armhf",
        "i686" => "i386",
        "powerpc64le" => "ppc64el",
        "riscv64gc" => "riscv64",
        "s390x" => "s390x",
        _ => bail!("no Debian architecture is known for {target}"),
    })
}
