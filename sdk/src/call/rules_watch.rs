//! Watches the registry's rules: one task per client, regardless of the number of services.
//!
//! There is one blocking query for each kind of config entry. When entries change, the rules of every called service
//! are compiled and replaced in one step. A failure keeps the known entries. Run by the client, read by `service`.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use callboard_proto::api::config::ConfigShown;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::resolved_rules::{ResolvedRules, WatchService};
use crate::balance::BalancerSettings;
use crate::error::chain;
use crate::registry::{ApiResponse, RegistryHandle};
use crate::route::{Entries, RuleError, compile};
use crate::watch::{BlockingQuery, BlockingQuerySettings, QueryLoop, Update, from_json, query_settings};

/// The kinds of config entries that are followed.
const KINDS: [EntryKind; 4] =
    [EntryKind::ServiceResolver, EntryKind::ServiceSplitter, EntryKind::ServiceRouter, EntryKind::ServiceDefaults];
/// How long to wait after a 4xx: the server has no such entries, or does not show them to this client.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// How long new rules wait for the snapshots of services that were not watched before.
const SNAPSHOTS_MAX: Duration = Duration::from_secs(2);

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
    resolved: ArcSwapOption<ResolvedRules>,
    state: watch::Sender<RulesState>,
    // How long the first calls wait for the rules.
    patience: Duration,
    // Whether calls no longer wait.
    asked: AtomicBool,
}

impl std::fmt::Debug for ServiceRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceRules").field("service", &self.service).finish_non_exhaustive()
    }
}

impl ServiceRules {
    /// Returns the rules, if there are any. The first calls wait until the registry has responded.
    pub(crate) async fn known(&self) -> Option<Arc<ResolvedRules>> {
        if !self.asked.load(Relaxed) {
            let mut state = self.state();
            let known = state.wait_for(|state| !matches!(state, RulesState::Unknown));
            // Afterwards calls go to the service itself until the rules are known.
            let _ = tokio::time::timeout(self.patience, known).await;
            self.asked.store(true, Relaxed);
        }
        self.resolved()
    }

    /// Returns the rules, if there are any.
    pub(super) fn resolved(&self) -> Option<Arc<ResolvedRules>> {
        self.resolved.load().as_ref().map(Arc::clone)
    }

    pub(super) fn state(&self) -> watch::Receiver<RulesState> {
        self.state.subscribe()
    }
}

pub(crate) struct RulesWatch {
    registry: RegistryHandle,
    watch: Box<WatchService>,
    datacenter: String,
    patience: Duration,
    known: Mutex<Known>,
    changed: Notify,
}

#[derive(Default)]
struct Known {
    /// The entries of each kind.
    entries: [Vec<ConfigEntry>; KINDS.len()],
    /// Whether the first query of each kind has finished.
    queried: [bool; KINDS.len()],
    services: Vec<Weak<ServiceRules>>,
}

impl RulesWatch {
    /// `patience`: how long the first calls wait for the rules.
    pub(crate) fn new(
        registry: RegistryHandle,
        watch: Box<WatchService>,
        datacenter: String,
        patience: Duration,
    ) -> Arc<Self> {
        Arc::new(Self { registry, watch, datacenter, patience, known: Mutex::default(), changed: Notify::new() })
    }

    /// Adds a service. `settings` are the application's balancer settings for it.
    pub(crate) fn follow(&self, service: &str, settings: BalancerSettings) -> Arc<ServiceRules> {
        let rules = Arc::new(ServiceRules {
            service: service.to_owned(),
            settings,
            resolved: ArcSwapOption::empty(),
            state: watch::Sender::new(RulesState::Unknown),
            patience: self.patience,
            asked: AtomicBool::new(false),
        });
        self.known.lock().services.push(Arc::downgrade(&rules));
        self.changed.notify_one();
        rules
    }

    /// Runs until the token is cancelled.
    pub(crate) async fn run(self: Arc<Self>, end: CancellationToken) {
        let all = async {
            let [a, b, c, d] = [0, 1, 2, 3].map(|kind_index| self.follow_kind(kind_index));
            tokio::join!(a, b, c, d, self.follow_changes());
        };
        end.run_until_cancelled(Box::pin(all)).await;
    }

    async fn follow_kind(&self, kind_index: usize) {
        let kind = KINDS[kind_index];
        let read = |response: &ApiResponse| {
            let shown: Vec<ConfigShown> = from_json(response)?;
            let entries: Vec<ConfigEntry> = shown.into_iter().map(|shown| shown.entry).collect();
            Ok((!entries.is_empty()).then_some(entries))
        };
        let settings = BlockingQuerySettings { refused_pause: REFUSED_PAUSE, ..query_settings(&self.registry) };
        let query = BlockingQuery::new(settings);
        let mut query = QueryLoop::new(&self.registry, format!("/v1/config/{kind}"), query, read);
        loop {
            match query.next().await {
                Update::Changed(entries) => self.apply(kind_index, Some(entries.unwrap_or_default())),
                Update::Unchanged => {}
                // The last entries stay.
                Update::Failed(_) => self.apply(kind_index, None),
            }
        }
    }

    /// Applies the entries of a kind; none: the query failed.
    fn apply(&self, kind_index: usize, entries: Option<Vec<ConfigEntry>>) {
        let mut known = self.known.lock();
        let first = !std::mem::replace(&mut known.queried[kind_index], true);
        let changed = entries.is_some_and(|entries| {
            let changed = known.entries[kind_index] != entries;
            known.entries[kind_index] = entries;
            changed
        });
        drop(known);
        if first || changed {
            self.changed.notify_one();
        }
    }

    /// Compiles the rules after each change, one service after the other, so that the latest rules win.
    async fn follow_changes(&self) {
        loop {
            self.changed.notified().await;
            let (entries, services) = {
                let mut known = self.known.lock();
                known.services.retain(|rules| rules.strong_count() > 0);
                if !known.queried.iter().all(|queried| *queried) {
                    continue;
                }
                let entries: Entries = known.entries.iter().flatten().cloned().collect();
                (entries, known.services.iter().filter_map(Weak::upgrade).collect::<Vec<_>>())
            };
            for rules in services {
                self.compile(&entries, &rules).await;
            }
        }
    }

    /// Compiles the rules of a service and replaces the previous ones.
    async fn compile(&self, entries: &Entries, rules: &ServiceRules) {
        let ServiceRules { service, settings, resolved, state, .. } = rules;
        match compile(entries, service, &self.datacenter) {
            Ok(None) => {
                resolved.store(None);
                state.send_replace(RulesState::None);
            }
            Ok(Some(rules)) => {
                let skipped: Arc<[String]> = rules.skipped().into();
                match ResolvedRules::build(rules, settings, &*self.watch) {
                    Ok(new) => {
                        // Otherwise calls to a service that was not watched before would find no endpoint.
                        new.ready(SNAPSHOTS_MAX).await;
                        resolved.store(Some(Arc::new(new)));
                        state.send_replace(RulesState::Followed(skipped));
                    }
                    // Too many services are watched, or the client was shut down.
                    Err(error) => {
                        warn!(service, error = chain(&error), "could not apply rules; keeping the previous ones");
                    }
                }
            }
            Err(error) => {
                warn!(service, error = chain(&error), "invalid rules; keeping the previous ones");
                state.send_replace(RulesState::Refused(Arc::new(error)));
            }
        }
    }
}
