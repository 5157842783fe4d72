//! Builds the SDK's first example for Windows, and runs it under Wine against a node on Linux.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use callboard_tests::binaries::workspace;
use callboard_tests::node::Node;
use callboard_tests::process::Process;
use callboard_tests::sdk_project;
use callboard_tests::tools::CROSS_RUST;
use rustix::process::Signal;
use serde_json::json;

use super::compile::{IGNORE_RUST_VERSION, builds, installed_cargo_for};
use crate::install::{self, Package};
use crate::step::{Outcome, Stop, all, run};

/// The target of MSVC would need Microsoft's libraries for linking.
const TARGET: &str = "x86_64-pc-windows-gnu";
const C_COMPILER: &str = "x86_64-w64-mingw32-gcc";

const PACKAGES: &[Package] = &[(C_COMPILER, "gcc-mingw-w64-x86-64-win32"), ("wine", "wine")];

/// How long a line of output may take. Before the first one, Wine creates its system directory.
const LIMIT: Duration = Duration::from_secs(300);

/// Runs the step.
pub(crate) fn check() -> Outcome {
    install::all(PACKAGES, &[CROSS_RUST])?;
    build_startup_objects()?;
    let program = build_example()?;
    run(Command::new(C_COMPILER)
        .arg(workspace().join("tests/src/bin/verify/systems/process_prng.c"))
        .args(["-shared", "-o"])
        .arg(program.with_file_name("bcryptprimitives.dll")))?;

    // The harness reports a failure by a panic, which must not end the other steps.
    let greeted = std::panic::catch_unwind(|| greet(&program))
        .map_err(|_printed| "the example failed under Wine".to_owned());
    all([greeted, run(wine("wineserver").arg("--wait"))])
}

/// Builds the two objects that every program for the target links, and `-Zbuild-std` leaves out.
fn build_startup_objects() -> Result<(), String> {
    let sources = CROSS_RUST.file("lib/rustlib/src/rust/library/rtstartup");
    let libraries = CROSS_RUST.file(&format!("lib/rustlib/{TARGET}/lib"));

    for file in ["rsbegin.rs", "rsend.rs"] {
        run(Command::new(CROSS_RUST.file("bin/rustc"))
            .env("RUSTC_BOOTSTRAP", "1")
            .arg(sources.join(file))
            .args(["--target", TARGET, "--emit=obj", "--out-dir"])
            .arg(&libraries))?;
    }
    Ok(())
}

/// Builds the example as a project of its own, with the versions of the workspace's dependencies.
fn build_example() -> Result<PathBuf, Stop> {
    let sdk = format!("path = {:?}", workspace().join("sdk"));
    let more = "[workspace]\n[profile.dev]\ndebug = false\n";
    let project = sdk_project::write(&builds(), "greeter", &sdk, more, &sdk_project::program());
    fs::copy(workspace().join("Cargo.lock"), project.join("Cargo.lock"))
        .map_err(|error| format!("copying the lock file: {error}"))?;

    run(installed_cargo_for(TARGET)?
        .current_dir(project)
        .env("RUSTC_BOOTSTRAP", "1")
        .args(["build", "--quiet", "-Zbuild-std", IGNORE_RUST_VERSION]))?;
    Ok(builds().join(TARGET).join("debug/greeter.exe"))
}

/// Runs two instances. The second must reach both, and each must deregister at Ctrl-C.
fn greet(program: &Path) {
    let node = Node::dev();
    let mut command = wine("wine");
    command
        .arg(program)
        .env("CONSUL_HTTP_ADDR", node.http.address.to_string());

    let mut instances = Vec::new();
    for running in 1..=2 {
        let instance = Process::start(&mut command);
        let greetings: BTreeSet<String> = (0..4).map(|_| instance.line(LIMIT)).collect();
        let greeters = greetings
            .iter()
            .filter(|line| line.starts_with("hello from process"));
        assert_eq!(greeters.count(), running, "{greetings:?}");
        instances.push(instance);
    }

    for mut instance in instances {
        // Wine delivers SIGINT as Ctrl-C.
        instance.signal(Signal::INT);
        assert_eq!(instance.line(LIMIT), "all requests finished: true");
        assert!(instance.wait(LIMIT).success());
    }
    let left = node.http.get("/v1/catalog/service/greeter").ok().json();
    assert_eq!(left, json!([]));
}

/// A command of Wine that leaves the user's own installation alone.
fn wine(program: &str) -> Command {
    let mut command = Command::new(program);
    command
        .env("WINEPREFIX", builds().join("wine"))
        // Otherwise Wine offers to download .NET and a browser, and adds to the desktop's menus.
        .env("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe=");
    command
}
