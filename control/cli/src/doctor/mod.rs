//! `doctor`: finds why something does not work, from the connection to the agent to the ports of a
//! service.
//!
//! `server`, `dns`, `node` and `service` gather facts, `judge` decides what is wrong and what to
//! do, and `screen` prints it.

mod command;
mod dns;
mod facts;
mod finding;
mod judge;
mod node;
mod screen;
mod server;
mod service;

pub(crate) use command::{Doctor, run};
