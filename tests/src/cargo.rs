//! Cargo commands, run at the root of the workspace by a program that cargo may have started
//! itself.

use std::path::Path;
use std::process::Command;

/// The root of the workspace.
#[must_use]
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the package is in a directory of the workspace")
}

/// A cargo command.
#[must_use]
pub fn cargo(arguments: &[&str]) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = cargo_by(Path::new(&cargo));
    command.args(arguments);
    command
}

/// A cargo command of another program.
#[must_use]
pub fn cargo_by(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(workspace());
    // Cargo sets these for the programs and tests that it starts. If they reached the build, it
    // would compile dependencies again whose build scripts read them.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
    command
}
