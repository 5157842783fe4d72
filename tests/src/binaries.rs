//! The paths of the programs under test. They are built at most once per test process, with the
//! cargo, profile and target directory of the test; `cargo verify` builds them beforehand and
//! passes the directory.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use crate::cargo::cargo;
pub use crate::cargo::workspace;
use crate::needs;

/// The environment variable with a directory that already contains the control node and the
/// sidecar; nothing is built then.
pub const BIN_DIR_VARIABLE: &str = "CALLBOARD_TEST_BIN_DIR";

/// The control node.
#[must_use]
pub fn control() -> PathBuf {
    existing(programs().join("callboard"))
}

/// The sidecar.
#[must_use]
pub fn sidecar() -> PathBuf {
    existing(programs().join("callboard-sidecar"))
}

/// An example, by name. It is from the same build as the test.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build(build_command()));
    existing(profile_folder().join(name))
}

/// Requires the directory that `cargo debian` writes.
#[must_use]
pub fn packages() -> PathBuf {
    let path = workspace().join("target/debian");
    if path.is_dir() {
        path
    } else {
        needs::missing("the packages that `cargo debian` builds")
    }
}

/// A command that runs the calling test again in a child process. The test tells the child its role
/// by an environment variable. The test runner prints lines of its own before those of the test.
///
/// # Panics
/// When the caller is not on the thread of a test.
#[must_use]
pub fn this_test() -> Command {
    let mut command =
        Command::new(std::env::current_exe().expect("the path of this binary is known"));
    command.arg(
        std::thread::current()
            .name()
            .expect("the thread of a test has its name"),
    );
    command.args(["--exact", "--include-ignored", "--nocapture", "--quiet"]);
    command
}

/// The command that builds all programs of the workspace.
#[must_use]
pub fn build_command() -> Command {
    command_to_build(&["--bins"])
}

fn command_to_build(programs: &[&str]) -> Command {
    // With the whole workspace and an example, dependencies have the features of `cargo test` and
    // are not compiled again.
    let mut command = cargo(&["build", "--quiet", "--workspace", "--example", "demo"]);
    command.args(programs);
    command
}

/// Builds the control node and the sidecar at the first call, and returns their directory. It
/// leaves out the examples, which `cargo test` does not need.
fn programs() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    let programs = ["--bin", "callboard", "--bin", "callboard-sidecar"];
    FOLDER.get_or_init(|| build(command_to_build(&programs)))
}

fn existing(path: PathBuf) -> PathBuf {
    assert!(path.is_file(), "{} was not built", path.display());
    path
}

fn build(mut command: Command) -> PathBuf {
    if let Some(folder) = std::env::var_os(BIN_DIR_VARIABLE) {
        return PathBuf::from(folder);
    }

    command.stdin(Stdio::null());
    let folder = profile_folder();
    if folder.file_name().is_some_and(|name| name == "release") {
        command.arg("--release");
    }

    let output = command.output().expect("starting cargo succeeds");
    assert!(
        output.status.success(),
        "building the programs failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    folder
}

/// `target/debug` of the running test. How deep the test lies below it is up to cargo, which keeps
/// its lock there.
fn profile_folder() -> PathBuf {
    let own = std::env::current_exe().expect("the path of this program is known");
    own.ancestors()
        .find(|folder| folder.join(".cargo-lock").exists())
        .expect("the program is in a target directory")
        .to_path_buf()
}
