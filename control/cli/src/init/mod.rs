//! `init`: everything that a new secure cluster needs, in one directory. `files` makes the contents, `command` writes
//! them, and `primary` reads the directory of the datacenter that a new one is added to.

mod command;
mod files;
mod primary;

pub(crate) use command::{Init, run};
