//! Metrics for the `metrics` facade, 0.24 or 0.25, with any recorder that the program installs.
//!
//! Failed attempts, retries and durations are recorded at once. Everything else is read at
//! intervals by a `Reporter` from the statistics that balancing keeps anyway, so a pick costs
//! nothing extra. Labels are names of services, policies and constant words, never input. The
//! endpoints of a service are shared by all its policies, so their metrics have only the label
//! `service`.

mod names;
pub(crate) mod reporter;

pub use names::{
    ABANDONED, CALLS, CALLS_FAILED, EJECTIONS, ENDPOINTS, HEDGES, HEDGES_WON, IN_FLIGHT,
    OUTCOMES_FAILED, PICKS, PLAINTEXT, RESPONSES, SERVER_DURATION, SERVER_REQUESTS, SNAPSHOT_AGE,
    UNANSWERED, describe,
};

pub use crate::call::telemetry::{CALL_DURATION, RETRIES, TRIES_FAILED};
