//! `exec`: run a program on other nodes and print its output.

mod command;
mod results;

pub(crate) use command::{Exec, run};
