//! `status`: the health of the cluster on one screen, as `callboard_node::problems` judges it.

mod command;
mod screen;

pub(crate) use command::{Status, examine, run};
