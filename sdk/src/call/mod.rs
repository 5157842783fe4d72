//! Calls to services: choosing an endpoint, sending the request, and retrying when an attempt
//! fails.
//!
//! Every way to call takes one path. `destination` waits for the registry's first responses, `plan`
//! applies rules and settings, and `attempt_log` picks endpoints and records failures. For HTTP,
//! `retry_loop` runs the attempts over a `transport`; for connections, `attempt_log` does.
//! Both ask `gate` before each attempt.
//! [`HttpService`], [`Connector`] and the adapters all enter this path. Users of the SDK start with
//! the [`guide`].

#[doc = page!("docs/retry.md")]
pub mod guide {}

mod addresses;
mod attempt;
mod attempt_log;
mod attempt_outcome;
mod caller_identity;
mod caller_intentions;
mod caller_limits;
mod capacity_refusals;
pub(crate) mod classify;
mod deadline;
pub(crate) mod declared_protocol;
mod destination;
mod end_signal;
mod fault;
mod gate;
mod health_paths;
mod hedge;
mod hedged_attempt;
mod histogram;
mod host_name;
mod judged_body;
mod limit;
pub(crate) mod limiter;
#[cfg(feature = "tower")]
mod load_shed;
mod mesh_access;
mod normalize_request;
#[cfg(feature = "opentelemetry")]
mod otel;
mod own_datacenter;
pub(crate) mod plan;
mod preparation;
#[cfg(feature = "tower")]
mod propagation;
mod reported;
pub(crate) mod resolved_rules;
mod response_body;
mod response_end;
pub(crate) mod restart_wait;
mod retry_loop;
mod rules_file;
mod rules_watch;
pub(crate) mod served;
pub(crate) mod server_watch;
mod service;
mod settings;
mod span;
mod stats;
mod stream_watch;
mod targets;
mod tcp;
pub(crate) mod telemetry;
pub(crate) mod time_limits;
pub(crate) mod trace_context;
mod transport;
mod upstream;

pub(crate) use crate::net::is_grpc;
pub(crate) use crate::watch::declarations::Declarations;
pub(crate) use caller_identity::CallerIdentity;
pub use classify::ResponseClassifier;
pub use deadline::{Deadline, PropagatedContext, TIMEOUT};
pub(crate) use destination::CallSource;
pub(crate) use health_paths::HealthPaths;
pub use hedge::HedgeSettings;
pub use limit::LimitSettings;
#[cfg(feature = "tower")]
pub use load_shed::{LoadShed, LoadShedLayer};
pub(crate) use mesh_access::{MeshAccess, PlaintextCall};
pub(crate) use plan::HashKey;
#[cfg(any(feature = "reqwest", feature = "tower"))]
pub(crate) use plan::with_time_to_resolve;
#[cfg(feature = "tower")]
pub use propagation::{Inbound, InboundLayer};
#[cfg(feature = "axum")]
pub(crate) use propagation::{RequestContext, gateway_timeout};
pub use resolved_rules::TargetView;
pub use response_body::ResponseBody;
pub use rules_watch::RulesState;
pub(crate) use rules_watch::{RulesWatch, ServiceRules};
pub(crate) use served::{ITSELF, ServedLog};
#[cfg(feature = "hyper")]
pub(crate) use server_watch::REMOVED_GRACE;
pub use service::HttpService;
pub use settings::{BreakerSettings, HttpSettings};
pub use stats::{CallCounts, CallStats, ServiceCallStats};
pub use tcp::{ConnectSettings, Connector, ServiceStream};
#[cfg(feature = "metrics")]
pub(crate) use telemetry::{CALL_DURATION, RETRIES, TRIES_FAILED};

#[cfg(feature = "tower")]
pub(crate) use self::{
    attempt_log::{AttemptLog, OpenAttempt},
    plan::CallTarget,
    response_end::record_response,
};
#[cfg(feature = "axum")]
pub(crate) use self::{
    classify::{awaits_grpc_status, grpc_end},
    served::ServedCall,
    span::CallSpan,
};
#[cfg(any(feature = "reqwest", feature = "tower"))]
pub(crate) use self::{
    destination::Destination,
    fault::Fault,
    judged_body::JudgedBody,
    plan::{CallPlan, Subject},
    time_limits::TimeLimits,
};
#[cfg(feature = "reqwest")]
pub(crate) use self::{
    normalize_request::BoxedRequest,
    transport::{Connection, SendFailure, Transport},
    upstream::Upstream,
};
#[doc(inline)]
pub use crate::error::{Attempt, CallError, Reason};
#[doc(inline)]
pub use crate::load::Undelivered;
pub use crate::retry::{ATTEMPT, ATTEMPTS_MAX, Backoff, RetryBudget, RetryPolicy, UNDELIVERED};
#[cfg(feature = "testing")]
pub(crate) use classify::head_failure;
#[cfg(all(feature = "axum", feature = "metrics"))]
pub(crate) use classify::{counted_grpc_status, counted_status};

/// The registry's rules for calls: routers, splitters and resolvers. See [`route::guide`].
pub mod route {
    #[doc = page!("docs/rules.md")]
    pub mod guide {}

    pub use crate::route::{CallView, RuleError, SourceAddress};
}
