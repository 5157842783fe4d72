//! Keeps Consul and Callboard in step while hosts move from one to the other.
//!
//! `run` holds the `lease` of the active bridge, `begin` checks the two sides, and `work` repeats a
//! round whenever `changes` reports one. `catalog` mirrors each host to the side on which it does
//! not run, with a `stand_in` while it moves, and a `watchdog` for the case that the bridge dies. A
//! `copier` copies the other rows from the leading side as `decide` says. `cutover` changes the
//! leader and hands over the `locks`; `end` removes the bridge's rows, at an abort after the
//! `eviction` of holders. Commands reach the running bridge through a `request`. All state is in
//! Callboard, so that another process can take over.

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
