//! The program `callboard`: the control node and the command line for operators.

use std::process::ExitCode;

// Under many writers it takes a tenth less CPU than the system allocator, for 1.5 MB more when idle.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    callboard_control::cli::run(std::env::args_os())
}
