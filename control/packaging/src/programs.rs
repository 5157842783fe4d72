//! Builds the static programs. The sidecar is compiled twice: first with counters, to record where a [`workload`]
//! spends its time, and then for that profile.

use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{output, workload};

/// The requests of the workload's most frequent kind.
const REQUESTS: usize = 100_000;
/// With a profile, the sidecar stays below 10 MB only with little inlining, and with these packages compiled for size.
const INLINING: &str = "-Cllvm-args=-preinline-threshold=15 -inlinehint-threshold=50 -hot-callsite-threshold=250";
const SMALL: [&str; 7] = ["base64", "h2", "hyper", "memchr", "ring", "serde_json", "tokio"];

/// The target of this machine.
pub(crate) fn host() -> Result<String> {
    let version = output(Command::new("rustc").arg("-vV"))?;
    Ok(version.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc names no host")?.to_owned())
}

/// The program that merges profiles, if the toolchain has it. That of another version of LLVM cannot read them.
pub(crate) fn profile_merger() -> Result<Option<PathBuf>> {
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    Ok(Some(Path::new(libraries.trim_end()).with_file_name("bin/llvm-profdata")).filter(|path| path.exists()))
}

/// Builds both programs and returns their folder. With a `merger`, they must run on this machine.
pub(crate) fn build(target: &str, merger: Option<&Path>) -> Result<PathBuf> {
    let folder = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let folder = path::absolute(folder).context("finding the folder of the build")?.join(target).join("dist");
    compile("callboard-control", target, None)?;
    let Some(merger) = merger else { return compile("callboard-sidecar", target, None).map(|()| folder) };
    let (counters, profile) = (folder.join("counters"), folder.join("sidecar.profdata"));
    if counters.exists() {
        fs::remove_dir_all(&counters).with_context(|| format!("emptying {}", counters.display()))?;
    }
    compile("callboard-sidecar", target, Some(&format!("-Cprofile-generate={}", counters.display())))?;
    workload::run(&folder, REQUESTS).context("recording a profile of the sidecar")?;
    // Sparse: a function that never ran is compiled as without a profile.
    output(Command::new(merger).args(["merge", "--sparse", "--output"]).arg(&profile).arg(&counters))?;
    compile("callboard-sidecar", target, Some(&format!("-Cprofile-use={}", profile.display())))?;
    Ok(folder)
}

fn compile(package: &str, target: &str, profile_flag: Option<&str>) -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["build", "--profile", "dist", "--bins", "--package", package]);
    let mut flags = flags(target);
    if let Some(flag) = profile_flag {
        flags.extend([INLINING, flag]);
        command.args(SMALL.map(|package| format!("--config=profile.dist.package.{package}.opt-level='s'")));
    }
    // With an explicit target, the flags do not apply to build scripts and procedural macros, which must be dynamic.
    command.args(["--target", target]).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // Cargo has set these for this program. Build scripts read them, so they would make other builds compile everything again.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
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
            // With an older C library, a program with packed relocations would crash at its start.
            _ => ["-C", "link-arg=-Wl,--icf=all"],
        });
    }
    flags
}

/// The number after "2." in the version of the GNU C library on this machine.
fn glibc_minor() -> Option<u32> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    String::from_utf8(output.stdout).ok()?.trim().strip_prefix("glibc 2.")?.parse().ok()
}
