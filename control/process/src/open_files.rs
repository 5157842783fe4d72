//! The limit on open files: raised for this process, and unchanged for the programs that it starts.
//!
//! Programs that use `select`, or close every possible descriptor, fail or slow down under a high
//! limit. Safe Rust runs no code between `fork` and `exec`, so a child starts as this binary,
//! lowers its limit, and then becomes the program. That needs Linux; elsewhere the program inherits
//! the raised limit.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::process::Command;
use tracing::warn;

/// The running binary, even after an upgrade has replaced its file. Only Linux has such a path.
const THIS_BINARY: Option<&str> = if cfg!(target_os = "linux") {
    Some("/proc/self/exe")
} else {
    None
};
/// `OPEN_MAX` of macOS, which may refuse a higher soft limit although it reports no hard one. On
/// Linux, only the hard limit bounds the soft one.
const OPEN_FILES_MAX: Option<u64> = if cfg!(target_os = "linux") {
    None
} else {
    Some(10_240)
};
/// The name under which this binary only starts another program.
const LAUNCHER: &str = "callboard-launcher";
/// The exit code of shells for a program that cannot be executed.
const NOT_EXECUTED: u8 = 126;

/// The soft limit at the start, if it was raised.
static ORIGINAL: OnceLock<u64> = OnceLock::new();

/// Raises the soft limit as far as possible, and returns the limit in effect; none if there is no
/// limit. The binary's `main` must begin with [`crate::run_helper`].
pub fn raise() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let original = current?;
    let maximum = maximum.into_iter().chain(OPEN_FILES_MAX).min();
    if maximum.is_some_and(|maximum| maximum <= original) {
        return current;
    }

    if let Err(error) = set_soft_limit(maximum) {
        warn!(
            error = &error as &dyn std::error::Error,
            limit = original,
            "could not raise the limit on open files"
        );
        return current;
    }

    ORIGINAL.get_or_init(|| original);
    maximum
}

/// Builds a command whose program runs with the limit that this process was started with.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let program = program.as_ref();
    let Some((original, this_binary)) = ORIGINAL.get().zip(THIS_BINARY) else {
        return Command::new(program);
    };
    // A missing program is started directly, so that the caller gets the error of the system.
    if !is_executable(program) || !Path::new(this_binary).exists() {
        return Command::new(program);
    }

    let mut command = Command::new(this_binary);
    command
        .arg0(LAUNCHER)
        .arg(original.to_string())
        .arg(program);
    command
}

/// Becomes the program if this process was started by [`command`], and returns an exit code if that
/// fails. Returns none in every other process.
pub(crate) fn launch() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next()? != LAUNCHER {
        return None;
    }
    let limit = arguments.next()?.to_str()?.parse().ok()?;
    let program = arguments.next()?;

    // `exec` returns only if it fails.
    let error = match set_soft_limit(Some(limit)) {
        Ok(()) => std::process::Command::new(&program).args(arguments).exec(),
        Err(error) => error,
    };
    // If standard error is closed, the exit code still reports the failure.
    let _ = writeln!(io::stderr(), "starting {}: {error}", program.display());
    Some(ExitCode::from(NOT_EXECUTED))
}

fn set_soft_limit(current: Option<u64>) -> io::Result<()> {
    Ok(setrlimit(
        Resource::Nofile,
        Rlimit {
            current,
            ..getrlimit(Resource::Nofile)
        },
    )?)
}

fn is_executable(program: &OsStr) -> bool {
    if program.as_encoded_bytes().contains(&b'/') {
        return is_executable_file(Path::new(program));
    }
    let directories = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&directories)
        .any(|directory| is_executable_file(&directory.join(program)))
}

fn is_executable_file(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}
