//! Joins `callboard_diagnosis::traffic` to the registry: finds the change before a problem, and
//! publishes the verdicts on instances.

mod changes;
mod known_processes;
mod verdict_checks;

pub use changes::{has_outlived_crashes, preceding_change, stays_up};
pub use known_processes::keep_known_processes;
pub use verdict_checks::{is_critical, publish_verdicts};
