//! `exec`: run a program on other nodes and print what it says.

mod command;
mod results;

pub(crate) use command::{Exec, run};
