//! `status`: the health of the cluster on one screen, as `callboard_diagnosis::problems` judges it.

mod command;
mod screen;

pub(crate) use command::{Status, examine, run};
