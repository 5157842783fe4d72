//! `nodes`, `checks`, `events`, and the commands of `services` that Consul does not have: what is
//! registered, how healthy it is, and what changed.
//!
//! `model` reads the catalog, `states` what servers make of it, `rows` makes rows of both, `view` prints them once or after each
//! change, and `history` prints the change log. `instance` and `maintenance` change instances and
//! nodes, by `decisions`.

pub(crate) mod checks;
mod decisions;
pub(crate) mod events;
mod follow;
mod history;
mod instance;
mod listing;
mod maintenance;
mod model;
pub(crate) mod nodes;
mod rows;
pub(crate) mod services;
mod states;
mod status;
mod view;
