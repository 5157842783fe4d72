//! `completion`: completion in shells. The scripts for bash, zsh and fish call the binary at each
//! Tab: `position` finds what belongs at the cursor, and `names` reads it from the agent.

mod command;
mod names;
mod position;

pub(crate) use command::{Completion, run};
