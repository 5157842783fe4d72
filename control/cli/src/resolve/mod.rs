//! `resolve`: which instances a client would call by the registry's rules, and why not the others.
//!
//! `facts` reads the rules and the instances, `callboard_diagnosis::explain` has the SDK follow
//! them, and `screen` prints the result.

mod command;
mod facts;
mod screen;

pub(crate) use command::{Resolve, run};
pub(crate) use facts::{last_stopped, missing_permission, nearest_service, rule_entries};
