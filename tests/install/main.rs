//! Tests of what a new user does: install the crates or packages, and follow the manual.
//!
//! `quickstart` builds a project with the SDK. `packages` and `fresh_system` install
//! what `cargo debian` builds. `pages` tries the blocks of every page with `shell`. The tutorials
//! that need more have `first_steps`, `migration`, `kubernetes` and `secure_cluster`, which runs on
//! a `site` of `hosts`, as `plain_cluster`, `shop`, `change_hosts`, `host_names`,
//! `resolv_conf`, `applications`, `stored`, `units` and the planned changes of `week` do. `docker` runs the images and their
//! pages with a real engine.

mod applications;
mod change_hosts;
mod docker;
mod first_steps;
mod fresh_system;
mod host_names;
mod hosts;
mod kubernetes;
mod migration;
mod packages;
mod pages;
mod plain_cluster;
mod quickstart;
mod resolv_conf;
mod secure_cluster;
mod shell;
mod shop;
mod site;
mod stored;
mod units;
mod week;
