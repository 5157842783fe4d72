//! The handle that callers pick from.
//!
//! Holds the newest snapshot and the current picker behind one pointer, the counters from which
//! threads take their turns, and the settings. How both are replaced is in `update`.

use std::any::Any;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::counter::PickCounter;
use super::guard::{NoEndpoint, PickGuard};
use super::hash;
use super::localities::{Localities, ShareBasis};
use super::policy::Policy;
use super::request::PickRequest;
use super::restart::Outlook;
use super::role::Role;
use super::settings::BalancerSettings;
use super::source::SnapshotSource;
use super::subset::{Ordinal, Subset};
use crate::endpoint::{Clock, EndpointStats};
use crate::snapshot::{Member, Snapshot};
use crate::thread_index::thread_index;

/// The number of counters: one for each of the first threads, and a last one shared by all other
/// threads.
const COUNTERS: RangeInclusive<usize> = 16..=128;

/// Picks endpoints of one service by one policy. Clones share everything.
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use callboard::balance::{Outcome, PickRequest, Policy};
/// # async fn connect(_: &str) -> std::io::Result<()> { Ok(()) }
///
/// let caches = client.balancer("cache", Policy::DX_HASH)?;
/// let picked = caches.pick_ready(&PickRequest::key(b"user:7")).await?;
/// let connected = connect(picked.endpoint().authority()).await;
/// picked.finish(if connected.is_ok() { Outcome::Success } else { Outcome::ConnectFailed });
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Balancer {
    pub(super) shared: Arc<Shared>,
    /// Keeps the updates coming. None in the clones that the source holds, which would form a
    /// cycle.
    owner: Option<Arc<dyn Any + Send + Sync>>,
}

pub(super) struct Shared {
    pub(super) current: ArcSwap<Current>,
    pub(super) settings: BalancerSettings,
    /// Keeps the order of round robin over updates, and different from that of other clients.
    pub(super) seed: u64,
    pub(super) newest: Mutex<Newest>,
    /// Serializes the builds of pickers, and carries the subset from one picker to the next.
    pub(super) building: Mutex<Subset>,
    /// The instances whose role another has taken.
    pub(super) role: Mutex<Role>,
    /// The pick counters; each is 0 until its first use.
    counters: Box<[Counter]>,
    counters_started: AtomicU64,
    /// Whether a policy may have a bound to report.
    has_bounds: bool,
    /// When the registry last confirmed the snapshot, on the clock of the process.
    confirmed_at_ms: AtomicU64,
    /// Each call that waits for a restart has a clone.
    pub(super) waiters: Arc<()>,
    /// The source of snapshots. Weak, because the source owns the balancer.
    pub(super) source: OnceLock<Weak<dyn SnapshotSource>>,
}

/// The state that a pick reads. Replaced as a whole.
pub(super) struct Current {
    pub(super) snapshot: Arc<Snapshot>,
    /// None when there is no endpoint to call. Built for `snapshot`, or for an earlier one until
    /// its successor is built.
    pub(super) localities: Option<Arc<Localities>>,
}

/// The inputs of the next picker.
#[derive(Clone)]
pub(super) struct Newest {
    pub(super) snapshot: Arc<Snapshot>,
    /// This client's ordinal among the clients of the service.
    pub(super) client: Ordinal,
    /// Whether the current picker was built for these inputs.
    pub(super) is_built: bool,
    /// As of the current picker.
    pub(super) outlook: Outlook,
}

/// One counter, alone on its cache lines: processors fetch them in pairs.
#[repr(align(128))]
struct Counter(AtomicU64);

impl Balancer {
    /// Builds a balancer over a snapshot, which may be empty.
    #[must_use]
    pub fn new(settings: impl Into<BalancerSettings>, snapshot: Arc<Snapshot>) -> Self {
        Self::with_seed(settings, snapshot, fastrand::u64(..))
    }

    /// Builds a balancer with reproducible picks, for tests and simulations. The picks of a
    /// single thread follow from `seed` and the requests alone.
    #[must_use]
    pub fn with_seed(
        settings: impl Into<BalancerSettings>,
        snapshot: Arc<Snapshot>,
        seed: u64,
    ) -> Self {
        let settings = settings.into();

        // A bound is a limit on the requests in flight, above which a server may refuse a request.
        let mut zone_policies = settings.zone_policies.iter().map(|(_, policy)| policy);
        let has_bounds = settings.policy.may_bound() || zone_policies.any(Policy::may_bound);

        // Picks count their turns, as for round robin. With several counters per processor, threads
        // rarely contend for one.
        let processors = thread::available_parallelism().map_or(1, usize::from);
        let counters = (processors * 4).clamp(*COUNTERS.start(), *COUNTERS.end());
        let counters = (0..counters).map(|_| Counter(AtomicU64::new(0))).collect();

        // The balancer starts without a picker. `build_picker` below builds the first one, in the
        // same way as after an update.
        let current = Current {
            snapshot: Arc::clone(&snapshot),
            localities: None,
        };
        let newest = Newest {
            snapshot,
            // Decides which endpoints this client calls, if it calls only a subset of them.
            client: Ordinal::random(seed),
            is_built: false,
            outlook: Outlook::default(),
        };
        let balancer = Self {
            owner: None,
            shared: Arc::new(Shared {
                current: ArcSwap::from_pointee(current),
                settings,
                seed,
                newest: Mutex::new(newest),
                building: Mutex::default(),
                role: Mutex::default(),
                counters,
                counters_started: AtomicU64::new(0),
                has_bounds,
                confirmed_at_ms: AtomicU64::new(Clock::process().exact()),
                waiters: Arc::default(),
                source: OnceLock::new(),
            }),
        };

        balancer.build_picker();
        balancer
    }

    /// Updates the shares of zones. Call it about once a second.
    pub fn tick(&self) {
        if let Some(localities) = &self.shared.current.load().localities {
            localities.update_shares(ShareBasis::HealthAndLoad);
        }
    }

    /// Notes that the registry confirmed the published snapshot; [`Self::age`] starts again.
    pub fn confirm(&self) {
        let now_ms = Clock::process().exact();
        self.shared.confirmed_at_ms.store(now_ms, Relaxed);
    }

    /// Returns the time since the registry last confirmed the snapshot.
    #[must_use]
    pub fn age(&self) -> Duration {
        let confirmed_at_ms = self.shared.confirmed_at_ms.load(Relaxed);
        Duration::from_millis(Clock::process().exact().saturating_sub(confirmed_at_ms))
    }

    /// Returns the published snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.shared.current.load().snapshot)
    }

    /// Returns the endpoints that get calls, apart from zones and subsets.
    pub(crate) fn usable<'a>(
        &'a self,
        snapshot: &'a Snapshot,
    ) -> impl Iterator<Item = &'a EndpointStats> {
        let filter = self.settings().only.as_ref();
        let now_ms = snapshot.ejections().clock().coarse();

        snapshot
            .eligible()
            .filter(move |(_, member)| filter.is_none_or(|filter| filter.meets(member.endpoint())))
            .map(|(_, member)| &**member.stats())
            .filter(move |stats| !stats.is_avoided(now_ms))
    }

    /// Returns a handle that keeps alive what updates the balancer.
    pub(crate) fn keeping(self, owner: Arc<dyn Any + Send + Sync>) -> Self {
        Self {
            shared: self.shared,
            owner: Some(owner),
        }
    }

    /// Returns what this handle keeps alive, if it has that type.
    pub(crate) fn owner<T: Any>(&self) -> Option<&T> {
        self.owner.as_ref()?.downcast_ref()
    }

    /// Reports whether another handle to this balancer exists.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.shared) > 1
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &BalancerSettings {
        &self.shared.settings
    }

    /// Returns the policy.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.shared.settings.policy
    }

    /// Picks an endpoint for one call, and counts the call as in flight until the guard is dropped.
    ///
    /// # Errors
    ///
    /// [`NoEndpoint`] when the registry lists no endpoint that may be called, or the call has tried
    /// them all.
    #[inline]
    pub fn pick(&self, request: &PickRequest<'_>) -> Result<PickGuard, NoEndpoint> {
        let mut picked = self.choose(request, |member| self.hold(Arc::clone(member)))?;

        // A failure can be blamed on the key only if the key chose the endpoint.
        picked.label.key = request.hashed().filter(|_| self.policy().may_hash());
        Ok(picked)
    }

    /// Picks as [`Self::pick`] does and passes the endpoint to `read`, without counting a call.
    ///
    /// # Errors
    ///
    /// As [`Self::pick`].
    #[inline]
    pub fn choose<R>(
        &self,
        request: &PickRequest<'_>,
        read: impl FnOnce(&Arc<Member>) -> R,
    ) -> Result<R, NoEndpoint> {
        let current = self.shared.current.load();
        match current.pick(request, self.shared.counter()) {
            Some(member) if member.has_ended() => self.choose_anew(request, read),
            Some(member) => Ok(read(member)),
            None => Err(self.no_endpoint(&current.snapshot, request.tried().len())),
        }
    }

    /// Chooses with new pickers. No snapshot announces the end of a silent instance's process.
    #[cold]
    fn choose_anew<R>(
        &self,
        request: &PickRequest<'_>,
        read: impl FnOnce(&Arc<Member>) -> R,
    ) -> Result<R, NoEndpoint> {
        self.shared.newest.lock().is_built = false;
        self.build_picker();

        let current = self.shared.current.load();
        match current.pick(request, self.shared.counter()) {
            Some(member) if !member.has_ended() => Ok(read(member)),
            _ => Err(self.no_endpoint(&current.snapshot, request.tried().len())),
        }
    }

    /// Returns the endpoints that calls may go to, each with its share by zone and weight. The
    /// shares add up to 1. Latency and ejection are ignored.
    #[must_use]
    pub(crate) fn shares(&self) -> Vec<(Arc<Member>, f64)> {
        match &self.shared.current.load().localities {
            Some(localities) => localities.shares(),
            None => Vec::new(),
        }
    }

    /// Returns how many requests of all clients the picked server may have in flight, this one
    /// included. The call passes it to the server, which knows its exact number. `None` without
    /// a bound, and while too few servers report their load.
    #[inline]
    #[must_use]
    pub fn bound_of(&self, picked: &PickGuard) -> Option<u32> {
        if !self.has_bounds() {
            return None;
        }
        let current = self.shared.current.load();
        let position = current.snapshot.position_of(picked.endpoint())?;
        current.localities.as_ref()?.bound(position)
    }

    /// Reports whether [`Self::bound_of`] may ever return a bound.
    #[inline]
    pub(crate) fn has_bounds(&self) -> bool {
        self.shared.has_bounds
    }

    /// Counts a call in flight at an endpoint that was picked before.
    #[inline]
    pub(crate) fn hold(&self, member: Arc<Member>) -> PickGuard {
        PickGuard::new(member)
    }

    #[cold]
    fn no_endpoint(&self, snapshot: &Snapshot, tried: usize) -> NoEndpoint {
        let count = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
        NoEndpoint {
            service: Arc::clone(snapshot.service()),
            policy: self.shared.settings.policy.name(),
            known: count(snapshot.members().len()),
            healthy: snapshot.eligible_len(),
            aside: count(snapshot.ejected_len()),
            tried: count(tried),
            exclusion: self.exclusion(snapshot),
            index: snapshot.index(),
            age: self.age(),
        }
    }
}

impl Current {
    #[inline]
    fn pick(&self, request: &PickRequest<'_>, counter: PickCounter<'_>) -> Option<&Arc<Member>> {
        let localities = self.localities.as_ref()?;
        localities.pick(&self.snapshot, request, counter)
    }
}

impl Shared {
    /// Returns this thread's counter, or the one that the threads without their own share.
    #[inline]
    fn counter(&self) -> PickCounter<'_> {
        let (per_thread, shared) = self.counters.split_at(self.counters.len() - 1);
        let exclusive = per_thread.get(thread_index());
        let Counter(counter) = exclusive.unwrap_or(&shared[0]);

        if counter.load(Relaxed) == 0 {
            // A random start, or every client would begin with the same endpoint. The start depends
            // on the order of first use, so that the picks of a single thread follow from the seed
            // alone.
            let nth_used = self.counters_started.fetch_add(1, Relaxed);
            counter.store(hash::mix(self.seed.wrapping_add(nth_used)), Relaxed);
        }

        if exclusive.is_some() {
            PickCounter::exclusive(counter)
        } else {
            PickCounter::shared(counter)
        }
    }
}

impl fmt::Debug for Balancer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let current = self.shared.current.load();
        f.debug_struct("Balancer")
            .field("service", current.snapshot.service())
            .field("policy", &self.shared.settings.policy)
            .field("index", &current.snapshot.index())
            .field("known", &current.snapshot.members().len())
            .finish()
    }
}
