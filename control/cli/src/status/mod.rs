//! `status`: the health of the cluster on one screen.
//!
//! `facts` reads the state from any node, `judge` decides what needs attention, and `screen` prints it. `calls` reads
//! and judges what SDKs and sidecars report.

mod calls;
mod command;
mod datacenters;
mod facts;
mod judge;
mod report;
mod screen;

pub(crate) use command::{Status, examine, run};
pub(crate) use facts::Member;
pub(crate) use report::{Calls, Report};
