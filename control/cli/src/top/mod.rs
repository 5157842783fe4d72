//! `top`: success rate, volume and latency of calls, as SDKs and sidecars report them.

mod command;
mod display;
mod screen;

pub(crate) use command::{Top, run};
