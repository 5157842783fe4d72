//! The task that watches a key, a prefix or a config entry for the application: it publishes the
//! values, logs what goes wrong, and keeps the cache file.
//!
//! Started by [`crate::client::KvApi::watch`] and its siblings. `decoded_value` decides what a
//! response means.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::Index;
use serde_json::error::Category;
use tokio::sync::watch;
use tracing::{info, warn};

use super::decoded_value::{Decoder, KnownValues, RawValue};
use super::last_good_file::{LastGood, Store, Writer};
use super::query_loop::{QueryLoop, Update};
use super::watched_value::WatchedValue;
use crate::error::{Cause, Error, chain};
use crate::registry::RegistryHandle;

/// How long a silent registry is waited for before the cached values apply.
const CACHE_AFTER: Duration = Duration::from_millis(500);

/// Where the values of a watch come from. `R` is the type of a response.
pub(crate) struct ValueSource<R, F> {
    /// The key, the prefix, or `KIND/NAME` of a config entry, for logs and errors.
    pub(crate) key: String,
    pub(crate) query: QueryLoop<R>,
    /// Returns the values in a response.
    pub(crate) values_of: F,
    /// The cache file, if the values may be saved.
    pub(crate) store: Option<Store>,
}

impl<R, F> ValueSource<R, F>
where
    R: Send + 'static,
    F: Fn(R) -> Result<Vec<RawValue>, Error> + Send + 'static,
{
    /// Starts the task. Handles see the result of `view`.
    ///
    /// # Errors
    /// As [`WatchedValue::spawn`].
    pub(crate) fn watch<T, S>(
        self,
        registry: &RegistryHandle,
        decode: Decoder<T>,
        view: fn(&KnownValues<T>) -> S,
    ) -> Result<WatchedValue<S>, Error>
    where
        T: Send + Sync + 'static,
        S: Send + Sync + 'static,
    {
        let known = KnownValues::new(decode);
        let key: Arc<str> = self.key.as_str().into();
        let tasks = registry.tasks().clone();

        WatchedValue::spawn(
            registry,
            Arc::clone(&key),
            view(&known),
            |sender| async move {
                let task = ValueLoop {
                    key,
                    known,
                    view,
                    sender,
                    writer: self.store.clone().map(|store| store.start(&tasks)),
                    has_responded: false,
                };
                task.run(self).await;
            },
        )
    }

    /// Waits for the next response.
    async fn next(&mut self) -> Update<Vec<RawValue>> {
        let was_filtered = self.query.is_filtered();
        let update = self.query.next().await;

        // A list has no 403: the registry leaves out what the token may not read.
        if self.query.is_filtered() && !was_filtered {
            warn!(
                key = self.key,
                "the token may not read all keys of the prefix"
            );
        }

        match update {
            Update::Changed(None) => Update::Changed(Vec::new()),
            Update::Changed(Some(response)) => {
                (self.values_of)(response).map_or_else(Update::Failed, Update::Changed)
            }
            Update::Unchanged => Update::Unchanged,
            Update::Failed(error) => Update::Failed(error),
        }
    }
}

/// The state of the task.
struct ValueLoop<T, S> {
    key: Arc<str>,
    known: KnownValues<T>,
    view: fn(&KnownValues<T>) -> S,
    sender: watch::Sender<Arc<S>>,
    writer: Option<Writer>,
    has_responded: bool,
}

impl<T, S> ValueLoop<T, S> {
    /// Runs until it is dropped.
    async fn run<R, F>(mut self, mut source: ValueSource<R, F>)
    where
        R: Send + 'static,
        F: Fn(R) -> Result<Vec<RawValue>, Error> + Send + 'static,
    {
        // Cached values are not published yet, because the registry may have newer ones. They are
        // also the last good values if its first response cannot be decoded.
        if let Some(cached) = load(source.store.clone(), &self.key).await {
            if !cached.is_empty() {
                source.query.assume_value();
            }
            self.replace(cached);

            let first = self.first_update(source.next()).await;
            self.apply(first);
        }

        loop {
            let update = source.next().await;
            self.apply(update);
        }
    }

    /// Waits for the first update, and publishes the cached values if it is late.
    async fn first_update<U>(&mut self, update: impl Future<Output = U>) -> U {
        let mut update = pin!(update);
        if let Ok(update) = tokio::time::timeout(CACHE_AFTER, &mut update).await {
            return update;
        }

        self.fail(Error::Timeout {
            doing: format!("watching {:?}", self.key),
            server: "the registry".to_owned(),
            after: CACHE_AFTER,
        });
        update.await
    }

    /// Saves and publishes what an update has changed. The first response always counts as a
    /// change, even if it equals the cached values.
    fn apply(&mut self, update: Update<Vec<RawValue>>) {
        let has_changed = match update {
            Update::Changed(values) => self.replace(values) || !self.has_responded,
            Update::Unchanged => false,
            Update::Failed(error) => return self.fail(error),
        };
        self.has_responded = true;

        let has_recovered = self.known.failure.take().is_some();
        if has_recovered {
            info!(key = &*self.key, "watch of key recovered");
        }
        if has_changed {
            self.save();
        }
        if has_changed || has_recovered {
            self.publish();
        }
    }

    /// Replaces the known values, and returns whether they have changed.
    fn replace(&mut self, values: Vec<RawValue>) -> bool {
        let replaced = self.known.replace(values);
        for error in &replaced.errors {
            if let Error::Decode { key, source } = &**error {
                warn!(
                    key,
                    error = without_value(source),
                    "invalid value; keeping the last good one"
                );
            }
        }
        replaced.has_changed
    }

    /// Logs and publishes the first failure in a row. A refusal after an outage, or the reverse,
    /// counts as another, since it needs another remedy.
    fn fail(&mut self, error: Error) {
        let earlier = self.known.failure.as_ref();
        if earlier.is_some_and(|earlier| earlier.is_refusal() == error.is_refusal()) {
            return;
        }

        let key = &*self.key;
        let text = chain(&error);
        if self.has_responded {
            warn!(
                key,
                error = text,
                "watch of key failed; keeping the last value"
            );
        } else if self.known.is_known() {
            warn!(
                key,
                error = text,
                "watch of key failed; using the cache file"
            );
        } else {
            warn!(
                key,
                error = text,
                "watch of key failed; there is no value yet"
            );
        }

        self.known.failure = Some(Arc::new(error));
        self.publish();
    }

    fn publish(&self) {
        self.sender.send_replace(Arc::new((self.view)(&self.known)));
    }

    fn save(&self) {
        let Some(writer) = &self.writer else {
            return;
        };
        match serde_json::to_vec(&self.known.to_cache()) {
            Ok(body) => writer.write(LastGood::now(Index::ZERO, body.into())),
            Err(error) => warn!(key = &*self.key, %error, "could not encode the cache file"),
        }
    }
}

/// Reads the cache file; none if there is no usable one.
async fn load(store: Option<Store>, key: &str) -> Option<Vec<RawValue>> {
    let store = store?;
    // The task fails only if it panics, which is reported, or if the runtime shuts down.
    let loaded = tokio::task::spawn_blocking(move || read_cache_file(&store));
    loaded.await.ok()?.unwrap_or_else(|error| {
        warn!(
            key,
            error = chain(&*error),
            "ignoring the cache file of the key"
        );
        None
    })
}

fn read_cache_file(store: &Store) -> Result<Option<Vec<RawValue>>, Cause> {
    let Some(file) = store.load()? else {
        return Ok(None);
    };
    Ok(Some(serde_json::from_slice(&file.body)?))
}

/// Describes why a value cannot be decoded. Serde's messages quote the value, which may be secret,
/// so only what was expected is kept.
fn without_value(error: &Cause) -> String {
    let text = chain(&**error);
    let Some(json) = error.downcast_ref::<serde_json::Error>() else {
        return text;
    };
    if json.classify() != Category::Data || text.starts_with("missing field") {
        return text;
    }

    // A message of the application's own type may have any form.
    let is_standard = ["invalid type: ", "invalid value: ", "unknown variant "]
        .iter()
        .any(|start| text.starts_with(start));
    match text.rsplit_once(", expected ") {
        Some((_found, expected)) if is_standard => format!("expected {expected}"),
        _ => format!(
            "not accepted at line {} column {}",
            json.line(),
            json.column()
        ),
    }
}
