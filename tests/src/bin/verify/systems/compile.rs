//! Finds a compiler for another system, and checks the sources with it.

use std::path::{Path, PathBuf};
use std::process::Command;

use callboard_tests::binaries::workspace;
use callboard_tests::cargo::{cargo, cargo_by};
use callboard_tests::tools::CROSS_RUST;

use crate::install;
use crate::step::{EVERY_TARGET, Outcome, Stop, all, metadata, missing, output};

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";

/// [`CROSS_RUST`] is older than the workspace requires.
pub(super) const IGNORE_RUST_VERSION: &str = "--ignore-rust-version";

/// The packages whose build scripts compile C.
const WITH_C: [&str; 2] = ["libmimalloc-sys", "ring"];

/// Checks the SDK for Windows, and the workspace for macOS.
pub(crate) fn check() -> Outcome {
    let mut results = vec![check_packages(
        without_c(WINDOWS)?,
        &["--package", "callboard"],
    )];
    for targets in EVERY_TARGET {
        results.push(check_packages(without_c(MACOS)?, targets));
    }
    all(results)
}

/// Runs `cargo check` with every feature. A warning is a failure.
pub(super) fn check_packages(mut cargo: Command, packages: &[&str]) -> Result<(), String> {
    cargo
        .args(["check", "--quiet", "--keep-going", "--all-features"])
        .arg(IGNORE_RUST_VERSION)
        .args(packages);
    let checked = output(&mut cargo)?;

    // With `-D warnings`, a warning would hide the errors of the packages that depend on it.
    let messages = String::from_utf8_lossy(&checked.stderr);
    if checked.status.success() && !messages.contains("warning") {
        return Ok(());
    }
    Err(format!("{cargo:?} reported:\n{messages}"))
}

/// The target directory of all builds for other systems.
pub(super) fn builds() -> PathBuf {
    workspace().join("target/systems")
}

/// Returns the user's own cargo if it can compile for a target, as after `rustup target add`.
pub(super) fn own_cargo_for(target: &str) -> Result<Option<Command>, String> {
    let printed =
        output(Command::new("rustc").args(["--print=target-libdir", "--target", target]))?;
    let has_target = Path::new(String::from_utf8_lossy(&printed.stdout).trim()).is_dir();
    Ok(has_target.then(|| with_target(cargo(&[]), target)))
}

/// Installs [`CROSS_RUST`], and returns its cargo.
pub(super) fn installed_cargo_for(target: &str) -> Result<Command, Stop> {
    install::tool(&CROSS_RUST)
        .map_err(|problem| missing(format!("no Rust for {target}: {problem}")))?;

    let mut cargo = cargo_by(&CROSS_RUST.file("bin/cargo"));
    cargo.env("RUSTC", CROSS_RUST.file("bin/rustc"));
    Ok(with_target(cargo, target))
}

fn with_target(mut cargo: Command, target: &str) -> Command {
    cargo
        .env("CARGO_BUILD_TARGET", target)
        .env("CARGO_TARGET_DIR", builds());
    cargo
}

/// Returns a cargo that needs no C compiler for the target. It can check, but not link.
fn without_c(target: &str) -> Result<Command, Stop> {
    let mut cargo = match own_cargo_for(target)? {
        Some(cargo) => cargo,
        None => installed_cargo_for(target)?,
    };

    let metadata = metadata(&["--filter-platform", target])?;
    let libraries = metadata["packages"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|package| WITH_C.iter().any(|name| package["name"] == *name))
        .filter_map(|package| package["links"].as_str());

    // Any setting under the name of a native library replaces the build script that makes it.
    for library in libraries {
        cargo.arg(format!("--config=target.{target}.{library}.skipped='yes'"));
    }
    Ok(cargo)
}
