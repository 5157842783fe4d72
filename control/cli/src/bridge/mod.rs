//! `bridge`: keeps Consul and Callboard in step while hosts move from one to the other.
//!
//! `run` holds the `lease` and repeats two rounds. `catalog` mirrors each host to the side on which it does not run, with
//! a `stand_in` while it moves, and a `watchdog` for the case that the bridge dies. `data` copies all other rows from the
//! leading side, tells conflicts by the `ledger`, and blocks `locks`. The other commands reach the running bridge through
//! a `request`. All state is in keys, so that another process can take over.

mod catalog;
mod command;
mod data;
mod lease;
mod ledger;
mod leftovers;
mod locks;
mod report;
mod request;
mod run;
mod side;
mod stand_in;
mod watchdog;

pub(crate) use command::{Bridge, run};
