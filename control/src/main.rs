//! The binary `callboard`: the control node and the command line for operators.

use std::process::ExitCode;

// Under many writers this allocator takes less CPU than the system allocator, for some more memory
// when idle.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The commit of the sources. Only this file depends on it, so a commit compiles no library again.
const COMMIT: &str = match option_env!("CALLBOARD_COMMIT") {
    Some(commit) if !commit.is_empty() => commit,
    _ => git_version::git_version!(
        args = ["--always", "--abbrev=8", "--exclude=*", "--dirty=-modified"],
        fallback = "unknown"
    ),
};

fn main() -> ExitCode {
    if let Some(code) = callboard_process::run_helper() {
        return code;
    }

    callboard_common::commit::set(COMMIT);
    callboard_control::cli::run(std::env::args_os())
}
