//! Which services call each other, according to the summaries that SDKs and sidecars send.
//!
//! The leader keeps the last summary of each process in memory, a history of five minutes, a
//! timeline of the last hour for charts, and samples of failed and slow calls. Only its verdicts on
//! instances go through the log: a new leader knows the present after one round of summaries.
//!
//! A *summary* has the calls of one process in one period, in one *row* for each service. A
//! *verdict* is the leader's decision that all callers should avoid an instance.
//!
//! | Step | Files |
//! | --- | --- |
//! | A summary arrives | `validate` and `arrival`, then `collector`; `refusals` if its token may not report |
//! | Calls that both sides report are counted once | `ledger` |
//! | It is kept | `table` (the last one), `history` with a `series`, a `volume`, `causes` and each `instance` for each `pair`, `timeline`, `samples`, `processes` |
//! | A reader asks | `report` with `sums` and `routes`, `timeline_report` |
//! | It is judged for operators | `symptom` finds an `episode`, `diagnosis` and `flood` its cause; `explain` and `problem` tell it |
//! | It is judged for callers | `verdict` |
//! | A release asks | `neighborhood` |

mod arrival;
mod causes;
mod clocks;
mod collector;
#[cfg(test)]
mod collector_tests;
mod containers;
mod counts;
mod diagnosis;
#[cfg(test)]
mod diagnosis_tests;
mod edges;
mod episode;
mod explain;
mod flood;
mod history;
mod instance;
mod ledger;
mod neighborhood;
mod pair;
mod problem;
mod processes;
mod refusals;
mod report;
mod routes;
mod rows;
mod samples;
mod series;
mod sums;
mod symptom;
mod table;
mod tally;
#[cfg(test)]
mod tests;
mod timeline;
mod timeline_report;
mod validate;
mod verdict;
mod volume;

pub use arrival::name_statuses;
pub use clocks::ReportedClock;
pub use collector::Traffic;
pub use edges::ReportedEdge;
pub use episode::{Episode, LASTING, Moment, episodes, present_episode};
pub use neighborhood::{Flow, FlowName, FlowStep, Relation};
pub use problem::{CallProblem, ChangeKind, PrecedingChange, TroubledInstance, cause_words};
pub use processes::{ServiceCrashes, WatchedProcess};
pub use refusals::RefusedReporter;
pub use report::{Selection, TrafficReport, report};
pub use routes::RouteFigures;
pub use samples::{CallSelection, SampledCall, SampledCalls, ServiceSamples};
pub use series::Step;
pub use sums::{ConnectionFigures, Figures};
pub use symptom::Symptom;
pub use table::TrafficTable;
pub use timeline::Window;
pub use timeline_report::TimelineReport;
pub use validate::validate;
pub use verdict::{Candidates, InstanceKey, Verdicts};
