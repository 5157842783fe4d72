//! `resolve`: whom a client would call by the registry's rules, and why not the others.
//!
//! `facts` reads the rules and the instances, `crate::explain` has the SDK follow them, and `screen` prints the result.

mod command;
mod facts;
mod screen;

pub(super) use command::{Resolve, run};
pub(super) use facts::{nearest_service, rule_entries};
