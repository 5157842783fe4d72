//! Former public names, by the module in which they stood. Programs written against earlier
//! releases compile with them.
//!
//! An enum keeps its former name as a re-export without a warning, because variants cannot be
//! imported through a type alias.

#![allow(missing_docs, reason = "each note names the documented item")]
#![allow(deprecated, reason = "the former items refer to one another")]

mod blocking_client;
mod client;
#[cfg(feature = "reqwest")]
pub(crate) mod reqwest;

/// Former names in [`crate::http`].
pub(crate) mod http {
    pub use crate::net::Chunk as Piece;
    use crate::net::{PooledConnection, ReplayBody, SendError};
    use crate::registry::{ApiResponse, StreamedResponse};

    #[deprecated(since = "0.3.1", note = "renamed to `ApiResponse`")]
    pub type Answer = ApiResponse;
    #[deprecated(since = "0.3.1", note = "renamed to `PooledConnection`")]
    pub type Lease<K, B> = PooledConnection<K, B>;
    #[deprecated(since = "0.3.1", note = "renamed to `ReplayBody`")]
    pub type Payload<B> = ReplayBody<B>;
    #[deprecated(since = "0.3.1", note = "renamed to `StreamedResponse`")]
    pub type Streamed = StreamedResponse;
    #[deprecated(since = "0.3.1", note = "renamed to `SendError`")]
    pub type Unsent<B> = SendError<B>;

    impl<B> ReplayBody<B> {
        /// Copies the body, if it is buffered.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `try_clone`")]
        #[must_use]
        pub fn again(&self) -> Option<Self> {
            self.try_clone()
        }
    }
}

/// Former names in [`crate::call`].
pub(crate) mod call {
    #[doc(hidden)]
    pub use crate::call::ResponseClassifier as Judge;
    use crate::call::{LatencyWindow, Permit, PropagatedContext, ServiceCallStats};

    #[doc(hidden)]
    #[deprecated(since = "0.3.1", note = "renamed to `ServiceCallStats`")]
    pub type CallsOf = ServiceCallStats;
    #[doc(hidden)]
    #[deprecated(since = "0.3.1", note = "renamed to `PropagatedContext`")]
    pub type Inherited = PropagatedContext;
    #[doc(hidden)]
    #[deprecated(since = "0.3.1", note = "renamed to `Permit`")]
    pub type Place = Permit;
    #[doc(hidden)]
    #[deprecated(since = "0.3.1", note = "renamed to `LatencyWindow`")]
    pub type Seen = LatencyWindow;
    #[doc(hidden)]
    #[cfg(feature = "tower")]
    #[deprecated(since = "0.3.1", note = "renamed to `LoadShed`")]
    pub type Shed<S> = crate::call::LoadShed<S>;
    #[doc(hidden)]
    #[cfg(feature = "tower")]
    #[deprecated(since = "0.3.1", note = "renamed to `LoadShedLayer`")]
    pub type ShedLayer = crate::call::LoadShedLayer;
}

/// Former names in [`crate::watch`].
pub(crate) mod watch {
    use crate::config::ClientBuilder;
    use crate::net::Dialer;
    pub use crate::watch::RemovalDecision as Verdict;
    use crate::watch::{
        BlockingQuery, BlockingQuerySettings, DialCounts, MassRemovalGuard, MassRemovalSettings,
        QueryParameters, WatchedValue, WithheldUpdate,
    };

    #[deprecated(since = "0.3.1", note = "renamed to `BlockingQuery`")]
    pub type Cursor = BlockingQuery;
    #[deprecated(since = "0.3.1", note = "renamed to `BlockingQuerySettings`")]
    pub type CursorSettings = BlockingQuerySettings;
    #[deprecated(since = "0.3.1", note = "renamed to `DialCounts`")]
    pub type Dialled = DialCounts;
    #[deprecated(since = "0.3.1", note = "renamed to `MassRemovalGuard`")]
    pub type Doubt = MassRemovalGuard;
    #[deprecated(since = "0.3.1", note = "renamed to `MassRemovalSettings`")]
    pub type DoubtSettings = MassRemovalSettings;
    #[deprecated(since = "0.3.1", note = "renamed to `WithheldUpdate`")]
    pub type Held = WithheldUpdate;
    #[deprecated(since = "0.3.1", note = "renamed to `WatchedValue`")]
    pub type Live<S> = WatchedValue<S>;
    #[deprecated(since = "0.3.1", note = "renamed to `QueryParameters`")]
    pub type Question = QueryParameters;

    impl ClientBuilder {
        /// Sets when an update that removes nearly all endpoints of a service is withheld.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `mass_removal`")]
        pub fn doubt(self, settings: MassRemovalSettings) -> Self {
            self.mass_removal(settings)
        }

        /// Sets how endpoints are dialed that the registry suddenly no longer lists.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `mass_removal_dialer`")]
        pub fn doubt_dialer(self, dialer: Dialer) -> Self {
            self.mass_removal_dialer(dialer)
        }
    }
}

/// Former names in [`crate::registration`].
pub(crate) mod registration {
    use tokio::time::Instant;

    use crate::registration::Act;
    pub use crate::registration::ActResult as Told;
    use crate::registration::{
        InFlightRequest, ReconcilePlan, Registered, RegistrationState, RuntimeWatchdog,
    };

    #[deprecated(since = "0.3.1", note = "renamed to `InFlightRequest`")]
    pub type Moving = InFlightRequest;
    #[deprecated(since = "0.3.1", note = "renamed to `ReconcilePlan`")]
    pub type Plan = ReconcilePlan;
    #[deprecated(since = "0.3.1", note = "renamed to `RuntimeWatchdog`")]
    pub type Pulse = RuntimeWatchdog;
    #[deprecated(since = "0.7.0", note = "renamed to `RegistrationState`")]
    pub type Standing = RegistrationState;

    impl ReconcilePlan {
        #[doc(hidden)]
        #[deprecated(since = "0.7.0", note = "renamed to `record_result`")]
        pub fn told(&mut self, act: Act, result: Told, now: Instant, random: u32) {
            self.record_result(act, result, now, random);
        }

        #[doc(hidden)]
        #[deprecated(since = "0.7.0", note = "renamed to `request_audit`")]
        pub fn doubt(&mut self, now: Instant) {
            self.request_audit(now);
        }

        #[doc(hidden)]
        #[deprecated(since = "0.7.0", note = "renamed to `request_heartbeat`")]
        pub fn news(&mut self) {
            self.request_heartbeat();
        }

        #[doc(hidden)]
        #[deprecated(since = "0.7.0", note = "renamed to `audit_if_reconnected`")]
        pub fn beaten_over(&mut self, fresh: bool, now: Instant) -> bool {
            self.audit_if_reconnected(fresh, now)
        }
    }

    impl Registered {
        /// Returns the state of the registration.
        #[deprecated(since = "0.7.0", note = "renamed to `state`")]
        #[must_use]
        pub fn standing(&self) -> RegistrationState {
            self.state()
        }
    }
}

/// Former names in [`crate::check`].
#[cfg(feature = "check")]
pub(crate) mod check {
    #[deprecated(since = "0.7.0", note = "renamed to `CheckResult`")]
    pub type Verdict = crate::check::CheckResult;
}

/// Former names in [`crate::check::process`].
#[cfg(feature = "check")]
pub(crate) mod check_process {
    #[deprecated(since = "0.3.1", note = "renamed to `ProcessMonitor`")]
    pub type Follower = crate::check::process::ProcessMonitor;
}

/// Former names in [`crate::balance`].
pub(crate) mod balance {
    use std::sync::Arc;

    use crate::balance::{
        Balancer, EndpointFilter, EndpointSet, NoEndpoint, PickContext, PickCounter, PickGuard,
        PickRequest, ProbeTargets, ZoneSpillover,
    };
    use crate::endpoint::EndpointLoad;
    use crate::snapshot::Member;

    #[deprecated(since = "0.3.1", note = "renamed to `PickRequest`")]
    pub type Ask<'a> = PickRequest<'a>;
    #[deprecated(since = "0.3.1", note = "renamed to `EndpointSet`")]
    pub type Group = EndpointSet;
    #[deprecated(since = "0.3.1", note = "renamed to `EndpointFilter`")]
    pub type Only = EndpointFilter;
    #[deprecated(since = "0.3.1", note = "renamed to `PickGuard`")]
    pub type Picked = PickGuard;
    #[deprecated(since = "0.3.1", note = "renamed to `ZoneSpillover`")]
    pub type Spill = ZoneSpillover;
    #[deprecated(since = "0.3.1", note = "renamed to `ProbeTargets`")]
    pub type Targets = ProbeTargets;
    #[deprecated(since = "0.3.1", note = "renamed to `PickCounter`")]
    pub type Turns<'a> = PickCounter<'a>;
    #[deprecated(since = "0.3.1", note = "renamed to `PickContext`")]
    pub type Worker<'a> = PickContext<'a>;

    impl PickRequest<'_> {
        /// Prefers an endpoint outside the caller's zone.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `prefer_other_zone`")]
        #[must_use]
        pub const fn abroad(self) -> Self {
            self.prefer_other_zone()
        }

        /// Reports whether other zones are preferred.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `prefers_other_zone`")]
        #[must_use]
        pub const fn is_abroad(&self) -> bool {
            self.prefers_other_zone()
        }
    }

    impl<'a> PickCounter<'a> {
        /// Counts on a counter that no other thread advances at the same time.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `exclusive`")]
        #[must_use]
        pub const fn alone(counter: &'a std::sync::atomic::AtomicU64) -> Self {
            Self::exclusive(counter)
        }
    }

    impl EndpointSet {
        /// Returns the load of the endpoint at `position`.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `load`")]
        #[must_use]
        pub fn gauge(&self, position: usize) -> Option<&EndpointLoad> {
            self.load(position)
        }
    }

    impl Balancer {
        /// Returns a second handle.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "a `Balancer` picks as fast; clone it")]
        #[must_use]
        pub fn local(&self) -> Local {
            Local(self.clone())
        }
    }

    /// A handle that picks as its [`Balancer`] does.
    #[deprecated(since = "0.3.1", note = "use `Balancer`")]
    pub struct Local(Balancer);

    impl Local {
        /// Returns the balancer.
        #[must_use]
        pub fn balancer(&self) -> &Balancer {
            &self.0
        }

        /// Picks as [`Balancer::pick`] does.
        ///
        /// # Errors
        ///
        /// As [`Balancer::pick`].
        pub fn pick(&mut self, request: &PickRequest<'_>) -> Result<PickGuard, NoEndpoint> {
            self.0.pick(request)
        }

        /// Picks as [`Balancer::choose`] does.
        ///
        /// # Errors
        ///
        /// As [`Balancer::pick`].
        pub fn choose<R>(
            &mut self,
            request: &PickRequest<'_>,
            show: impl FnOnce(&Arc<Member>) -> R,
        ) -> Result<R, NoEndpoint> {
            self.0.choose(request, show)
        }
    }
}

/// Former names in [`crate::catalog`].
pub(crate) mod catalog {
    use std::sync::Arc;

    use crate::endpoint::{EjectionState, EndpointLoad, ProbePool};
    use crate::snapshot::Snapshot;

    impl Snapshot {
        /// Returns the ejection state of the service.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `ejections`")]
        #[must_use]
        pub fn aside(&self) -> &Arc<EjectionState> {
            self.ejections()
        }

        /// Counts the eligible endpoints that are ejected.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `ejected_len`")]
        #[must_use]
        pub fn aside_len(&self) -> usize {
            self.ejected_len()
        }

        /// Returns the load of the endpoint at `position`.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `load`")]
        #[must_use]
        pub fn gauge(&self, position: usize) -> Option<&EndpointLoad> {
            self.load(position)
        }

        /// Returns the probe results of the service.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `probe_pool`")]
        #[must_use]
        pub fn replies(&self) -> &Arc<ProbePool> {
            self.probe_pool()
        }

        /// Returns 0, because an outlier is ejected when its call ends.
        #[deprecated(since = "0.6.0", note = "outliers are ejected without it")]
        pub fn eject_outliers(&self) -> usize {
            0
        }

        /// As [`Self::eject_outliers`].
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `eject_outliers`")]
        pub fn sweep(&self) -> usize {
            self.eject_outliers()
        }
    }
}

/// Former names in [`crate::endpoint`].
pub(crate) mod endpoint {
    use crate::endpoint::{EjectionState, EndpointLoad, EndpointStats, ProbePool};

    #[deprecated(since = "0.3.1", note = "renamed to `EjectionState`")]
    pub type Aside = EjectionState;
    #[deprecated(since = "0.3.1", note = "renamed to `EndpointLoad`")]
    pub type Gauge = EndpointLoad;
    #[deprecated(since = "0.3.1", note = "renamed to `ProbePool`")]
    pub type Replies = ProbePool;

    impl EndpointLoad {
        /// Reports whether the endpoint is ejected at `now` of its clock.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `is_ejected`")]
        #[must_use]
        pub fn is_aside(&self, now: u64) -> bool {
            self.is_ejected(now)
        }
    }

    #[deprecated(since = "0.6.0", note = "read the counters of `EndpointStats`")]
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Tally {
        pub successes: u32,
        pub failures: u32,
    }

    impl Tally {
        #[must_use]
        pub fn total(self) -> u64 {
            u64::from(self.successes) + u64::from(self.failures)
        }
    }

    impl EndpointStats {
        /// Takes the counts since they were last taken.
        #[doc(hidden)]
        #[deprecated(since = "0.6.0", note = "read `calls` and `failures`")]
        #[must_use]
        pub fn take_tally(&self) -> Tally {
            let (successes, failures) = self.take_counts();
            Tally {
                successes,
                failures,
            }
        }

        /// Returns the part that picks read.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `load`")]
        #[must_use]
        pub fn gauge(&self) -> &EndpointLoad {
            self.load()
        }

        /// Reports whether the endpoint is ejected at `now` of its clock.
        #[doc(hidden)]
        #[deprecated(since = "0.3.1", note = "renamed to `is_ejected`")]
        #[must_use]
        pub fn is_aside(&self, now: u64) -> bool {
            self.is_ejected(now)
        }
    }
}

/// Former items of [`crate::peers`].
pub(crate) mod peers {
    use std::time::Duration;

    use crate::ClientBuilder;

    /// Has no effect.
    #[deprecated(
        since = "0.6.0",
        note = "the registry shares its verdict on failing instances with all callers"
    )]
    #[derive(Clone, Debug, PartialEq)]
    pub struct SharedEjection {
        pub reporters_min: u32,
        pub reporters_share: u32,
        pub share_max: u32,
        pub vote_max: Duration,
        pub votes_max: usize,
    }

    impl Default for SharedEjection {
        fn default() -> Self {
            let vote_max = Duration::from_secs(300);
            Self {
                reporters_min: 2,
                reporters_share: 20,
                share_max: 20,
                vote_max,
                votes_max: 16,
            }
        }
    }

    impl ClientBuilder {
        /// Has no effect: every client follows the registry's verdicts.
        #[deprecated(
            since = "0.6.0",
            note = "the registry shares its verdict on failing instances with all callers"
        )]
        pub fn shared_ejection(self, _: SharedEjection) -> Self {
            self
        }
    }
}
