//! Checks that the conformance pages, which the other suites write, cover the whole API.
//!
//! `endpoints` writes the page that lists the coverage of each operation. `pages` checks that every
//! page is in the README and that a test writes each section.

mod documented;
mod endpoints;
mod pages;
