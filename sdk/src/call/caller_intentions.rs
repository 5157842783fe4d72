//! Follows the intentions that concern this client as a caller.
//!
//! An instance outside the mesh cannot tell who calls, so it enforces no intention. The caller
//! obeys them instead. The default policy is left to the mesh: it follows from access control, and
//! would otherwise stop every call of a cluster that has no intentions.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use callboard_proto::Index;
use callboard_proto::api::meta::{DEFAULT_ACL_POLICY, DEFAULT_INTENTION_POLICY};
use callboard_proto::api::query::escape;
use callboard_proto::config_entry::Action;
use callboard_proto::intention::ANY;
use tokio::sync::{Notify, watch};
use tracing::warn;

use crate::error::{Cause, Error, chain};
use crate::registry::{ApiResponse, RegistryHandle};
use crate::route::CallView;
use crate::route::rbac::{IntentionRow, Listing, RbacPolicy, Refusal, UNNAMED_CALLER};
use crate::watch::last_good_file::{LastGood, Store};
use crate::watch::{
    BlockingQuery, BlockingQuerySettings, QueryLoop, Update, from_json, query_settings,
};

/// How often to poll a registry whose responses have no index, such as Consul 1.7.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait after the registry has refused to show the intentions.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// How long a silent registry is waited for before the cached intentions apply.
const CACHE_AFTER: Duration = Duration::from_millis(500);

/// The live intentions of one caller.
pub(super) struct CallerIntentions {
    /// A client may get its name late, from its first registration.
    caller: Arc<OnceLock<String>>,
    policies: ArcSwap<Policies>,
    /// Signals new `policies`.
    published: watch::Sender<()>,
    restart_query: Notify,
}

/// The decisions for one name of the caller.
#[derive(Default)]
struct Policies {
    progress: Progress,
    is_named: bool,
    /// By the lower-case name of a service, or by `*` for all others.
    by_destination: HashMap<String, RbacPolicy>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Progress {
    #[default]
    Waiting,
    /// The registry is away, and there is no cache file.
    Failed,
    Known,
}

impl CallerIntentions {
    pub(super) fn new(caller: Arc<OnceLock<String>>) -> Self {
        Self {
            caller,
            policies: ArcSwap::default(),
            published: watch::Sender::default(),
            restart_query: Notify::new(),
        }
    }

    /// Returns whether the intentions are those of the caller's present name.
    pub(super) fn is_for_caller(&self) -> bool {
        self.policies.load().is_named == self.caller.get().is_some()
    }

    /// Waits for the intentions of the caller's present name. Asks again if the registry was away,
    /// because it may be back while the query still pauses.
    pub(super) async fn settle(&self, timeout: Duration) {
        let mut published = self.published.subscribe();
        let progress = self.policies.load().progress;
        if progress == Progress::Known && self.is_for_caller() {
            return;
        }
        if progress == Progress::Failed || !self.is_for_caller() {
            self.restart_query.notify_one();
        }

        let known = async { while published.changed().await.is_ok() && !self.is_for_caller() {} };
        if tokio::time::timeout(timeout, known).await.is_err() {
            // Later calls go on without waiting, until the registry responds.
            self.policies.rcu(|before| {
                if before.progress == Progress::Known && self.is_for_caller() {
                    return Arc::clone(before);
                }
                Arc::new(Policies::without(
                    Progress::Failed,
                    self.caller.get().is_some(),
                ))
            });
        }
    }

    /// Returns whether an intention denies a request to a service, or a connection without `call`.
    pub(super) fn deny(&self, service: &str, call: Option<&CallView<'_>>) -> bool {
        let policies = self.policies.load();
        if policies.by_destination.is_empty() {
            return false;
        }

        let by_name = policies.by_destination.get(&*lower_case(service));
        let Some(policy) = by_name.or_else(|| policies.by_destination.get(ANY)) else {
            return false;
        };
        // The requests within a connection cannot be seen, and some of them are allowed.
        !matches!(
            policy.check(self.name(), call),
            Ok(()) | Err(Refusal::NotHttp)
        )
    }

    /// Keeps the intentions current, for ever. They are kept in `cache_dir`, for a start without
    /// the registry.
    pub(super) async fn run(&self, registry: &RegistryHandle, cache_dir: Option<&Path>) {
        loop {
            tokio::select! {
                () = self.follow(registry, cache_dir) => {}
                () = self.restart_query.notified() => {}
            }
        }
    }

    fn name(&self) -> &str {
        self.caller.get().map_or(UNNAMED_CALLER, String::as_str)
    }

    /// Follows the intentions for the name that the caller has now.
    async fn follow(&self, registry: &RegistryHandle, cache_dir: Option<&Path>) {
        let name = self.name();
        let is_named = name != UNNAMED_CALLER;
        let store = cache_dir.map(|dir| Store::new(dir, "", &format!("config/calls-of-{name}")));
        let mut cached = load(store.clone()).await;
        let writer = store.map(|store| store.start(registry.tasks()));

        let mut query = start_query(registry, name);
        let mut known: Option<Listing> = None;
        loop {
            let update = tokio::select! {
                update = query.next() => Some(update),
                () = tokio::time::sleep(CACHE_AFTER), if cached.is_some() => None,
            };

            let listing = match update {
                Some(Update::Changed(Some(listing))) if known.as_ref() != Some(&listing) => {
                    if let Some(writer) = &writer {
                        let body = serde_json::json!(listing).to_string();
                        writer.write(LastGood::now(Index(0), body.into()));
                    }
                    listing
                }
                // A failure keeps what is known.
                Some(Update::Changed(_) | Update::Unchanged) => continue,
                Some(Update::Failed(_)) | None if known.is_some() => continue,
                // The registry does not show intentions to this client. If it once did, the cached
                // ones apply, because losing a right must not lift a denial.
                Some(Update::Failed(error)) if !error.is_retryable() && cached.is_none() => {
                    self.publish(Policies::without(Progress::Known, is_named));
                    continue;
                }
                Some(Update::Failed(_)) | None => {
                    let Some(listing) = cached.take() else {
                        self.publish(Policies::without(Progress::Failed, is_named));
                        continue;
                    };
                    listing
                }
            };

            self.publish(Policies::of(&listing, is_named));
            cached = None;
            known = Some(listing);
        }
    }

    fn publish(&self, policies: Policies) {
        self.policies.store(Arc::new(policies));
        self.published.send_replace(());
    }
}

impl Policies {
    fn without(progress: Progress, is_named: bool) -> Self {
        Self {
            progress,
            is_named,
            by_destination: HashMap::new(),
        }
    }

    fn of(listing: &Listing, is_named: bool) -> Self {
        let mut rows: HashMap<String, Vec<IntentionRow>> = HashMap::new();
        for row in listing.rows.iter().filter(|row| row.is_local()) {
            let destination = row.destination().to_ascii_lowercase();
            rows.entry(destination).or_default().push(row.clone());
        }

        // An intention that names the service outranks every one for `*`.
        let policies = rows
            .into_iter()
            .map(|(destination, rows)| (destination, RbacPolicy::new(&rows, listing.default)));
        Self {
            by_destination: policies.collect(),
            ..Self::without(Progress::Known, is_named)
        }
    }
}

pub(super) fn lower_case(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

fn start_query(registry: &RegistryHandle, caller: &str) -> QueryLoop<Listing> {
    let settings = BlockingQuerySettings {
        refused_pause: REFUSED_PAUSE,
        ..query_settings(registry)
    };
    let path = format!(
        "/v1/connect/intentions/match?by=source&name={}",
        escape(caller)
    );
    QueryLoop::new(registry, path, BlockingQuery::new(settings), read_listing)
        .polling(POLL_INTERVAL)
}

fn read_listing(response: &ApiResponse) -> Result<Option<Listing>, Error> {
    let by_source: BTreeMap<String, Option<Vec<IntentionRow>>> = from_json(response)?;
    let rows = by_source.into_values().flatten().flatten().collect();

    // The default decides about a request that no permission of its intention matches.
    let stated = response.header(DEFAULT_INTENTION_POLICY);
    let default = match stated.or_else(|| response.header(DEFAULT_ACL_POLICY)) {
        Some("deny") => Action::Deny,
        _ => Action::Allow,
    };
    Ok(Some(Listing { rows, default }))
}

/// Reads the cache file; none if there is no usable one.
async fn load(store: Option<Store>) -> Option<Listing> {
    let store = store?;
    let read = move || -> Result<Option<Listing>, Cause> {
        let body = store.load()?.map(|file| serde_json::from_slice(&file.body));
        Ok(body.transpose()?)
    };

    // The task fails only if it panics, which is reported, or if the runtime shuts down.
    tokio::task::spawn_blocking(read)
        .await
        .ok()?
        .unwrap_or_else(|error| {
            warn!(
                error = chain(&*error),
                "ignoring the cache file of the intentions"
            );
            None
        })
}
