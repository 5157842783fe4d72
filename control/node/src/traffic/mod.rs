//! Which services call each other, according to the summaries that SDKs and sidecars send.
//!
//! The leader keeps the last summary of each process in memory, and a timeline of the last hour.
//! Only its verdicts on instances go through the log: a new leader knows the present after one
//! round of summaries.

mod counts;
mod problem;
mod report;
mod table;
#[cfg(test)]
mod tests;
mod timeline;
mod timeline_report;
mod verdict;
mod verdict_checks;

pub use problem::{CallProblem, cause_words};
pub use report::{Figures, Selection, TrafficReport, report};
pub use table::{TrafficTable, validate};
pub use timeline::{Timelines, Window};
pub use timeline_report::TimelineReport;
pub use verdict_checks::{is_critical, publish_verdicts};
