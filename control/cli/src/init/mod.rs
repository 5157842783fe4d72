//! `init`: everything that a new secure cluster needs, in one directory. `files` makes the contents, `command` writes
//! them.

mod command;
mod files;

pub(crate) use command::{Init, run};
