//! What the control node and the sidecar both need of Unix: programs that they start and stop
//! ([`group`]), the limit on [`open_files`], inherited [`signals`], and systemd's [`journal`].

// On Windows, errors here would come before the programs' message that it is not supported.
#![cfg(unix)]

mod family;
pub mod group;
pub mod journal;
pub mod open_files;
pub mod signals;
mod watchdog;

/// Runs the launcher of a program or its watchdog, if this binary was started again as one of them,
/// and returns the exit code. Every `main` begins with this.
#[must_use]
pub fn run_helper() -> Option<std::process::ExitCode> {
    open_files::launch().or_else(watchdog::run)
}
