//! Tests of what a new user does: install the crates or packages, and follow the manual.
//!
//! `quickstart` builds a project with the SDK. `packages`, `container` and `fresh_system` install what `cargo debian` builds.
//! `first_steps`, `manual`, `migration` and `secure_cluster` run the commands of documentation pages with `shell`.

mod container;
mod first_steps;
mod fresh_system;
mod hosts;
mod manual;
mod migration;
mod packages;
mod pages;
mod quickstart;
mod secure_cluster;
mod shell;
