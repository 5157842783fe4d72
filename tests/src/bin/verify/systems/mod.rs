//! Compiles for other systems on x86-64 Linux, and runs the first examples under their emulators.

pub(crate) mod arm64;
mod compile;
pub(crate) mod wine;

pub(crate) use compile::check;
