//! The binary `callboard`: the control node and the command line for operators.

use std::process::ExitCode;

// Under many writers this allocator takes less CPU than the system allocator, for some more memory
// when idle.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(failed) = callboard::check::open_files::launch() {
        return failed;
    }
    callboard_control::cli::run(std::env::args_os())
}
