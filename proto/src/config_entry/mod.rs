//! Config entries: the rules by which clients reach services, as operators write them.
//!
//! The kinds that a client follows are typed, one file each; the others are stored as objects
//! (`opaque`). `entry` parses, validates and serializes all of them. [`chain`] checks entries
//! against each other, [`walk`] follows them to the targets of a service, [`compile`] writes that
//! as a discovery chain, and [`central`] computes the settings that a proxy inherits.

#[cfg(feature = "server")]
pub mod central;
#[cfg(feature = "server")]
pub mod chain;
#[cfg(feature = "server")]
pub mod compile;
mod defaults;
#[cfg(feature = "server")]
pub mod discovery_chain;
mod entry;
pub(crate) mod intentions;
mod kind;
mod load_balancer;
mod opaque;
mod pattern;
mod resolver;
mod router;
mod rules;
pub mod spill;
mod splitter;
pub mod walk;

#[cfg(test)]
#[cfg(feature = "server")]
mod compile_tests;
#[cfg(test)]
mod tests;

pub use defaults::{
    PassiveHealthCheck, ServiceDefaults, UpstreamConfig, UpstreamConfiguration, UpstreamLimits,
};
pub use entry::{ConfigEntry, EntryError, OpaqueEntry};
pub use intentions::{
    Action, HeaderPermission, HttpPermission, Permission, ServiceIntentions, SourceIntention,
};
pub use kind::{EntryKind, UnknownKind};
pub use load_balancer::{
    Algorithm, CookieConfig, HashPolicy, LeastRequestConfig, LoadBalancer, POLICIES, RingHashConfig,
};
pub use pattern::check_pattern;
pub use resolver::{
    Failover, FailoverPolicy, FailoverTarget, RELEASE_SUBSETS, Redirect, ServiceResolver, Subset,
};
pub use router::{
    HeaderMatch, HttpMatch, QueryMatch, RETRY_ON, Route, RouteDestination, RouteMatch,
    ServiceRouter,
};
pub use rules::{HeaderModifiers, InvalidEntry, PATTERN_BYTES_MAX};
pub use splitter::{ServiceSplitter, Split};
