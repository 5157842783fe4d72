//! `release`: starts, follows and ends the guarded release of a service.

mod command;
mod follow;
mod screen;

pub(crate) use command::{Release, run};
