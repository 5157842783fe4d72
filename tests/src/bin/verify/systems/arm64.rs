//! Builds both programs for arm64 Linux, and runs the README's sidecar example with them under
//! qemu-user. The rest of the workspace is only checked.

use std::process::Command;

use callboard_tests::binaries::workspace;

use super::compile::{builds, check_packages, own_cargo_for};
use crate::install::{self, Package};
use crate::step::{EVERY_TARGET, Outcome, Stop, all, missing, run};

const TARGET: &str = "aarch64-unknown-linux-gnu";
const LINKER: &str = "aarch64-linux-gnu-gcc";

const PACKAGES: &[Package] = &[
    (LINKER, "gcc-aarch64-linux-gnu"),
    (
        "/usr/aarch64-linux-gnu/lib/libc.so",
        "libc6-dev-arm64-cross",
    ),
    ("qemu-aarch64", "qemu-user"),
    ("curl", "curl"),
    ("ip", "iproute2"),
    ("python3", "python3"),
];

/// Runs the step.
pub(crate) fn check() -> Outcome {
    install::all(PACKAGES, &[])?;
    run(cargo()?
        .args(["build", "--quiet"])
        .args(["--package", "callboard-control"])
        .args(["--package", "callboard-sidecar"]))?;

    let mut results = vec![run_example()];
    for targets in EVERY_TARGET {
        results.push(check_packages(cargo()?, targets));
    }
    all(results)
}

fn cargo() -> Result<Command, Stop> {
    let mut cargo = own_cargo_for(TARGET)?.ok_or_else(|| {
        missing(format!(
            "no Rust for {TARGET}: run `rustup target add {TARGET}`"
        ))
    })?;
    cargo.arg(format!("--config=target.{TARGET}.linker='{LINKER}'"));
    Ok(cargo)
}

fn run_example() -> Result<(), String> {
    let readme = std::fs::read_to_string(workspace().join("README.md"))
        .map_err(|error| format!("reading the README: {error}"))?;
    let mut blocks = readme
        .split("```")
        .skip(1)
        .step_by(2)
        .filter_map(|block| Some(block.split_once('\n')?.1))
        .skip_while(|code| !code.contains("callboard-sidecar run"));
    let (commands, expected) = blocks
        .next()
        .zip(blocks.next())
        .ok_or("the README has no sidecar example with its output")?;

    // In these namespaces the default ports are free, and all processes end with the script.
    let directory =
        tempfile::tempdir().map_err(|error| format!("creating a temporary directory: {error}"))?;
    run(Command::new("unshare")
        .args([
            "--map-root-user",
            "--net",
            "--pid",
            "--mount-proc",
            "--kill-child",
        ])
        .arg("bash")
        .arg(workspace().join("tests/src/bin/verify/systems/arm64.sh"))
        .arg(builds().join(TARGET).join("debug"))
        .args([commands, expected.trim()])
        .env("TMPDIR", directory.path()))
}
