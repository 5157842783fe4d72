//! Tries every fenced block of every page with the real binaries. The rules for authors are in
//! `control/docs/writing-pages.md`.
//!
//! `page` reads the blocks, `plan` decides what to do with each, and `run` does it. `pasted` has a
//! test for each page. `names` checks the commands and flags of all blocks and of the text between
//! them.

mod names;
pub(crate) mod page;
mod pasted;
mod plan;
mod reads;
pub(crate) mod run;
