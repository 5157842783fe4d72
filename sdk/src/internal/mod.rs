//! What the control node, the sidecar and their tests use beyond the public interface. It may change
//! in any release.
//!
//! A method that only they need belongs to a trait such as [`ClientExt`], so that the public types
//! show only what applications use.

mod balance_methods;
mod call_methods;
mod client_methods;
mod server_methods;

pub use balance_methods::{BalancerExt, EndpointExt, PickGuardExt, SnapshotExt};
pub use call_methods::{ConnectorExt, HttpServiceExt, ResponseBodyExt};
pub use client_methods::ClientExt;
#[cfg(feature = "tls")]
pub use client_methods::{AcmeExt, ClientBuilderExt};
#[cfg(feature = "check")]
pub use server_methods::ContextExt;
#[cfg(feature = "tls")]
pub use server_methods::MeshExt;
pub use server_methods::{InProcessCheckExt, LoadReporterExt, RegisteredExt, ServiceExt};

#[cfg(feature = "tls")]
pub use crate::client::acme::AcmeCache;
#[cfg(feature = "testing")]
pub use crate::client::traffic::simulated::SimulatedReporter;
pub use crate::error::{Rejection, chain};
#[cfg(feature = "metrics")]
pub use crate::metrics::reporter::Reporter;
pub use crate::token_bucket::TokenBucket;

/// The statistics behind a pick.
pub mod balance {
    pub use crate::balance::probe_targets::ProbeTargets;
    pub use crate::endpoint::{
        EjectionState, Failure, HiddenBy, OpenConnection, ProbePool, RouteTree,
    };
}

/// The parts of a call that a proxy puts together itself.
pub mod call {
    pub use crate::call::classify::{awaits_grpc_status, counted_status, served_route_hash};
    pub use crate::call::declared_protocol::{Declared, DeclaredProtocol};
    pub use crate::call::limiter::Limiter;
    pub use crate::call::resolved_rules::{ResolvedRules, WatchService};
    pub use crate::call::served::{ServedCall, ServedLog};
    pub use crate::call::server_watch::{Carried, Ending, REMOVED_GRACE, ServerWatch};
    pub use crate::call::time_limits::DefaultResponseTimeout;
    pub use crate::call::trace_context::TraceParent;
}

/// Health probes, and the task that repeats one.
#[cfg(feature = "check")]
pub mod check {
    pub use crate::check::{
        CheckResult, News, NotRun, Quality, Report, Runner, Source, clip, describe_io, probe,
        timeout,
    };
    pub use crate::system::process::{ProcessError, Reading, read as read_process};
}

/// The environment variables and files of a client's settings.
pub mod config {
    pub use crate::config::{
        SERVICE_ACCOUNT_TOKEN, token_from_env, token_source_from_env, variable_in_use,
    };
    pub use crate::net::{TokenFile, read_bounded, read_token};
}

/// The formats of load reports, and the probes over UDP.
pub mod load {
    pub use crate::load::{
        BOUND_HEADER, LOAD_HEADER, PACKET_LEN, PROBE_META, Packet, ProbeBudget, Prober,
        ProberSettings, Schedule, admits, is_refusal, mark_broken, read, read_bound, report, write,
    };
}

/// Connections that the mesh does not serve.
#[cfg(feature = "tls")]
pub mod mesh {
    pub use crate::mesh::accept::RefusedCaller;
    pub use crate::mesh::plaintext::Plaintext;
}

/// The syntax of names.
pub mod name {
    pub use crate::name::host::QUERY_SUFFIX;
    pub use crate::name::{Host, HostError, Selector, parse_host};
}

/// The connection pool, bodies and headers.
pub mod net {
    #[cfg(feature = "web")]
    pub use crate::net::WebClient;
    #[cfg(feature = "tls")]
    pub use crate::net::crypto_provider;
    pub use crate::net::{
        Bounds, CONNECTION_WINDOW, Chunk, ConnectError, FileVersion, Http2Io, KEEPALIVE_IDLE, Pool,
        PooledConnection, REQUEST_WINDOW, ReplayBody, SendError, Stream, UpgradedStream,
        UploadStalled, discard, find_header, has_header, is_grpc, knock, poll_write_joined,
        remove_header,
    };
}

/// The rule by which a control node accepts rate limits.
pub mod rate_limit {
    pub use crate::route::limits::{has_limits, validate};
}

/// The results of checks, and the steps of a drain.
pub mod registration {
    pub use crate::registration::drain_gate::{DrainGate, IN_TRANSIT, Newcomer};
    pub use crate::registration::finding::Finding;
    pub use crate::registration::quiet_stream::{QUIET_AFTER, QuietStream, time_to_end_streams};
}

/// The registry's rules, compiled.
pub mod route {
    pub use crate::route::{
        Action, Chosen, Entries, Hashes, HeaderChanges, NewCookie, Rewrite, Rules, Spelling,
        Subset, Target, Visitor, compile,
    };
}

/// The rows of the registry as endpoints, and what services declare.
pub mod watch {
    pub use crate::watch::declarations::Declarations;
    pub use crate::watch::rows::{endpoint, endpoints, watched_endpoint};
}
