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
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{BlockingQuery, QueryLoop, Update, query_settings};

/// How long a silent registry is waited for before the cache is used.
pub(super) const CACHE_AFTER: Duration = Duration::from_millis(500);
/// How long to wait before a registry without the kind `mesh` is asked again.
const UNKNOWN_KIND_PAUSE: Duration = Duration::from_secs(60);

/// Ends the renewals when it is dropped.
pub(super) struct Renewals {
    _tasks: [DropGuard; 3],
}

/// A part of an identity, with its own query and cache file. Its number is its index in arrays.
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
    /// Whether a response of the registry has been applied.
    is_current: bool,
    /// The result of applying the cache file, if there is one.
    cached: Option<Result<(), Cause>>,
    error: Option<Error>,
}

impl Progress {
    /// Whether the registry refused the last request, for instance because of the token.
    fn is_refused(&self) -> bool {
        self.error.as_ref().is_some_and(Error::is_refusal)
    }

    /// Builds the error of a start that lacks this part.
    fn start_error(&self, part: Part, service: &str, cache_problem: Option<&str>) -> Error {
        let mut cause = match &self.error {
            Some(error) => chain(error),
            None => "no response in time".to_owned(),
        };
        if let Some(problem) = cache_problem {
            cause = format!("{cause}; the cache cannot be used: {problem}");
        }

        Error::Answer {
            doing: format!("getting the {} of service {service}", part.name()),
            source: cause.into(),
        }
    }
}

/// Applies a value; none if the registry has none.
type Apply<T> = fn(&Settings, Option<&T>) -> Result<(), Cause>;

/// The state that the tasks of the three parts share.
#[derive(Clone)]
struct Watcher {
    settings: Arc<Settings>,
    progress: watch::Sender<[Progress; 3]>,
    stores: [Option<Store>; 3],
}

impl Renewals {
    /// Starts three tasks that keep the parts of a service's mesh identity current in `settings`:
    /// its leaf certificate, the CA roots, and the config entry `mesh`. Waits up to `timeout` until
    /// all three are usable, from the registry or from the disk cache.
    ///
    /// `cache_file` returns the cache file with a given name, or `None` if there is no cache.
    pub(super) async fn start(
        registry: &RegistryHandle,
        service: &str,
        settings: &Arc<Settings>,
        cache_file: impl Fn(&str) -> Option<Store>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let stores = Part::ALL.map(|part| cache_file(&format!("mesh/{}/{service}", part.name())));
        let watcher = Watcher {
            settings: Arc::clone(settings),
            progress: watch::Sender::default(),
            stores,
        };

        let query = || BlockingQuery::new(query_settings(registry));
        let leaf_path = format!("/v1/agent/connect/ca/leaf/{}", escape(service));
        let leaf = QueryLoop::json(registry, leaf_path, query());
        let roots = QueryLoop::json(registry, "/v1/agent/connect/ca/roots".to_owned(), query());
        let entry = QueryLoop::config_entry(registry, "mesh", "mesh");

        // Each closure applies a response. A missing certificate or missing roots are an error, but
        // the config entry need not exist.
        let tasks = [
            watcher.spawn(registry, Part::Certificate, leaf, |settings, leaf| {
                settings.credentials.renew(leaf.ok_or("not found")?)
            })?,
            watcher.spawn(registry, Part::Roots, roots, |settings, roots| {
                settings.credentials.trust(roots.ok_or("not found")?)
            })?,
            watcher.spawn(registry, Part::Entry, entry, Settings::set_entry)?,
        ];

        // Stop waiting as soon as the registry refuses a request, for example for an invalid token.
        // The start then fails, even if the cache has that part.
        let mut progress = watcher.progress.subscribe();
        let settled = progress.wait_for(|all| {
            all.iter().any(Progress::is_refused) || watcher.check_usable(all, service).is_ok()
        });
        // A timeout needs no error of its own: `check_usable` below reports which part is missing.
        let _ = tokio::time::timeout(timeout, settled).await;

        watcher.check_usable(&progress.borrow(), service)?;
        Ok(Self { _tasks: tasks })
    }
}

impl Watcher {
    /// Decides whether a service can start with its mesh identity. Each of the three parts (leaf
    /// certificate, CA roots, config entry) must have come from the registry or from a usable disk
    /// cache. `all` has their states, in the order of `Part::ALL`.
    fn check_usable(&self, all: &[Progress; 3], service: &str) -> Result<(), Error> {
        let not_from_registry: Vec<(Part, &Progress)> = Part::ALL
            .into_iter()
            .zip(all)
            .filter(|(_, progress)| !progress.is_current)
            .collect();
        let Some(&(first_part, first_progress)) = not_from_registry.first() else {
            return Ok(());
        };

        // The cache is meant for an outage. If the registry responds and refuses the token, fail
        // even if the part is cached.
        for &(part, progress) in &not_from_registry {
            if progress.is_refused() {
                return Err(progress.start_error(part, service, None));
            }
        }

        // Each of these parts must have been loaded from the cache instead.
        for &(part, progress) in &not_from_registry {
            let cache_problem = match &progress.cached {
                Some(Ok(())) => continue,
                Some(Err(cause)) => Some(chain(&**cause)),
                None => None,
            };
            return Err(progress.start_error(part, service, cache_problem.as_deref()));
        }

        // A cached certificate may have expired, or may not chain to the roots, so verify it as a
        // peer would. A failure is reported for the first part that the registry has not supplied.
        let certificates = self.settings.credentials.chain();
        let Some((leaf, intermediates)) = certificates.split_first() else {
            return Err(first_progress.start_error(first_part, service, None));
        };
        let verifier = self.settings.verifier(Some(service));
        let cache_problem = match verifier.verify(leaf, intermediates, UnixTime::now()) {
            Ok(()) => return Ok(()),
            Err(rustls::Error::InvalidCertificate(reason)) => reason.to_string(),
            Err(other) => other.to_string(),
        };
        Err(first_progress.start_error(first_part, service, Some(&cache_problem)))
    }

    /// Starts the task that keeps one part current. Dropping the guard ends the task.
    fn spawn<T: Serialize + DeserializeOwned + Send + Sync + 'static>(
        &self,
        registry: &RegistryHandle,
        part: Part,
        query: QueryLoop<T>,
        apply: Apply<T>,
    ) -> Result<DropGuard, Error> {
        let (permit, end) = registry.follow()?;
        let writer = self.stores[part as usize]
            .clone()
            .map(|store| store.start(registry.tasks()));

        let this = self.clone();
        registry.tasks().spawn_until(&end, async move {
            let _permit = permit;
            // In one task, so that the cache cannot replace a response.
            tokio::join!(
                this.watch(part, query, apply, writer.as_ref()),
                this.use_cache(part, apply)
            );
        });
        Ok(end.drop_guard())
    }

    /// Applies each response of the registry for one part. Never returns.
    async fn watch<T: Serialize + DeserializeOwned + Send + Sync + 'static>(
        &self,
        part: Part,
        mut query: QueryLoop<T>,
        apply: Apply<T>,
        writer: Option<&Writer>,
    ) {
        loop {
            match query.next().await {
                Update::Changed(value) => {
                    let result = self.apply_and_cache(part, value.as_ref(), apply, writer);
                    self.record(part, result);
                }
                Update::Unchanged => self.progress.send_modify(|all| {
                    // If no value could be applied yet, the error still says why.
                    let progress = &mut all[part as usize];
                    if progress.is_current {
                        progress.error = None;
                    }
                }),
                Update::Failed(error) if part == Part::Entry && is_unknown_kind(&error) => {
                    // A Consul server without the kind must not lift the restrictions that are known.
                    if self.settings.entry().is_null() {
                        self.record(part, self.apply_and_cache(part, None, apply, writer));
                    }
                    tokio::time::sleep(UNKNOWN_KIND_PAUSE).await;
                }
                Update::Failed(error) => self.record(part, Err(error)),
            }
        }
    }

    /// Applies a value of the registry. Only a value that could be applied is cached.
    fn apply_and_cache<T: Serialize>(
        &self,
        part: Part,
        value: Option<&T>,
        apply: Apply<T>,
        writer: Option<&Writer>,
    ) -> Result<(), Error> {
        let unusable = |source| Error::Answer {
            doing: format!("reading the {}", part.name()),
            source,
        };
        apply(&self.settings, value).map_err(unusable)?;

        if let Some(writer) = writer {
            let body = serde_json::to_vec(&value).map_err(|error| unusable(error.into()))?;
            writer.write(LastGood::now(Index(0), body.into()));
        }
        Ok(())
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

        // A failure and the timeout both mean that it is time to try the cache.
        let mut progress = self.progress.subscribe();
        let failed = progress.wait_for(|all| all[part as usize].error.is_some());
        let _ = tokio::time::timeout(CACHE_AFTER, failed).await;

        // Checked after the read, because the registry may respond in the meantime.
        let value = read_cache::<Option<T>>(store).await;
        if progress.borrow()[part as usize].is_current {
            return;
        }

        let applied = value.and_then(|value| apply(&self.settings, value.as_ref()));
        match &applied {
            Ok(()) => info!(part = part.name(), "read the mesh identity from the cache"),
            Err(error) => warn!(
                part = part.name(),
                error = chain(&**error),
                "no mesh identity in the cache; waiting for the registry"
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
    tokio::task::spawn_blocking(move || {
        let file = store
            .load_private()?
            .ok_or_else(|| format!("{} does not exist", store.path().display()))?;
        Ok(serde_json::from_slice(&file.body)?)
    })
    .await?
}

/// Whether the registry does not know the kind `mesh`, which Consul has since 1.10.
fn is_unknown_kind(error: &Error) -> bool {
    error.status() == Some(StatusCode::NOT_FOUND)
        || chain(error).contains("invalid config entry kind")
}
