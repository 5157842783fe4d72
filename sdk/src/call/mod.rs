//! Calls to services: choosing an endpoint, sending the request, and retrying when an attempt fails.
//!
//! [`HttpService`] calls one service over HTTP. `service` finds the target of a call, `preparation` settles its
//! deadline and limits, `retry_loop` runs the attempts and `attempt` sends one. [`Connector`] opens TCP connections for
//! other protocols. The registry's rules are watched by `rules_watch`. For users see [`guide`].

#[doc = include_str!("../../docs/retry.md")]
pub mod guide {}

mod attempt;
mod attempt_log;
mod capacity_refusals;
mod classify;
mod deadline;
mod fault;
mod hedge;
mod histogram;
mod limit;
mod limiter;
#[cfg(feature = "tower")]
mod load_shed;
mod normalize_request;
mod preparation;
#[cfg(feature = "tower")]
mod propagation;
mod resolved_rules;
mod response_body;
mod retry_loop;
mod rules_watch;
mod service;
mod settings;
mod stats;
mod tcp;
mod telemetry;
mod upstream;

#[cfg(any(feature = "reqwest", feature = "tower"))]
pub(crate) use attempt_log::AttemptLog;
pub use classify::{ResponseClassifier, is_grpc};
pub use deadline::{Deadline, PropagatedContext, TIMEOUT};
pub use hedge::HedgeSettings;
#[doc(hidden)]
pub use histogram::Histogram;
pub use limit::LimitSettings;
#[doc(hidden)]
pub use limit::{Gradient, LatencyWindow};
#[doc(hidden)]
pub use limiter::{Limiter, Permit};
#[cfg(feature = "tower")]
pub use load_shed::{LoadShed, LoadShedLayer};
#[cfg(feature = "tower")]
pub use propagation::{Inbound, InboundLayer};
pub use response_body::ResponseBody;
pub use rules_watch::RulesState;
pub(crate) use rules_watch::{RulesWatch, ServiceRules};
pub use service::{HashKey, HttpService};
pub use settings::{BreakerSettings, HttpSettings};
pub use stats::{CallCounts, CallStats, CallTotals, ServiceCallStats};
pub use tcp::{ConnectSettings, Connector, ServiceStream};
#[cfg(feature = "metrics")]
pub use telemetry::{RETRIES, TRIES_FAILED};

pub use crate::deprecated::call::*;
// Only for our own programs.
#[doc(hidden)]
pub use self::resolved_rules::{ResolvedRules, WatchService};
pub use crate::error::{Attempt, CallError, Reason};
pub use crate::load::Undelivered;
#[doc(hidden)]
pub use crate::retry::Advice;
pub use crate::retry::{ATTEMPT, ATTEMPTS_MAX, RetryBudget, RetryPolicy, UNDELIVERED};
