//! Builds the static binaries.

use std::path::{self, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::output;

/// The target of this machine.
pub(crate) fn host() -> Result<String> {
    let version = output(Command::new("rustc").arg("-vV"))?;
    Ok(version
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .context("rustc names no host")?
        .to_owned())
}

/// Builds both binaries and returns their directory.
pub(crate) fn build(target: &str) -> Result<PathBuf> {
    // One after the other, so that the sidecar does not get the features of the control node.
    compile("callboard-control", target)?;
    compile("callboard-sidecar", target)?;
    let directory = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Ok(path::absolute(directory)
        .context("finding the directory of the build")?
        .join(target)
        .join("dist"))
}

/// The cargo that runs this program.
pub(crate) fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

fn compile(package: &str, target: &str) -> Result<()> {
    let mut command = cargo();
    command.args(["build", "--profile", "dist", "--bins", "--package", package]);
    // With an explicit target, the flags do not apply to build scripts and procedural macros, which
    // must be dynamic.
    command
        .args(["--target", target])
        .env("CARGO_ENCODED_RUSTFLAGS", flags(target).join("\x1f"));
    // Cargo has set these for this program. Build scripts read them, so they would make other
    // builds compile everything again.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
    let status = command.status().context("starting cargo")?;
    ensure!(status.success(), "cargo build ended with {status}");
    Ok(())
}

fn flags<'a>(target: &str) -> Vec<&'a str> {
    let mut flags = vec!["-C", "target-feature=+crt-static"];
    // Rust brings its own linker for this target, which can merge equal functions.
    if target == "x86_64-unknown-linux-gnu" {
        flags.extend(match glibc_minor() {
            Some(36..) => ["-C", "link-arg=-Wl,--icf=all,-z,pack-relative-relocs"],
            // With an older C library, a binary with packed relocations would crash at its start.
            _ => ["-C", "link-arg=-Wl,--icf=all"],
        });
    }
    flags
}

/// The number after "2." in the version of the GNU C library on this machine.
fn glibc_minor() -> Option<u32> {
    let output = Command::new("getconf")
        .arg("GNU_LIBC_VERSION")
        .output()
        .ok()?;
    String::from_utf8(output.stdout)
        .ok()?
        .trim()
        .strip_prefix("glibc 2.")?
        .parse()
        .ok()
}
