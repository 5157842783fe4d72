//! The published state of one watched service: the snapshot, how fresh it is, and the balancers
//! that use it.
//!
//! Written by `service_loop`, read by [`super::Watch`] and by the registration of this process.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use crate::balance::{Balancer, BalancerSettings, Ordinal, SnapshotSource};
use crate::endpoint::HiddenBy;
use crate::error::{Cause, Error, chain};
use crate::snapshot::Snapshot;

/// Where the published snapshot came from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// Nothing is known yet.
    #[default]
    Nowhere,
    /// The registry.
    Registry,
    /// The cache file; no server has responded since the start.
    File,
    /// DNS, through [`crate::ClientBuilder`]'s `dns_fallback`; no server has responded, and there
    /// was no cache file.
    Dns,
    /// [`crate::ClientBuilder::static_endpoints`]; neither a server nor DNS has responded.
    Static,
    /// The program itself, through [`crate::watch::Catalog::fixed`].
    Fixed,
}

pub(crate) struct ServiceState {
    pub(crate) snapshot: watch::Sender<Arc<Snapshot>>,
    freshness: Mutex<Freshness>,
    // The permission for lack of which the last response left instances out.
    hidden_by: Mutex<Option<HiddenBy>>,
    /// In the watch of a named port: how many instances of the service lack that port.
    pub(super) without_port: AtomicUsize,
    balancers: Mutex<Balancers>,
    // The zone of balancers whose settings name none.
    zone: Option<String>,
    ordinal: Mutex<Option<Ordinal>>,
    in_group: AtomicBool,
    // When the watch began, and how long calls wait for its first snapshot.
    began: Instant,
    first_snapshot_timeout: Duration,
}

/// The balancers of the service by their settings, and the snapshot that they have. Subscribers
/// receive it when the pickers are built.
struct Balancers {
    newest: Arc<Snapshot>,
    all: Vec<(String, Balancer)>,
}

#[derive(Default, Clone)]
struct Freshness {
    origin: Origin,
    confirmed: Option<Instant>,
    // The age that a snapshot from a file had when it was read.
    age_before: Duration,
    error: Option<Arc<Error>>,
    // Since when an update has been withheld, and how many endpoints it removes.
    withheld: Option<(Instant, usize)>,
    is_cut_off: bool,
}

impl Freshness {
    fn age(&self) -> Option<Duration> {
        self.confirmed.map(|then| then.elapsed() + self.age_before)
    }

    fn withheld(&self) -> Option<WithheldUpdate> {
        self.withheld.map(|(since, missing)| WithheldUpdate {
            missing,
            age: since.elapsed(),
        })
    }
}

/// An update that is withheld because it removes nearly all endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct WithheldUpdate {
    /// How many endpoints the registry no longer lists.
    pub missing: usize,
    /// For how long the update has been withheld.
    pub age: Duration,
}

/// The state of one watch.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WatchView {
    /// The service.
    pub service: Arc<str>,
    /// The registry's index of the snapshot; 0 before anything is known.
    pub index: u64,
    /// Number of known endpoints.
    pub known: usize,
    /// How many of them may be called.
    pub callable: usize,
    /// Where the snapshot came from.
    pub origin: Origin,
    /// See [`super::Watch::age`].
    pub age: Option<Duration>,
    /// See [`super::Watch::held`].
    pub held: Option<WithheldUpdate>,
    /// See [`super::Watch::error`].
    pub error: Option<Arc<Error>>,
}

/// Updates a balancer, which may have to build a picker of the application. If that panics, the old
/// picker stays.
fn update(balancer: &Balancer, change: impl FnOnce(&Balancer)) {
    if catch_unwind(AssertUnwindSafe(|| change(balancer))).is_err() {
        let snapshot = balancer.snapshot();
        let policy = balancer.policy().name();
        warn!(
            service = &**snapshot.service(),
            policy, "building a picker panicked; keeping the previous one"
        );
    }
}

impl ServiceState {
    pub(crate) fn new(snapshot: Snapshot, zone: Option<String>) -> Self {
        let snapshot = Arc::new(snapshot);
        Self {
            zone,
            ordinal: Mutex::new(None),
            in_group: AtomicBool::new(false),
            began: Instant::now(),
            first_snapshot_timeout: Duration::ZERO,
            balancers: Mutex::new(Balancers {
                newest: Arc::clone(&snapshot),
                all: Vec::new(),
            }),
            snapshot: watch::Sender::new(snapshot),
            freshness: Mutex::default(),
            hidden_by: Mutex::default(),
            without_port: AtomicUsize::new(0),
        }
    }

    /// Sets how long calls wait for the first snapshot.
    pub(crate) fn with_first_snapshot_timeout(self, first_snapshot_timeout: Duration) -> Self {
        Self {
            first_snapshot_timeout,
            ..self
        }
    }

    /// Publishes a snapshot to the balancers: from here on no pick returns a removed endpoint.
    /// Returns whether there are balancers, for which the caller runs [`Self::build_pickers`];
    /// [`Self::notify`] notifies the subscribers.
    pub(crate) fn publish(&self, snapshot: Snapshot, origin: Origin) -> bool {
        let mut balancers = self.balancers.lock();
        balancers.newest = Arc::new(snapshot);
        balancers.all.retain(|(_, balancer)| balancer.is_shared());
        for (_, balancer) in &balancers.all {
            balancer.update(Arc::clone(&balancers.newest));
        }
        self.freshness.lock().origin = origin;
        !balancers.all.is_empty()
    }

    /// Builds the pickers of the newest snapshot. May take long, so it belongs on a blocking
    /// thread.
    pub(crate) fn build_pickers(&self) {
        // Those without endpoints come first. When one subset takes over from another in a single
        // snapshot, there is then no moment in which both are empty.
        let mut balancers = self.balancers();
        balancers.sort_by_cached_key(Balancer::has_pickers);
        for balancer in &balancers {
            update(balancer, Balancer::build_picker);
        }
    }

    /// Publishes the newest snapshot to the subscribers.
    pub(crate) fn notify(&self) {
        let newest = self.newest();
        self.snapshot.send_if_modified(|shown| {
            let is_new = !Arc::ptr_eq(shown, &newest);
            *shown = newest;
            is_new
        });
    }

    /// Records that the registry has just confirmed the snapshot.
    pub(crate) fn confirm(&self, now: Instant) {
        for (_, balancer) in &self.balancers.lock().all {
            balancer.confirm();
        }
        *self.freshness.lock() = Freshness {
            origin: Origin::Registry,
            confirmed: Some(now),
            ..Freshness::default()
        };
    }

    /// Records that the snapshot is a copy from a datacenter that the registry last heard of some
    /// time ago.
    pub(crate) fn cut_off(&self, age_before: Duration, now: Instant) {
        *self.freshness.lock() = Freshness {
            origin: Origin::Registry,
            confirmed: Some(now),
            age_before,
            is_cut_off: true,
            ..Freshness::default()
        };
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.freshness.lock().is_cut_off
    }

    /// Records that the endpoints of the next snapshot were saved at a time in the past.
    pub(crate) fn confirmed_at(&self, saved: SystemTime, now: Instant) {
        let mut freshness = self.freshness.lock();
        freshness.confirmed = Some(now);
        freshness.age_before = saved.elapsed().unwrap_or_default();
    }

    /// For a state that is derived from other watches: copies the age of `first`, and the error and
    /// the withheld update of `first` or else of `second`.
    pub(crate) fn copy_freshness(&self, first: &Self, second: &Self) {
        let mut new = first.freshness.lock().clone();
        let second = second.freshness.lock().clone();
        new.origin = self.origin();
        new.error = new.error.or(second.error);
        new.withheld = new.withheld.or(second.withheld);

        // The balancers learn of each confirmation once, and only of those by the registry.
        let is_from_registry = new.origin == Origin::Registry;
        let confirmed = new.confirmed;
        let old = std::mem::replace(&mut *self.freshness.lock(), new);
        if is_from_registry && confirmed > old.confirmed {
            for balancer in &self.balancers() {
                balancer.confirm();
            }
        }
    }

    /// Records whether access control hides instances, and returns what was recorded before.
    pub(crate) fn set_hidden_by(&self, hidden_by: Option<HiddenBy>) -> Option<HiddenBy> {
        std::mem::replace(&mut *self.hidden_by.lock(), hidden_by)
    }

    pub(crate) fn fail(&self, error: Error) {
        self.freshness.lock().error = Some(Arc::new(error));
    }

    /// Records that an update is withheld that removes `missing` endpoints.
    pub(crate) fn withhold(&self, since: Instant, missing: usize, error: Error) {
        let mut freshness = self.freshness.lock();
        freshness.withheld = Some((since, missing));
        freshness.error = Some(Arc::new(error));
    }

    /// Returns every balancer of the service.
    pub(crate) fn balancers(&self) -> Vec<Balancer> {
        self.balancers
            .lock()
            .all
            .iter()
            .map(|(_, balancer)| balancer.clone())
            .collect()
    }

    pub(crate) fn origin(&self) -> Origin {
        self.freshness.lock().origin
    }

    /// Returns the snapshot that the balancers have.
    pub(crate) fn newest(&self) -> Arc<Snapshot> {
        Arc::clone(&self.balancers.lock().newest)
    }

    pub(crate) fn view(&self) -> WatchView {
        let snapshot = Arc::clone(&self.snapshot.borrow());
        let hidden = self.hidden_by().map(|by| Error::Hidden {
            service: snapshot.service().to_string(),
            permission: by.as_str(),
        });
        let freshness = self.freshness.lock();
        WatchView {
            service: Arc::clone(snapshot.service()),
            index: snapshot.index(),
            known: snapshot.members().len(),
            callable: snapshot.eligible_len() as usize,
            origin: freshness.origin,
            age: freshness.age(),
            held: freshness.withheld(),
            error: freshness.error.clone().or(hidden.map(Arc::new)),
        }
    }

    /// Returns whether the snapshot is the registry's latest, confirmed within this time.
    pub(crate) fn is_live(&self, within: Duration) -> bool {
        let freshness = self.freshness.lock();
        let recent = freshness
            .confirmed
            .is_some_and(|then| then.elapsed() <= within);
        freshness.origin == Origin::Registry
            && freshness.withheld.is_none()
            && freshness.error.is_none()
            && recent
    }

    /// Returns the balancer with these settings. The first call builds it.
    pub(crate) fn balancer(&self, mut settings: BalancerSettings) -> Balancer {
        settings.zone = settings.zone.or_else(|| self.zone.clone());
        // Settings are compared by their Debug output; a custom policy is identified by its name.
        let key = format!("{settings:?}");
        let mut balancers = self.balancers.lock();
        if let Some((_, existing)) = balancers.all.iter().find(|(other, _)| *other == key) {
            return existing.clone();
        }

        // Balancers of the registry's rules are dropped when the rules change.
        balancers.all.retain(|(_, balancer)| balancer.is_shared());

        let balancer = Balancer::new(settings, Arc::clone(&balancers.newest));
        if let Some(ordinal) = *self.ordinal.lock() {
            balancer.set_ordinal(ordinal);
        }
        balancers.all.push((key, balancer.clone()));
        balancer
    }

    /// Runs the periodic work of the balancers, outside the lock because it visits every endpoint.
    pub(crate) fn tick(&self) {
        for balancer in &self.balancers() {
            balancer.tick();
        }
    }

    /// Gives every balancer, and those built later, the number of this client among the service's
    /// clients.
    pub(crate) fn set_ordinal(&self, ordinal: Ordinal) {
        // Set under the lock of the balancers, so that one that is built meanwhile cannot miss it.
        let balancers: Vec<Balancer> = {
            let balancers = self.balancers.lock();
            *self.ordinal.lock() = Some(ordinal);
            balancers
                .all
                .iter()
                .map(|(_, balancer)| balancer.clone())
                .collect()
        };

        // Outside the lock, because a balancer may have to build a picker.
        for balancer in &balancers {
            update(balancer, |balancer| balancer.set_ordinal(ordinal));
        }
    }

    /// Returns true for the first caller, which starts the task that joins the group of the
    /// service's clients.
    pub(crate) fn join_group(&self) -> bool {
        !self.in_group.swap(true, Ordering::Relaxed)
    }
}

impl SnapshotSource for ServiceState {
    fn first_snapshot(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            let mut snapshots = self.snapshot.subscribe();
            let first = snapshots.wait_for(|snapshot| snapshot.generation() > 0);
            // After a timeout, the call's own error reports the missing snapshot.
            let _ = tokio::time::timeout(self.first_snapshot_timeout, first).await;
        })
    }

    fn missing(&self) -> Cause {
        let waited = self.began.elapsed();
        let text = match &self.freshness.lock().error {
            Some(error) => {
                let error = chain(&**error);
                format!("no response from the registry for {waited:.1?}: {error}")
            }
            None => {
                format!("no response from the registry, which was first asked {waited:.1?} ago")
            }
        };
        text.into()
    }

    fn hidden_by(&self) -> Option<HiddenBy> {
        *self.hidden_by.lock()
    }

    fn without_port(&self) -> usize {
        self.without_port.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
#[path = "service_state_tests.rs"]
mod tests;
