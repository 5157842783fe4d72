//! Follows the intentions of a service, and keeps them in the cache. No decision waits for the
//! registry.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::api::meta::{DEFAULT_ACL_POLICY, DEFAULT_INTENTION_POLICY};
use callboard_proto::api::query::{Consistency, ReadOptions, escape};
use callboard_proto::config_entry::Action;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

use super::renewal::{CACHE_AFTER, read_cache};
use crate::error::{Error, chain};
use crate::registry::{Api, ApiResponse, RegistryHandle};
use crate::route::CallView;
use crate::route::rbac::{IntentionRow, Listing, RbacPolicy, Refusal, UNNAMED_CALLER};
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{BlockingQuery, QueryLoop, Update, from_json, query_settings};

/// How often to poll a registry whose responses have no index, such as Consul 1.7.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The live intentions of a service; clones share them. Returned by [`super::Mesh::intentions`].
#[derive(Clone)]
pub struct Intentions {
    state: watch::Receiver<State>,
    _task: Arc<DropGuard>,
}

#[derive(Default)]
struct State {
    policy: Option<RbacPolicy>,
    error: Option<Error>,
}

impl State {
    /// Whether waiting has no purpose: the intentions are known, or `is_final` accepts the error.
    fn is_settled(&self, is_final: fn(&Error) -> bool) -> bool {
        self.policy.is_some() || self.error.as_ref().is_some_and(is_final)
    }
}

impl Intentions {
    /// Starts the task that watches the intentions of a service. It ends with the last clone.
    pub(super) fn follow(
        registry: &RegistryHandle,
        service: &str,
        store: Option<Store>,
    ) -> Result<Self, Error> {
        let (permit, end) = registry.follow()?;

        let path = format!(
            "/v1/connect/intentions/match?by=destination&name={}",
            escape(service)
        );
        let blocking = BlockingQuery::new(query_settings(registry));
        let query = QueryLoop::new(registry, path, blocking, parse_response).polling(POLL_INTERVAL);

        let (sender, state) = watch::channel(State::default());
        let writer = store.clone().map(|store| store.start(registry.tasks()));
        let watcher = Watcher {
            api: Arc::clone(registry.api()),
            service: service.to_owned(),
            state: sender,
        };
        registry.tasks().spawn_until(&end, async move {
            let _permit = permit;
            // In one task, so that the cache cannot replace a response.
            tokio::join!(watcher.run(query, writer), watcher.use_cache(store));
        });

        Ok(Self {
            state,
            _task: Arc::new(end.drop_guard()),
        })
    }

    /// Waits for the first response or failure, or for the cache.
    pub(super) async fn wait_for_first_attempt(&self, timeout: Duration) {
        self.wait(timeout, |_| true).await;
    }

    /// Waits until the intentions are known.
    pub(super) async fn wait_until_known(
        &self,
        service: &str,
        timeout: Duration,
    ) -> Result<(), Error> {
        self.wait(timeout, Error::is_refusal).await;

        let state = self.state.borrow();
        if state.policy.is_some() {
            return Ok(());
        }

        let cause = state
            .error
            .as_ref()
            .map_or_else(|| "no response in time".to_owned(), |error| chain(error));
        Err(Error::Answer {
            doing: format!("getting the intentions of service {service}"),
            source: cause.into(),
        })
    }

    async fn wait(&self, timeout: Duration, is_final: fn(&Error) -> bool) {
        let mut state = self.state.clone();
        let settled = state.wait_for(|state| state.is_settled(is_final));
        // After the timeout, the state says what is missing.
        let _ = tokio::time::timeout(timeout, settled).await;
    }

    /// Waits for a change. Returns false when the client was shut down.
    pub(super) async fn changed(&mut self) -> bool {
        self.state.changed().await.is_ok()
    }

    /// Decides about a request of a caller, by the normal form of its path.
    ///
    /// Prefer [`Caller::admit`](super::Caller::admit), which also gives the request that form and
    /// reports a later denial.
    ///
    /// # Errors
    /// The reason why it is refused.
    pub fn check(&self, caller: &str, call: &CallView<'_>) -> Result<(), Refusal> {
        self.authorize(caller, Some(call))
    }

    pub(super) fn authorize(
        &self,
        caller: &str,
        call: Option<&CallView<'_>>,
    ) -> Result<(), Refusal> {
        match &self.state.borrow().policy {
            Some(policy) => policy.check(caller, call),
            // Fail closed while the intentions are unknown.
            None => Err(Refusal::Default),
        }
    }

    pub(super) fn allows_as_spelled(&self, caller: &str, call: &CallView<'_>) -> bool {
        let policy = &self.state.borrow().policy;
        policy
            .as_ref()
            .is_some_and(|policy| policy.allows_as_spelled(caller, call))
    }
}

impl fmt::Debug for Intentions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Intentions")
            .field(&self.state.borrow().policy)
            .finish()
    }
}

/// A listing whose default may be a guess.
struct Response {
    listing: Listing,
    /// Whether the registry stated its default for intentions. If not, the default of the listing
    /// is that of access control.
    states_default: bool,
}

fn parse_response(response: &ApiResponse) -> Result<Option<Response>, Error> {
    let by_destination: BTreeMap<String, Option<Vec<IntentionRow>>> = from_json(response)?;
    let rows = by_destination.into_values().flatten().flatten().collect();

    let intention_policy = response.header(DEFAULT_INTENTION_POLICY);
    let default_policy = intention_policy.or_else(|| response.header(DEFAULT_ACL_POLICY));
    let default = action(default_policy == Some("allow"));

    Ok(Some(Response {
        listing: Listing { rows, default },
        states_default: intention_policy.is_some(),
    }))
}

fn action(is_allowed: bool) -> Action {
    if is_allowed {
        Action::Allow
    } else {
        Action::Deny
    }
}

/// The task that keeps [`Intentions`] current.
struct Watcher {
    api: Arc<Api>,
    service: String,
    state: watch::Sender<State>,
}

impl Watcher {
    /// Watches the intentions of the service with a blocking query, and makes each new version the
    /// policy that authorizes requests. `cache_writer` also saves it to disk, for a start while the
    /// registry is unreachable. Never returns.
    async fn run(&self, mut query: QueryLoop<Response>, cache_writer: Option<Writer>) {
        let mut published: Option<Listing> = None;
        loop {
            let response = match query.next().await {
                Update::Changed(Some(response)) => response,
                Update::Changed(None) | Update::Unchanged => continue,
                Update::Failed(error) => {
                    self.record_error(error);
                    continue;
                }
            };
            let listing = match self.resolve_default(response).await {
                Ok(listing) => listing,
                Err(error) => {
                    self.record_error(error);
                    query.retry();
                    continue;
                }
            };

            // Publishing makes the connections authorize their open calls again, so skip it if
            // nothing has changed.
            if published.as_ref() == Some(&listing) {
                continue;
            }

            if let Some(writer) = &cache_writer {
                let body = serde_json::json!(listing).to_string();
                writer.write(LastGood::now(Index(0), body.into()));
            }
            self.publish(&listing);
            published = Some(listing);
        }
    }

    /// Returns the listing of a response with its default: the action that applies where no
    /// intention decides. The default comes from the first of these:
    ///
    /// 1. The response, if the registry states it there. Consul does not.
    /// 2. The registry's decision about a caller that no intention names. An intention with the
    ///    source `*` rules this out, because it would match that caller too.
    /// 3. The default of access control, which the listing already has as a guess.
    async fn resolve_default(&self, response: Response) -> Result<Listing, Error> {
        let mut listing = response.listing;
        let has_wildcard_source = listing.rows.iter().any(IntentionRow::covers_every_caller);
        if !response.states_default && !has_wildcard_source {
            listing.default = self.query_default().await?;
        }
        Ok(listing)
    }

    /// Finds out the default by asking about a caller that no intention names. Consul does not
    /// state `default_intention_policy`, but decides by it.
    async fn query_default(&self) -> Result<Action, Error> {
        let path = format!(
            "/v1/connect/intentions/check?source={UNNAMED_CALLER}&destination={}",
            escape(&self.service)
        );
        let options = ReadOptions {
            consistency: Consistency::Stale,
            ..ReadOptions::default()
        };

        let response = self
            .api
            .read_raw(&path, &options)
            .await?
            .success("asking for the default of intentions")?;
        let body: serde_json::Value = from_json(&response)?;
        Ok(action(body["Allowed"] == true))
    }

    fn publish(&self, listing: &Listing) {
        self.state.send_replace(State {
            policy: Some(RbacPolicy::new(&listing.rows, listing.default)),
            error: None,
        });
    }

    fn record_error(&self, error: Error) {
        let text = chain(&error);
        let last = self.state.borrow().error.as_ref().map(|last| chain(last));
        if last.as_ref() != Some(&text) {
            warn!(
                error = text,
                "could not read the intentions; keeping the previous ones"
            );
        }

        // Wakes only the tasks that wait for the first intentions.
        self.state.send_if_modified(|state| {
            state.error = Some(error);
            state.policy.is_none()
        });
    }

    /// Applies the cache file if the registry fails or is late, but not if it refuses the token.
    async fn use_cache(&self, store: Option<Store>) {
        let Some(store) = store else { return };

        // A failure and the timeout both mean that it is time to try the cache.
        let mut state = self.state.subscribe();
        let failed = state.wait_for(|state| state.error.is_some());
        let _ = tokio::time::timeout(CACHE_AFTER, failed).await;

        // Checked after the read, because the registry may respond in the meantime.
        let cached = read_cache(store).await;
        if self.state.borrow().is_settled(Error::is_refusal) {
            return;
        }

        match cached {
            Ok(listing) => {
                info!("read the intentions from the cache");
                self.publish(&listing);
            }
            Err(error) => warn!(
                error = chain(&*error),
                "no intentions in the cache; waiting for the registry"
            ),
        }
    }
}
