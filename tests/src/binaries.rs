//! The paths of the programs under test. They are built at most once per test process, with the cargo, profile and
//! target folder of the test; `cargo verify` builds them beforehand and passes the folder.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;

use crate::cargo::cargo;

/// The environment variable with a folder that already contains the programs; nothing is built then.
pub const BIN_DIR_VARIABLE: &str = "CALLBOARD_TEST_BIN_DIR";

/// The control node.
#[must_use]
pub fn control() -> PathBuf {
    program("callboard")
}

/// The sidecar.
#[must_use]
pub fn sidecar() -> PathBuf {
    program("callboard-sidecar")
}

/// An example, by name.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    program(name)
}

/// The environment variable with the path of the released program (commit 6f27ba6), for tests of upgrades.
pub const RELEASED_VARIABLE: &str = "CALLBOARD_RELEASED";

/// The control node of the release; `None` if there is none, which is printed with the name of the skipped test.
#[must_use]
#[allow(clippy::print_stdout, reason = "a skipped test must be visible")]
pub fn released(test: &str) -> Option<PathBuf> {
    let path = std::env::var_os(RELEASED_VARIABLE).map(PathBuf::from);
    if path.is_none() {
        println!("skipped: {test}, because {RELEASED_VARIABLE} is not set");
    }
    path
}

/// The folder that `cargo debian` wrote, from `CALLBOARD_PACKAGES`; `None` if that is not set, which is printed with the name
/// of the skipped test.
#[must_use]
#[allow(clippy::print_stdout, reason = "a skipped test must be visible")]
pub fn packages(test: &str) -> Option<PathBuf> {
    let path = std::env::var_os("CALLBOARD_PACKAGES").map(|path| workspace().join(path));
    if path.is_none() {
        println!("skipped: {test}, because CALLBOARD_PACKAGES is not set");
    }
    path
}

/// The root of the workspace.
#[must_use]
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in a folder of the workspace")
}

fn program(name: &str) -> PathBuf {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    let path = FOLDER.get_or_init(build).join(name);
    assert!(path.is_file(), "{} was not built", path.display());
    path
}

/// Builds the programs and returns their folder.
fn build() -> PathBuf {
    if let Some(folder) = std::env::var_os(BIN_DIR_VARIABLE) {
        return PathBuf::from(folder);
    }
    // Selecting packages would change the features of their dependencies, and compile these again.
    let mut command = cargo(&["build", "--quiet", "--workspace", "--bins"]);
    command.stdin(Stdio::null());
    let folder = profile_folder();
    if folder.file_name().is_some_and(|name| name == "release") {
        command.arg("--release");
    }
    let output = command.output().expect("starting cargo succeeds");
    assert!(output.status.success(), "building the programs failed: {}", String::from_utf8_lossy(&output.stderr));
    folder
}

/// `target/debug` of the running test, which is `target/debug/deps/<suite>-<hash>`.
fn profile_folder() -> PathBuf {
    let own = std::env::current_exe().expect("the path of this program is known");
    let folder = own.parent().expect("the program is in a folder");
    if folder.file_name().is_some_and(|name| name == "deps") {
        return folder.parent().expect("deps is in a profile folder").to_path_buf();
    }
    folder.to_path_buf()
}
