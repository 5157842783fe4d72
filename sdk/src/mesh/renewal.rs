//! Keeps the certificate, the roots and the config entry of an identity current, and in the cache.
//!
//! A start uses the cache while the registry is away, but not when the registry refuses the token.
//! Started by `identity`.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::api::query::escape;
use http::StatusCode;
use rustls::pki_types::UnixTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

use super::settings::Settings;
use crate::error::{Cause, Error, chain};
use crate::registry::RegistryHandle;
use crate::watch::last_good_file::{LastGood, Store};
use crate::watch::{BlockingQuery, QueryLoop, Update, query_settings};

/// How long a silent registry is waited for before the cache is used.
pub(super) const CACHE_AFTER: Duration = Duration::from_millis(500);
/// How long to wait before a registry without the kind `mesh` is asked again.
const UNKNOWN_KIND_PAUSE: Duration = Duration::from_secs(60);

/// Ends the renewals when it is dropped.
pub(super) struct Renewals {
    _tasks: [DropGuard; 3],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Certificate,
    Roots,
    Entry,
}

impl Part {
    const ALL: [Self; 3] = [Self::Certificate, Self::Roots, Self::Entry];

    fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Roots => "roots",
            Self::Entry => "settings",
        }
    }
}

/// What is known of a part.
#[derive(Default)]
struct Progress {
    is_current: bool,
    /// The result of applying the cache file, if there is one.
    cached: Option<Result<(), String>>,
    error: Option<Error>,
}

/// Applies a value; none if the registry has none.
type Apply<T> = fn(&Settings, Option<&T>) -> Result<(), Cause>;

#[derive(Clone)]
struct Follower {
    settings: Arc<Settings>,
    progress: watch::Sender<[Progress; 3]>,
    stores: [Option<Store>; 3],
}

impl Renewals {
    /// Fills `settings`, and waits until handshakes are possible. `store` returns the cache file
    /// with a name.
    pub(super) async fn start(
        registry: &RegistryHandle,
        service: &str,
        settings: &Arc<Settings>,
        store: impl Fn(&str) -> Option<Store>,
        patience: Duration,
    ) -> Result<Self, Error> {
        let stores = Part::ALL.map(|part| store(&format!("mesh/{}/{service}", part.name())));
        let follower = Follower {
            settings: Arc::clone(settings),
            progress: watch::Sender::default(),
            stores,
        };
        let query = || BlockingQuery::new(query_settings(registry));
        let leaf = QueryLoop::json(
            registry,
            format!("/v1/agent/connect/ca/leaf/{}", escape(service)),
            query(),
        );
        let roots = QueryLoop::json(registry, "/v1/agent/connect/ca/roots".to_owned(), query());
        let entry = QueryLoop::config_entry(registry, "mesh", "mesh");
        let tasks = [
            follower.spawn(registry, Part::Certificate, leaf, |to, leaf| {
                to.credentials.renew(leaf.ok_or("not found")?)
            })?,
            follower.spawn(registry, Part::Roots, roots, |to, roots| {
                to.credentials.trust(roots.ok_or("not found")?)
            })?,
            follower.spawn(registry, Part::Entry, entry, Settings::set_entry)?,
        ];
        let mut progress = follower.progress.subscribe();
        let is_decided = |all: &[Progress; 3]| {
            all.iter()
                .any(|part| part.error.as_ref().is_some_and(Error::is_refusal))
                || follower.check(all, service).is_ok()
        };
        // After the timeout, the state says what is missing.
        let _ = tokio::time::timeout(patience, progress.wait_for(is_decided)).await;
        follower.check(&progress.borrow(), service)?;
        Ok(Self { _tasks: tasks })
    }
}

impl Follower {
    /// Returns why the identity cannot be used yet.
    fn check(&self, all: &[Progress; 3], service: &str) -> Result<(), Error> {
        let failed = |part: Part, cache: Option<&str>| {
            let error = all[part as usize].error.as_ref();
            let cause =
                error.map_or_else(|| "no response in time".to_owned(), |error| chain(error));
            let cache = cache
                .map(|reason| format!("; the cache cannot be used: {reason}"))
                .unwrap_or_default();
            let doing = format!("getting the {} of service {service}", part.name());
            Error::Answer {
                doing,
                source: (cause + &cache).into(),
            }
        };
        let outdated = || {
            Part::ALL
                .into_iter()
                .zip(all)
                .filter(|(_, progress)| !progress.is_current)
        };
        if let Some((part, _)) =
            outdated().find(|(_, it)| it.error.as_ref().is_some_and(Error::is_refusal))
        {
            return Err(failed(part, None));
        }
        for (part, progress) in outdated() {
            match &progress.cached {
                Some(Ok(())) => {}
                Some(Err(reason)) => return Err(failed(part, Some(reason))),
                None => return Err(failed(part, None)),
            }
        }
        let Some((part, _)) = outdated().next() else {
            return Ok(());
        };
        let certificates = self.settings.credentials.chain();
        let (own, intermediates) = certificates
            .split_first()
            .ok_or_else(|| failed(part, None))?;
        let verified =
            self.settings
                .verifier(Some(service))
                .verify(own, intermediates, UnixTime::now());
        verified.map_err(|error| match error {
            rustls::Error::InvalidCertificate(reason) => failed(part, Some(&reason.to_string())),
            other => failed(part, Some(&other.to_string())),
        })
    }

    fn spawn<T: Serialize + DeserializeOwned + Send + Sync + 'static>(
        &self,
        registry: &RegistryHandle,
        part: Part,
        mut query: QueryLoop<T>,
        apply: Apply<T>,
    ) -> Result<DropGuard, Error> {
        let (permit, end) = registry.follow()?;
        let writer = self.stores[part as usize]
            .clone()
            .map(|store| store.start(registry.tasks()));
        let this = self.clone();
        registry.tasks().spawn_until(&end, async move {
            let _permit = permit;
            let accept = |value: Option<T>| {
                let unusable = |source| Error::Answer {
                    doing: format!("reading the {}", part.name()),
                    source,
                };
                apply(&this.settings, value.as_ref()).map_err(unusable)?;
                if let Some(writer) = &writer {
                    let body =
                        serde_json::to_vec(&value).map_err(|error| unusable(error.into()))?;
                    writer.write(LastGood::now(Index(0), body.into()));
                }
                Ok(())
            };
            let follow = async {
                loop {
                    match query.next().await {
                        Update::Changed(value) => this.record(part, accept(value)),
                        Update::Unchanged => this.progress.send_modify(|all| {
                            let progress = &mut all[part as usize];
                            progress.error.take_if(|_| progress.is_current);
                        }),
                        Update::Failed(error) if part == Part::Entry && is_unknown_kind(&error) => {
                            // An older server of a cluster must not lift the restrictions that are
                            // known.
                            if this.settings.entry().is_null() {
                                this.record(part, accept(None));
                            }
                            tokio::time::sleep(UNKNOWN_KIND_PAUSE).await;
                        }
                        Update::Failed(error) => this.record(part, Err(error)),
                    }
                }
            };
            // In one task, so that the cache cannot replace a response.
            tokio::join!(follow, this.use_cache(part, apply));
        });
        Ok(end.drop_guard())
    }

    fn record(&self, part: Part, result: Result<(), Error>) {
        // A failure that repeats is logged once.
        let before = self.progress.borrow()[part as usize]
            .error
            .as_ref()
            .map(|error| chain(error));
        if let Some(error) = result.as_ref().err().map(|error| chain(error))
            && before.as_ref() != Some(&error)
        {
            warn!(
                part = part.name(),
                error, "could not renew the mesh identity; retrying"
            );
        }
        self.progress.send_modify(|all| {
            all[part as usize].is_current |= result.is_ok();
            all[part as usize].error = result.err();
        });
    }

    /// Applies the cache file if the registry fails or is late.
    async fn use_cache<T: DeserializeOwned + Send + 'static>(&self, part: Part, apply: Apply<T>) {
        let Some(store) = self.stores[part as usize].clone() else {
            return;
        };
        let mut progress = self.progress.subscribe();
        let _ = tokio::time::timeout(
            CACHE_AFTER,
            progress.wait_for(|all| all[part as usize].error.is_some()),
        )
        .await;
        let value = read_cache::<Option<T>>(store).await;
        if progress.borrow()[part as usize].is_current {
            return;
        }
        let applied = value
            .and_then(|value| apply(&self.settings, value.as_ref()))
            .map_err(|error| chain(&*error));
        match &applied {
            Ok(()) => info!(part = part.name(), "read the mesh identity from the cache"),
            Err(error) => warn!(
                part = part.name(),
                error, "no mesh identity in the cache; waiting for the registry"
            ),
        }
        self.progress
            .send_modify(|all| all[part as usize].cached = Some(applied));
    }
}

/// Reads a cache file that only this user can have written.
pub(super) async fn read_cache<T: DeserializeOwned + Send + 'static>(
    store: Store,
) -> Result<T, Cause> {
    let read = move || {
        let file = store
            .load_private()?
            .ok_or_else(|| format!("{} does not exist", store.path().display()))?;
        Ok(serde_json::from_slice(&file.body)?)
    };
    tokio::task::spawn_blocking(read).await?
}

/// Consul has the kind `mesh` since 1.10.
fn is_unknown_kind(error: &Error) -> bool {
    error.status() == Some(StatusCode::NOT_FOUND)
        || chain(error).contains("invalid config entry kind")
}
