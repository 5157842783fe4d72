//! Watches the registry's rules: one task per client, regardless of the number of services.
//!
//! There is one query for each kind of config entry. When entries change, the rules of the called
//! services that depend on them are compiled, and each is replaced in one step. A failure keeps the
//! known entries. Run by the client, read by `plan`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::{ports, spill};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::caller_intentions::CallerIntentions;
use super::caller_limits::CallerLimits;
use super::own_datacenter;
use super::resolved_rules::ResolvedRules;
use super::rules_file::{self, KINDS, RulesFile};
use crate::balance::BalancerSettings;
use crate::error::{Error, chain};
use crate::registry::RegistryHandle;
use crate::route::{EntryChanges, Lookups, RuleError, Rules, compile_through};
use crate::watch::declarations::{Declarations, PublishedEntries};
use crate::watch::last_good_file::Store;
use crate::watch::{
    BlockingQuery, BlockingQuerySettings, Listing, QueryLoop, Update, Watch, query_settings,
};

/// How long to wait after a 4xx: the server has no such entries, or does not show them to this
/// client.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// How long new rules wait for the snapshots of services that were not watched before.
const SNAPSHOTS_TIMEOUT: Duration = Duration::from_secs(2);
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
    /// What `state` was compiled from; none if that must be done again in any case.
    sources: Mutex<Option<Sources>>,
    rules_watch: Weak<RulesWatch>,
    /// Whether the first calls have waited for the rules, so that later ones need not.
    settled: AtomicBool,
    pub(super) intentions: Arc<CallerIntentions>,
    pub(super) limits: Arc<CallerLimits>,
}

/// All that the compiled rules of a service depend on.
struct Sources {
    datacenter: String,
    /// The lower-case names of the services whose entries were looked up.
    services: BTreeSet<String>,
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
        self.settled.load(Relaxed) && self.intentions.is_for_caller()
    }

    /// Returns the called name, which may have a port and a datacenter.
    pub(super) fn service(&self) -> &str {
        &self.service
    }

    /// Returns the datacenter in the name of the service.
    fn datacenter(&self) -> Option<&str> {
        let (service, _port) = ports::split(&self.service);
        spill::split(service).1
    }

    /// Returns whether the rules must be compiled, after the entries of some services have changed.
    fn is_outdated(&self, changed: &BTreeSet<String>, datacenter: &str) -> bool {
        let is_unknown = matches!(*self.state.borrow(), RulesState::Unknown);
        is_unknown
            || self.sources.lock().as_ref().is_none_or(|sources| {
                sources.datacenter != datacenter || !sources.services.is_disjoint(changed)
            })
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
        if let Some(rules_watch) = self.rules_watch.upgrade() {
            rules_watch.restart_failed_queries(self);

            let mut state = self.state();
            let known = state.wait_for(|state| !matches!(state, RulesState::Unknown));
            // After the timeout, calls go on without the rules.
            let timeout = rules_watch.first_response_timeout;
            let rules = async { drop(tokio::time::timeout(timeout, known).await) };
            tokio::join!(rules, self.intentions.settle(timeout));
        }
        self.settled.store(true, Relaxed);
    }

    /// Returns the rules, if there are any.
    pub(super) fn resolved(&self) -> Option<Arc<ResolvedRules>> {
        self.resolved.load().as_ref().map(Arc::clone)
    }

    /// Returns what services declare; none after the client has ended.
    pub(super) fn declarations(&self) -> Option<Declarations> {
        Some(self.rules_watch.upgrade()?.declarations())
    }

    pub(super) fn state(&self) -> watch::Receiver<RulesState> {
        self.state.subscribe()
    }
}

/// Watches endpoints of a service.
type WatchListing = dyn Fn(&str, Listing) -> Result<Watch, Error> + Send + Sync;

/// Follows the config entries for a client, and compiles them into the rules of its services.
pub(crate) struct RulesWatch {
    registry: RegistryHandle,
    watch: Arc<WatchListing>,
    /// The client's own datacenter; empty while it is unknown.
    datacenter: watch::Sender<String>,
    datacenter_needed: Notify,
    /// Whether an entry has named a datacenter.
    is_datacenter_named: AtomicBool,
    /// How long the first calls wait for the rules.
    first_response_timeout: Duration,
    inputs: Mutex<Inputs>,
    /// Signals a change of the inputs or the datacenter, after which the rules are compiled again.
    changed: Notify,
    published: watch::Sender<PublishedEntries>,
    /// Restarts the query of each kind.
    restart_query: [Notify; KINDS.len()],
    intentions: Arc<CallerIntentions>,
    limits: Arc<CallerLimits>,
}

/// How much is known of the entries of a kind, from least to most.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    /// The first query has no result yet.
    #[default]
    Waiting,
    /// The registry is away, and there is no cache file.
    Failed,
    /// The registry has responded, or the cache file stands in for it.
    Known,
}

/// What the rules are compiled from, and the services for which they are.
#[derive(Default)]
struct Inputs {
    /// The changes that the published entries do not have yet.
    pending: [EntryChanges; KINDS.len()],
    progress: [Progress; KINDS.len()],
    services: Vec<Weak<ServiceRules>>,
}

impl RulesWatch {
    /// `first_response_timeout` is how long the first calls wait for the rules.
    pub(crate) fn new(
        registry: RegistryHandle,
        watch: Arc<WatchListing>,
        datacenter: String,
        caller: Arc<OnceLock<String>>,
        first_response_timeout: Duration,
    ) -> Arc<Self> {
        Arc::new(Self {
            registry,
            watch,
            datacenter: watch::Sender::new(datacenter),
            datacenter_needed: Notify::new(),
            is_datacenter_named: AtomicBool::new(false),
            first_response_timeout,
            inputs: Mutex::default(),
            changed: Notify::new(),
            published: watch::Sender::default(),
            restart_query: Default::default(),
            intentions: Arc::new(CallerIntentions::new(caller)),
            limits: Arc::default(),
        })
    }

    pub(crate) fn declarations(&self) -> Declarations {
        Declarations {
            published: self.published.subscribe(),
            first_response_timeout: self.first_response_timeout,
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
            sources: Mutex::default(),
            rules_watch: Arc::downgrade(self),
            settled: AtomicBool::new(false),
            intentions: Arc::clone(&self.intentions),
            limits: Arc::clone(&self.limits),
        });

        self.inputs.lock().services.push(Arc::downgrade(&rules));
        self.changed.notify_one();
        rules
    }

    /// Repeats the queries that found the registry away, and lets `service` wait for them. The
    /// registry may be back, and have sent the endpoints while these queries still pause.
    fn restart_failed_queries(&self, service: &ServiceRules) {
        let mut inputs = self.inputs.lock();
        for (progress, restart) in inputs.progress.iter_mut().zip(&self.restart_query) {
            if *progress == Progress::Failed {
                *progress = Progress::Waiting;
                restart.notify_one();
            }
            if *progress == Progress::Waiting {
                service.state.send_replace(RulesState::Unknown);
            }
        }
    }

    /// Runs until the token is cancelled. The entries are kept in `cache_dir`, for a start without
    /// the registry.
    pub(crate) async fn run(self: Arc<Self>, cache_dir: Option<PathBuf>, end: CancellationToken) {
        let following = self.follow_registry(cache_dir.as_deref());
        end.run_until_cancelled(Box::pin(following)).await;
    }

    /// Loads the cache file, and then runs the queries and the compiler side by side, for ever.
    async fn follow_registry(&self, cache_dir: Option<&Path>) {
        let rules_store = self.store(cache_dir, "config/rules");
        let datacenter_store = self.store(cache_dir, "config/datacenter");

        // Cached entries are only loaded here. They apply once each kind has made progress.
        let cached = rules_file::load(rules_store.clone()).await;
        let is_cached = cached.is_some();
        self.inputs.lock().pending = cached.unwrap_or_default().map(EntryChanges::full_list);

        let while_away = if is_cached {
            Progress::Known
        } else {
            Progress::Failed
        };
        let [resolvers, splitters, routers, defaults] =
            std::array::from_fn(|kind_index| self.follow_kind(kind_index, while_away));
        let file = rules_store.map(|store| RulesFile::new(store.start(self.registry.tasks())));

        tokio::join!(
            resolvers,
            splitters,
            routers,
            defaults,
            self.intentions.run(&self.registry, cache_dir),
            self.fall_back_to_cache(is_cached),
            self.find_datacenter(datacenter_store),
            self.follow_changes(file)
        );
    }

    fn store(&self, cache_dir: Option<&Path>, name: &str) -> Option<Store> {
        Some(Store::new(cache_dir?, &self.datacenter.borrow(), name))
    }

    /// Lets the cached entries apply if the registry stays silent, while the first calls still
    /// wait.
    async fn fall_back_to_cache(&self, is_cached: bool) {
        if !is_cached {
            return;
        }

        tokio::time::sleep(CACHE_AFTER.min(self.first_response_timeout / 2)).await;
        for kind_index in 0..KINDS.len() {
            self.apply(kind_index, None, Progress::Known);
        }
    }

    /// Looks up the client's datacenter, once it is needed.
    async fn find_datacenter(&self, store: Option<Store>) {
        self.datacenter_needed.notified().await;

        own_datacenter::find(&self.registry, store, |name| {
            self.datacenter.send_replace(name);
            self.changed.notify_one();
        })
        .await;
    }

    /// Waits briefly for the client's datacenter, if it is unknown and a rule or the name of a called
    /// service has a datacenter.
    async fn settle_datacenter(&self, services: &[Arc<ServiceRules>]) {
        if !self.datacenter.borrow().is_empty() {
            return;
        }

        let is_needed = services.iter().any(|called| called.datacenter().is_some())
            || self.is_datacenter_named.load(Relaxed);
        if !is_needed {
            return;
        }
        self.datacenter_needed.notify_one();

        let mut datacenter = self.datacenter.subscribe();
        let found = datacenter.wait_for(|name| !name.is_empty());
        // After a timeout, the rules are compiled again when the name arrives.
        _ = tokio::time::timeout(CACHE_AFTER, found).await;
    }

    /// Follows the entries of one kind, for ever. `while_away` is the progress of that kind while
    /// the registry cannot be reached.
    async fn follow_kind(&self, kind_index: usize, while_away: Progress) {
        let mut query = self.start_query(KINDS[kind_index]);

        loop {
            let update = tokio::select! {
                update = query.next() => update,
                () = self.restart_query[kind_index].notified() => {
                    query = self.start_query(KINDS[kind_index]);
                    continue;
                }
            };

            match update {
                Update::Changed(changes) => {
                    let changes = changes.unwrap_or_else(|| EntryChanges::full_list([]));
                    self.apply(kind_index, Some(changes), Progress::Known);
                }
                Update::Unchanged => {}
                Update::Failed(error) if error.is_retryable() => {
                    self.apply(kind_index, None, while_away);
                }
                // The registry does not show these entries, so waiting for them is of no use.
                Update::Failed(_) => self.apply(kind_index, None, Progress::Known),
            }
        }
    }

    fn start_query(&self, kind: EntryKind) -> QueryLoop<EntryChanges> {
        let settings = BlockingQuerySettings {
            refused_pause: REFUSED_PAUSE,
            ..query_settings(&self.registry)
        };
        QueryLoop::entry_list(&self.registry, kind, BlockingQuery::new(settings))
    }

    /// Records the result of a query. Without `changes`, the last entries of the kind stay.
    fn apply(&self, kind_index: usize, changes: Option<EntryChanges>, progress: Progress) {
        let mut inputs = self.inputs.lock();

        // A failure must not make known entries unknown again.
        if progress > inputs.progress[kind_index] {
            inputs.progress[kind_index] = progress;
            self.changed.notify_one();
        }

        if let Some(changes) = changes.filter(|changes| *changes != EntryChanges::default()) {
            inputs.pending[kind_index].merge(changes);
            self.changed.notify_one();
        }
    }

    /// Recompiles the routing rules of called services whenever their config entries (routers,
    /// splitters, resolvers and defaults) change. Never returns. All publishing and compiling
    /// happens in this one loop, so older rules cannot overwrite newer ones.
    async fn follow_changes(&self, mut file: Option<RulesFile>) {
        loop {
            self.changed.notified().await;

            let (pending, is_complete);
            let services: Vec<Arc<ServiceRules>>;
            {
                let mut inputs = self.inputs.lock();
                inputs.services.retain(|rules| rules.strong_count() > 0);

                // Each kind of entry has its own query, and entries refer to other kinds. Wait for
                // the first result of every query, because a partial set would give wrong rules.
                if inputs.progress.contains(&Progress::Waiting) {
                    continue;
                }

                pending = std::mem::take(&mut inputs.pending);
                is_complete = !inputs.progress.contains(&Progress::Failed);
                services = inputs.services.iter().filter_map(Weak::upgrade).collect();
            }

            let changed = self.publish(pending, &mut file);
            self.limits
                .update(&self.published.borrow().entries, &changed);
            // Do not save while a kind is missing because its query failed: the next start would
            // take the file for complete.
            if is_complete && let Some(file) = &mut file {
                file.save();
            }

            // Rules may name a datacenter, so wait briefly for the name of the client's own.
            self.settle_datacenter(&services).await;
            for service in services {
                let datacenter = self.datacenter.borrow().clone();
                if service.is_outdated(&changed, &datacenter) {
                    self.compile(&service, datacenter).await;
                }
            }
        }
    }

    /// Applies changes to the published entries and to the cache file. Returns the lower-case names
    /// of the services whose entries differ.
    fn publish(
        &self,
        pending: [EntryChanges; KINDS.len()],
        file: &mut Option<RulesFile>,
    ) -> BTreeSet<String> {
        // Calls read the published entries, so the comparison must not lock them out.
        let mut differences = Vec::new();
        for (kind_index, changes) in pending.into_iter().enumerate() {
            let kind = KINDS[kind_index];
            let of_kind = changes.differences(kind, &self.published.borrow().entries);
            for (name, entry) in of_kind {
                if let Some(file) = file {
                    file.update(kind_index, &name, entry.as_ref());
                }
                if entry.as_ref().is_some_and(names_datacenter) {
                    self.is_datacenter_named.store(true, Relaxed);
                }
                differences.push((kind, name, entry));
            }
        }

        let mut changed = BTreeSet::new();
        self.published.send_modify(|published| {
            let mut has_declarations = published.version == 0;
            for (kind, name, entry) in differences {
                match entry {
                    Some(entry) => published.entries.add(entry),
                    None => published.entries.remove(kind, &name),
                }
                has_declarations |= kind == EntryKind::ServiceDefaults;
                changed.insert(name);
            }
            published.version += u64::from(has_declarations);
        });
        changed
    }

    /// Compiles the rules of a service and replaces the previous ones. Invalid rules leave the
    /// previous ones in force.
    async fn compile(&self, called: &ServiceRules, datacenter: String) {
        // The rules of a service apply to each of its ports.
        let (service, _port) = ports::split(&called.service);

        // With the name of the own datacenter, it is the same service. The entries do not apply to
        // that of another datacenter.
        let service = match spill::split(service) {
            (local, Some(named)) if named.eq_ignore_ascii_case(&datacenter) => local,
            _ => service,
        };

        let (compiled, services) = {
            let published = self.published.borrow();
            let entries = Lookups::new(&published.entries);
            let compiled = compile_through(&entries, service, &datacenter);
            (compiled, entries.into_services())
        };
        *called.sources.lock() = Some(Sources {
            datacenter,
            services,
        });

        match compiled {
            Ok(Some(rules)) => self.put_in_force(rules, called).await,
            Ok(None) => {
                called.resolved.store(None);
                called.state.send_replace(RulesState::None);
            }
            Err(error) => {
                warn!(
                    service,
                    error = chain(&error),
                    "invalid rules; keeping the previous ones"
                );
                called
                    .state
                    .send_replace(RulesState::Refused(Arc::new(error)));
            }
        }
    }

    /// Watches the targets of new rules, and then lets calls follow them.
    async fn put_in_force(&self, rules: Rules, called: &ServiceRules) {
        let (service, port) = ports::split(&called.service);
        let skipped: Arc<[String]> = rules.skipped().into();

        let watch_target = self.target_watcher(port, called.listing);
        let resolved = match ResolvedRules::build(rules, &called.settings, &watch_target) {
            Ok(resolved) => resolved,
            // Too many services are watched, or the client was shut down.
            Err(error) => {
                warn!(
                    service,
                    error = chain(&error),
                    "could not apply rules; keeping the previous ones"
                );
                // Any later change is the occasion for another attempt.
                *called.sources.lock() = None;
                return;
            }
        };

        // Otherwise calls to a service that was not watched before would find no endpoint.
        resolved.ready(SNAPSHOTS_TIMEOUT).await;
        if let Some(earlier) = called.resolved.load_full() {
            resolved.resume(&earlier);
        }

        called.resolved.store(Some(Arc::new(resolved)));
        called.state.send_replace(RulesState::Followed(skipped));
    }

    /// Returns a function that watches the service of a target. Calls to a named port go to the
    /// port of that name in every target.
    fn target_watcher(
        &self,
        port: Option<&str>,
        listing: Listing,
    ) -> impl Fn(&str) -> Result<Watch, Error> + Send + Sync + use<> {
        let watch = Arc::clone(&self.watch);
        let port = port.map(str::to_owned);
        move |service| match &port {
            Some(port) => watch(&ports::at_port(service, port), listing),
            None => watch(service, listing),
        }
    }
}

fn names_datacenter(entry: &ConfigEntry) -> bool {
    matches!(entry, ConfigEntry::Resolver(resolver) if spill::names_datacenter(resolver))
}
