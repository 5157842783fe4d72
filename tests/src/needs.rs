//! What tests need besides the workspace: other software, and root.
//!
//! A test that calls one of these functions is marked `#[ignore = "needs …"]`, and `cargo verify`
//! runs it. An unmet need ends the test with a panic, so it never passes without running; `cargo
//! verify` recognizes the message and reports the reason.

use std::path::{Path, PathBuf};

/// Starts the message of a test whose need continuous integration must meet.
pub const MISSING: &str = "cannot run, missing: ";

/// Starts the message of a test whose need no installation meets.
pub const UNAVAILABLE: &str = "cannot run, unavailable: ";

/// Whether a missing need is a failure, as it is in continuous integration.
#[must_use]
pub fn strict() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true" || value == "1")
}

/// Finds a program in `PATH` and the system directories.
#[must_use]
pub fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path)
        .chain(["/usr/bin", "/usr/sbin", "/usr/local/bin"].map(PathBuf::from));
    directories
        .map(|directory| directory.join(name))
        .find(|path| path.is_file())
}

/// Requires a program, and returns its path.
pub fn program(name: &str) -> PathBuf {
    find(name).unwrap_or_else(|| not_installed(name))
}

/// Requires a compiler or build tool that `cargo verify` does not install.
pub fn toolchain(name: &str) {
    if find(name).is_none() {
        unavailable(name);
    }
}

/// The directory with the binaries of the newest PostgreSQL server, which Debian keeps out of
/// `PATH`.
#[must_use]
pub fn postgres() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    versions
        .map(|version| version.path().join("bin"))
        .filter(|directory| directory.join("postgres").is_file())
        .max_by_key(|directory| version(directory))
        .unwrap_or_else(|| not_installed("PostgreSQL"))
}

/// The number in `/usr/lib/postgresql/<number>/bin`.
fn version(directory: &Path) -> u32 {
    let name = directory
        .parent()
        .and_then(Path::file_name)
        .and_then(|name| name.to_str());
    name.and_then(|name| name.parse().ok()).unwrap_or(0)
}

/// Whether this process runs as root.
#[must_use]
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Requires root.
pub fn root() {
    if !is_root() {
        missing("root");
    }
}

/// Ends a test that lacks something which continuous integration must have.
pub fn missing(what: &str) -> ! {
    panic!("{MISSING}{what}")
}

/// Ends a test that lacks something optional.
pub fn unavailable(what: &str) -> ! {
    panic!("{UNAVAILABLE}{what}")
}

pub(crate) fn not_installed(what: &str) -> ! {
    missing(&format!(
        "{what}, which `cargo verify install` or the test's step of `cargo verify long` installs"
    ))
}
