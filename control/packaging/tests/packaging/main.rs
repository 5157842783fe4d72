//! `cargo artifacts` with small stand-ins for the programs, and the Containerfile.
//! `tests/install` of the workspace installs and runs packages of the real programs.

mod artifacts;
mod containerfile;
