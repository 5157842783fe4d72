//! Which services call each other, according to the summaries that SDKs and sidecars send.
//!
//! The leader keeps the last summary of each process in memory. Nothing goes through the log: a new leader has the whole
//! picture after one round of summaries. Time is an argument.

mod counts;
mod problem;
mod report;
mod table;
#[cfg(test)]
mod tests;

pub use problem::{CallProblem, cause_words};
pub use report::{Figures, Selection, TrafficReport, report};
pub use table::{TrafficTable, validate};
