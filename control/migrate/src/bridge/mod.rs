//! Keeps Consul and Callboard in step while hosts move from one to the other.
//!
//! One side *leads*: keys, rules and access control are written there, and copied to the side that
//! *follows*. Hosts may run on both, and the other side has a *mirror* of each. All state is in
//! Callboard, so that another process can take over.
//!
//! | Step | Files |
//! | --- | --- |
//! | Become the active bridge | `run`, with a `lease`; `begin` and `servers` check the two sides |
//! | Repeat a round after each change | `work`, woken by `changes`; `report` has the results |
//! | Copy keys, rules and access control | `copier`, as `decide` says |
//! | Mirror the hosts | `catalog`, `leftovers`; a `watchdog` for the case that the bridge dies |
//! | Move one host | a `stand_in` is shown in its place by a `mask` |
//! | Change the leading side | `cutover`, which hands over the `locks` |
//! | Finish or abort | `end`, with the `eviction` of lock holders and each `errand` in Consul |
//!
//! Commands reach the running bridge through a `request`.

mod begin;
mod catalog;
mod changes;
mod context;
mod copier;
mod cutover;
mod decide;
mod end;
mod errand;
mod eviction;
mod lease;
mod leftovers;
mod locks;
mod mask;
mod report;
mod request;
mod run;
mod servers;
mod stand_in;
mod watchdog;
mod work;

pub use callboard_registry::BridgeRequest as Request;
pub use end::{end, reset, resume};
pub use errand::{Errand, run_errand};
pub use report::Report;
pub use request::{Response, send};
pub use run::run;
