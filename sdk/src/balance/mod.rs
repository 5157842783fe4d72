//! Choosing the endpoint of a call.
//!
//! A [`Policy`] builds a [`Picker`] when the service changes; a call asks it once. The [`Balancer`]
//! is the handle that holds the newest snapshot and the current picker. Zones, subsets, slow start,
//! ejection and panic mode apply to every policy: `candidates` and `localities` decide what a
//! picker is built for, `filter` which of its endpoints a pick may return. This module knows no
//! protocol and no registry. How to use it: [`guide`].
//!
//! ```
//! use callboard::balance::{Balancer, Endpoint, Outcome, PickRequest, Policy};
//! use callboard::watch::Snapshot;
//! use std::sync::Arc;
//!
//! let empty = Snapshot::empty("web");
//! let balancer = Balancer::new(Policy::RoundRobin, Arc::new(empty));
//! assert!(balancer.pick(&PickRequest::any()).is_err());
//!
//! let rows = [
//!     Endpoint::new("web-1", "10.0.0.1", 80),
//!     Endpoint::new("web-2", "10.0.0.2", 80),
//! ];
//! balancer.publish(Arc::new(balancer.snapshot().next(rows, 7)));
//! let first = balancer.pick(&PickRequest::any()).unwrap();
//! let tried = [first.key()];
//! first.finish(Outcome::ConnectFailed);
//! let second = balancer.pick(&PickRequest::any().without(&tried)).unwrap();
//! assert_ne!(second.key(), tried[0]);
//! second.finish(Outcome::Success);
//! ```

#[doc = page!("docs/balance.md")]
pub mod guide {}

mod balancer;
mod candidates;
mod counter;
mod endpoint_set;
mod exclusion;
mod filter;
mod group_weight;
mod guard;
pub mod hash;
mod key;
mod localities;
mod locality;
#[cfg(test)]
mod locality_tests;
mod owners;
mod picker;
mod policy;
pub(crate) mod probe_targets;
mod ready;
mod request;
mod restart;
mod role;
mod settings;
mod slow_start;
mod source;
mod subset;
#[cfg(test)]
mod tests;
mod update;
mod zone;
mod zone_trouble;

pub use balancer::Balancer;
pub use endpoint_set::EndpointSet;
pub(crate) use group_weight::{Diversion, GroupWeight, bad_rate};
pub(crate) use guard::EndListener;
pub use guard::{NoEndpoint, PickGuard};
pub use key::Key;
pub use owners::Owners;
pub use picker::{PickContext, Picker};
pub use policy::{BuildPicker, Policy};
pub(crate) use probe_targets::ProbeTargets;
pub use request::PickRequest;
pub use settings::{BalancerSettings, EndpointFilter};
pub use slow_start::SlowStart;
pub(crate) use source::SnapshotSource;
pub use subset::Ordinal;
pub use zone::ZoneSpillover;

#[doc(inline)]
pub use crate::endpoint::{
    Clock, Ejection, Endpoint, EndpointKey, EndpointLoad, EndpointStats, Health, Latency, Load,
    Outcome, Outliers, Report,
};
