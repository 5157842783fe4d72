//! Watches the registry's rules: one task per client, regardless of the number of services.
//!
//! There is one blocking query for each kind of config entry. When entries change, the rules of
//! every called service are compiled and replaced in one step. A failure keeps the known entries.
//! Run by the client, read by `plan`.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use callboard_proto::api::config::ConfigShown;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::{Index, ports, spill};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::declarations::Declarations;
use super::own_datacenter;
use super::resolved_rules::ResolvedRules;
use crate::balance::BalancerSettings;
use crate::error::{Cause, Error, chain};
use crate::registry::{ApiResponse, RegistryHandle};
use crate::route::{Entries, RuleError, compile};
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{
    BlockingQuery, BlockingQuerySettings, Listing, QueryLoop, Update, Watch, from_json,
    query_settings,
};

/// The kinds of config entries that are followed.
const KINDS: [EntryKind; 4] = [
    EntryKind::ServiceResolver,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceRouter,
    EntryKind::ServiceDefaults,
];
/// How long to wait after a 4xx: the server has no such entries, or does not show them to this
/// client.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// How long new rules wait for the snapshots of services that were not watched before.
const SNAPSHOTS_MAX: Duration = Duration::from_secs(2);
/// How long a silent registry is waited for before the cached rules apply.
const CACHE_AFTER: Duration = Duration::from_millis(500);

/// The state of the rules of a service.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RulesState {
    /// The registry has not responded yet. Calls go to the service itself.
    Unknown,
    /// There are no rules, or the registry does not show them. Calls go to the service itself.
    None,
    /// The rules are followed, except for the listed parts.
    Followed(Arc<[String]>),
    /// The rules cannot be followed. The previous ones continue to apply, if there were any.
    Refused(Arc<RuleError>),
}

/// The rules of one service.
pub(crate) struct ServiceRules {
    service: String,
    settings: BalancerSettings,
    listing: Listing,
    resolved: ArcSwapOption<ResolvedRules>,
    state: watch::Sender<RulesState>,
    watch: Weak<RulesWatch>,
    settled: AtomicBool,
}

impl std::fmt::Debug for ServiceRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceRules")
            .field("service", &self.service)
            .finish_non_exhaustive()
    }
}

impl ServiceRules {
    /// Returns whether calls no longer wait for the rules.
    pub(super) fn is_settled(&self) -> bool {
        self.settled.load(Relaxed)
    }

    /// Waits until there are rules to follow.
    pub(super) async fn until_followed(&self) {
        // Cannot fail, because `self` keeps the channel open.
        let _ = self
            .state()
            .wait_for(|state| matches!(state, RulesState::Followed(_)))
            .await;
    }

    /// Waits for the rules, once the endpoints are known. Afterwards calls go to the service itself
    /// until they arrive.
    pub(super) async fn settle(&self) {
        if let Some(watch) = self.watch.upgrade() {
            watch.ask_again(self);
            let mut state = self.state();
            let known = state.wait_for(|state| !matches!(state, RulesState::Unknown));
            let _ = tokio::time::timeout(watch.patience, known).await;
        }
        self.settled.store(true, Relaxed);
    }

    /// Returns the rules, if there are any.
    pub(super) fn resolved(&self) -> Option<Arc<ResolvedRules>> {
        self.resolved.load().as_ref().map(Arc::clone)
    }

    pub(super) fn state(&self) -> watch::Receiver<RulesState> {
        self.state.subscribe()
    }
}

/// Watches endpoints of a service.
type WatchListing = dyn Fn(&str, Listing) -> Result<Watch, Error> + Send + Sync;

pub(crate) struct RulesWatch {
    registry: RegistryHandle,
    watch: Arc<WatchListing>,
    /// Empty while it is unknown.
    datacenter: watch::Sender<String>,
    datacenter_needed: Notify,
    patience: Duration,
    known: Mutex<Known>,
    published: watch::Sender<(Arc<Entries>, u64)>,
    changed: Notify,
    /// Restarts the query of each kind.
    again: [Notify; KINDS.len()],
}

type EntriesByKind = [Vec<ConfigEntry>; KINDS.len()];

/// How much is known of the entries of a kind.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    #[default]
    Waiting,
    /// The registry is away, and there is no cache file.
    Failed,
    Known,
}

#[derive(Default)]
struct Known {
    entries: EntriesByKind,
    progress: [Progress; KINDS.len()],
    services: Vec<Weak<ServiceRules>>,
}

impl RulesWatch {
    /// `patience`: how long the first calls wait for the rules.
    pub(crate) fn new(
        registry: RegistryHandle,
        watch: Arc<WatchListing>,
        datacenter: String,
        patience: Duration,
    ) -> Arc<Self> {
        Arc::new(Self {
            registry,
            watch,
            datacenter: watch::Sender::new(datacenter),
            datacenter_needed: Notify::new(),
            patience,
            known: Mutex::default(),
            published: watch::Sender::default(),
            changed: Notify::new(),
            again: Default::default(),
        })
    }

    pub(crate) fn declarations(&self) -> Declarations {
        Declarations {
            entries: self.published.subscribe(),
            patience: self.patience,
        }
    }

    /// Adds a service. `settings` are the application's balancer settings for it.
    pub(crate) fn follow(
        self: &Arc<Self>,
        service: &str,
        settings: BalancerSettings,
        listing: Listing,
    ) -> Arc<ServiceRules> {
        let rules = Arc::new(ServiceRules {
            service: service.to_owned(),
            settings,
            listing,
            resolved: ArcSwapOption::empty(),
            state: watch::Sender::new(RulesState::Unknown),
            watch: Arc::downgrade(self),
            settled: AtomicBool::new(false),
        });
        self.known.lock().services.push(Arc::downgrade(&rules));
        self.changed.notify_one();
        rules
    }

    /// Repeats the queries that found the registry away. It may be back, and have sent the
    /// endpoints before the rules.
    fn ask_again(&self, waiting: &ServiceRules) {
        for (progress, again) in self.known.lock().progress.iter_mut().zip(&self.again) {
            if *progress == Progress::Failed {
                *progress = Progress::Waiting;
                again.notify_one();
            }
            if *progress == Progress::Waiting {
                waiting.state.send_replace(RulesState::Unknown);
            }
        }
    }

    /// Runs until the token is cancelled. The entries are kept in `cache_dir`, for a start without
    /// the registry.
    pub(crate) async fn run(self: Arc<Self>, cache_dir: Option<PathBuf>, end: CancellationToken) {
        let [store, datacenter_store] = ["config/rules", "config/datacenter"].map(|name| {
            cache_dir
                .as_ref()
                .map(|folder| Store::new(folder, &self.datacenter.borrow(), name))
        });
        let all = async {
            let cached = load(store.clone()).await;
            let is_cached = cached.is_some();
            self.known.lock().entries = cached.unwrap_or_default();
            let use_cache = async {
                if is_cached {
                    tokio::time::sleep(CACHE_AFTER.min(self.patience / 2)).await;
                    (0..KINDS.len())
                        .for_each(|kind_index| self.apply(kind_index, None, Progress::Known));
                }
            };
            let failed = if is_cached {
                Progress::Known
            } else {
                Progress::Failed
            };
            let [a, b, c, d] = [0, 1, 2, 3].map(|kind_index| self.follow_kind(kind_index, failed));
            let writer = store.map(|store| store.start(self.registry.tasks()));
            tokio::join!(
                a,
                b,
                c,
                d,
                use_cache,
                self.find_datacenter(datacenter_store),
                self.follow_changes(writer)
            );
        };
        end.run_until_cancelled(Box::pin(all)).await;
    }

    async fn find_datacenter(&self, store: Option<Store>) {
        self.datacenter_needed.notified().await;
        let found = |name| {
            self.datacenter.send_replace(name);
            self.changed.notify_one();
        };
        own_datacenter::find(&self.registry, store, found).await;
    }

    /// Waits briefly for the client's datacenter, if it is unknown and a rule depends on it.
    async fn settle_datacenter(&self) {
        let depends = |entry: &ConfigEntry| matches!(entry, ConfigEntry::Resolver(it) if spill::names_datacenter(it));
        let is_unknown = self.datacenter.borrow().is_empty();
        if is_unknown && self.known.lock().entries.iter().flatten().any(depends) {
            self.datacenter_needed.notify_one();
            // After a timeout, the rules are compiled again when the name arrives.
            let _ = tokio::time::timeout(
                CACHE_AFTER,
                self.datacenter
                    .subscribe()
                    .wait_for(|name| !name.is_empty()),
            )
            .await;
        }
    }

    /// `failed`: the progress while the registry is away.
    async fn follow_kind(&self, kind_index: usize, failed: Progress) {
        let kind = KINDS[kind_index];
        let read = |response: &ApiResponse| {
            let shown: Vec<ConfigShown> = from_json(response)?;
            let entries: Vec<ConfigEntry> = shown.into_iter().map(|shown| shown.entry).collect();
            Ok((!entries.is_empty()).then_some(entries))
        };
        let start = || {
            let settings = BlockingQuerySettings {
                refused_pause: REFUSED_PAUSE,
                ..query_settings(&self.registry)
            };
            QueryLoop::new(
                &self.registry,
                format!("/v1/config/{kind}"),
                BlockingQuery::new(settings),
                read,
            )
        };
        let mut query = start();
        loop {
            tokio::select! {
                update = query.next() => match update {
                    Update::Changed(entries) => self.apply(kind_index, Some(entries.unwrap_or_default()), Progress::Known),
                    Update::Unchanged => {}
                    // The last entries stay.
                    Update::Failed(error) if error.is_retryable() => self.apply(kind_index, None, failed),
                    Update::Failed(_) => self.apply(kind_index, None, Progress::Known),
                },
                () = self.again[kind_index].notified() => query = start(),
            }
        }
    }

    /// Applies the entries of a kind; none: the query failed.
    fn apply(&self, kind_index: usize, entries: Option<Vec<ConfigEntry>>, progress: Progress) {
        let mut known = self.known.lock();
        let has_advanced = progress > known.progress[kind_index];
        known.progress[kind_index] = progress.max(known.progress[kind_index]);
        let changed = entries.filter(|entries| *entries != known.entries[kind_index]);
        if has_advanced || changed.is_some() {
            self.changed.notify_one();
        }
        if let Some(entries) = changed {
            known.entries[kind_index] = entries;
        }
    }

    /// Compiles the rules after each change, one service after the other, so that the latest rules
    /// win.
    async fn follow_changes(&self, writer: Option<Writer>) {
        let mut saved = None;
        loop {
            self.changed.notified().await;
            let (entries, services) = {
                let mut known = self.known.lock();
                known.services.retain(|rules| rules.strong_count() > 0);
                if known.progress.contains(&Progress::Waiting) {
                    continue;
                }
                if let Some(writer) = &writer
                    && !known.progress.contains(&Progress::Failed)
                    && saved.as_ref() != Some(&known.entries)
                {
                    save(writer, saved.insert(known.entries.clone()));
                }
                let entries =
                    Arc::new(known.entries.iter().flatten().cloned().collect::<Entries>());
                (
                    entries,
                    known
                        .services
                        .iter()
                        .filter_map(Weak::upgrade)
                        .collect::<Vec<_>>(),
                )
            };
            self.published
                .send_modify(|published| *published = (Arc::clone(&entries), published.1 + 1));
            self.settle_datacenter().await;
            for rules in services {
                self.compile(&entries, &rules).await;
            }
        }
    }

    /// Compiles the rules of a service and replaces the previous ones.
    async fn compile(&self, entries: &Entries, rules: &ServiceRules) {
        let ServiceRules {
            service,
            settings,
            resolved,
            state,
            ..
        } = rules;
        let watch = Arc::clone(&self.watch);
        let listing = rules.listing;
        // The rules of a service apply to each of its ports, and lead to the port of that name.
        let (service, port) = ports::split(service);
        let port = port.map(str::to_owned);
        let watch = move |target: &str| match &port {
            Some(port) => watch(&ports::at_port(target, port), listing),
            None => watch(target, listing),
        };
        let datacenter = self.datacenter.borrow().clone();
        match compile(entries, service, &datacenter) {
            Ok(None) => {
                resolved.store(None);
                state.send_replace(RulesState::None);
            }
            Ok(Some(rules)) => {
                let skipped: Arc<[String]> = rules.skipped().into();
                match ResolvedRules::build(rules, settings, &watch) {
                    Ok(new) => {
                        // Otherwise calls to a service that was not watched before would find no
                        // endpoint.
                        new.ready(SNAPSHOTS_MAX).await;
                        if let Some(earlier) = resolved.load_full() {
                            new.resume(&earlier);
                        }
                        resolved.store(Some(Arc::new(new)));
                        state.send_replace(RulesState::Followed(skipped));
                    }
                    // Too many services are watched, or the client was shut down.
                    Err(error) => {
                        warn!(
                            service,
                            error = chain(&error),
                            "could not apply rules; keeping the previous ones"
                        );
                    }
                }
            }
            Err(error) => {
                warn!(
                    service,
                    error = chain(&error),
                    "invalid rules; keeping the previous ones"
                );
                state.send_replace(RulesState::Refused(Arc::new(error)));
            }
        }
    }
}

/// Reads the cache file; none if there is no usable one.
async fn load(store: Option<Store>) -> Option<EntriesByKind> {
    let store = store?;
    let read = move || {
        Ok::<_, Cause>(
            store
                .load()?
                .map(|file| serde_json::from_slice(&file.body))
                .transpose()?,
        )
    };
    let loaded = tokio::task::spawn_blocking(read).await.ok()?;
    loaded
        .inspect_err(|error| {
            warn!(
                error = chain(&**error),
                "ignoring the cache file of the rules"
            )
        })
        .ok()?
}

fn save(writer: &Writer, entries: &EntriesByKind) {
    match serde_json::to_vec(entries) {
        Ok(body) => writer.write(LastGood::now(Index(0), body.into())),
        Err(error) => warn!(%error, "could not encode the rules for the cache file"),
    }
}
