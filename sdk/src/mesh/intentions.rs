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
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

use super::renewal::{CACHE_AFTER, read_cache};
use super::verdict::{Refusal, Row, Verdicts};
use crate::error::{Error, chain};
use crate::registry::{Api, ApiResponse, RegistryHandle};
use crate::route::CallView;
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{BlockingQuery, QueryLoop, Update, from_json, query_settings};

/// How often a registry is asked whose responses have no index, such as Consul 1.7.
const POLL: Duration = Duration::from_secs(2);
/// A caller that no intention names.
const UNNAMED_CALLER: &str = "callboard-unnamed-caller";

/// The live intentions of a service; clones share them. Returned by [`super::Mesh::intentions`].
#[derive(Clone)]
pub struct Intentions {
    state: watch::Receiver<State>,
    _task: Arc<DropGuard>,
}

#[derive(Default)]
struct State {
    verdicts: Option<Verdicts>,
    error: Option<Error>,
}

/// What decisions depend on: the content of the cache file.
#[derive(PartialEq, Serialize, Deserialize)]
struct Listing {
    rows: Vec<Row>,
    default: Action,
}

impl Intentions {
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
        let query = QueryLoop::new(
            registry,
            path,
            BlockingQuery::new(query_settings(registry)),
            read,
        )
        .polling(POLL);
        let (sender, state) = watch::channel(State::default());
        let writer = store.clone().map(|store| store.start(registry.tasks()));
        let follower = Follower {
            api: Arc::clone(registry.api()),
            service: service.to_owned(),
            state: sender,
        };
        registry.tasks().spawn_until(&end, async move {
            let _permit = permit;
            tokio::join!(follower.run(query, writer), follower.use_cache(store));
        });
        Ok(Self {
            state,
            _task: Arc::new(end.drop_guard()),
        })
    }

    /// Waits for the first response or failure, or for the cache.
    pub(super) async fn tried(&self, patience: Duration) {
        self.wait(patience, |_| true).await;
    }

    /// Waits until the intentions are known.
    pub(super) async fn known(&self, service: &str, patience: Duration) -> Result<(), Error> {
        self.wait(patience, Error::is_refusal).await;
        let state = self.state.borrow();
        if state.verdicts.is_some() {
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

    async fn wait(&self, patience: Duration, is_final: fn(&Error) -> bool) {
        let is_over =
            |state: &State| state.verdicts.is_some() || state.error.as_ref().is_some_and(is_final);
        // After the timeout, the state says what is missing.
        let _ = tokio::time::timeout(patience, self.state.clone().wait_for(is_over)).await;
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
        self.judge(caller, Some(call))
    }

    pub(super) fn judge(&self, caller: &str, call: Option<&CallView<'_>>) -> Result<(), Refusal> {
        self.state
            .borrow()
            .verdicts
            .as_ref()
            .map_or(Err(Refusal::Default), |verdicts| {
                verdicts.check(caller, call)
            })
    }
}

impl fmt::Debug for Intentions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Intentions")
            .field(&self.state.borrow().verdicts)
            .finish()
    }
}

/// A listing whose default may be a guess.
struct Response {
    listing: Listing,
    states_default: bool,
}

fn read(response: &ApiResponse) -> Result<Option<Response>, Error> {
    let found: BTreeMap<String, Option<Vec<Row>>> = from_json(response)?;
    let stated = response.header(DEFAULT_INTENTION_POLICY);
    let default = action(stated.or_else(|| response.header(DEFAULT_ACL_POLICY)) == Some("allow"));
    let rows = found.into_values().flatten().flatten().collect();
    Ok(Some(Response {
        listing: Listing { rows, default },
        states_default: stated.is_some(),
    }))
}

fn action(is_allowed: bool) -> Action {
    if is_allowed {
        Action::Allow
    } else {
        Action::Deny
    }
}

struct Follower {
    api: Arc<Api>,
    service: String,
    state: watch::Sender<State>,
}

impl Follower {
    async fn run(&self, mut query: QueryLoop<Response>, writer: Option<Writer>) {
        let mut last: Option<Listing> = None;
        loop {
            let Response {
                mut listing,
                states_default,
            } = match query.next().await {
                Update::Changed(Some(response)) => response,
                Update::Changed(None) | Update::Unchanged => continue,
                Update::Failed(error) => {
                    self.fail(error);
                    continue;
                }
            };
            if !states_default && !listing.rows.iter().any(Row::covers_every_caller) {
                match self.ask_default().await {
                    Ok(default) => listing.default = default,
                    Err(error) => {
                        self.fail(error);
                        query.retry();
                        continue;
                    }
                }
            }
            if last.as_ref() != Some(&listing) {
                if let Some(writer) = &writer {
                    writer.write(LastGood::now(
                        Index(0),
                        serde_json::json!(listing).to_string().into(),
                    ));
                }
                self.publish(last.insert(listing));
            }
        }
    }

    /// Consul and earlier releases do not state `default_intention_policy`, but decide by it.
    async fn ask_default(&self) -> Result<Action, Error> {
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
        Ok(action(
            from_json::<serde_json::Value>(&response)?["Allowed"] == true,
        ))
    }

    fn publish(&self, listing: &Listing) {
        self.state.send_replace(State {
            verdicts: Some(Verdicts::new(&listing.rows, listing.default)),
            error: None,
        });
    }

    fn fail(&self, error: Error) {
        warn!(
            error = chain(&error),
            "could not read the intentions; keeping the previous ones"
        );
        // Only those who wait for the first intentions are woken.
        self.state.send_if_modified(|state| {
            state.error = Some(error);
            state.verdicts.is_none()
        });
    }

    /// Applies the cache file if the registry fails or is late, but not if it refuses the token.
    async fn use_cache(&self, store: Option<Store>) {
        let Some(store) = store else { return };
        let _ = tokio::time::timeout(
            CACHE_AFTER,
            self.state
                .subscribe()
                .wait_for(|state| state.error.is_some()),
        )
        .await;
        let cached = read_cache(store).await;
        let is_decided = |state: &State| {
            state.verdicts.is_some() || state.error.as_ref().is_some_and(Error::is_refusal)
        };
        if is_decided(&self.state.borrow()) {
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
