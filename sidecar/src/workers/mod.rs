//! The worker threads, each with a runtime of its own.

pub(crate) mod threads;
pub(crate) mod worker;
