//! A value of the registry that is kept live by one task.
//!
//! The caller decides what the value is and how a response changes it: a key, a prefix, a config
//! entry, the leader of an election. The task ends with the last handle or with the client.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::decoded_value::{Value, Values};
use super::query_loop::{QueryLoop, Update};
use crate::error::Error;
use crate::registry::RegistryHandle;

/// A live value of the registry. Clones watch the same value; the watch ends when the last one is
/// dropped.
pub struct WatchedValue<S> {
    /// What is watched, for errors.
    key: Arc<str>,
    receiver: watch::Receiver<Arc<S>>,
    ended: CancellationToken,
    _end: Arc<DropGuard>,
}

impl<S: Send + Sync + 'static> WatchedValue<S> {
    /// Starts a task that repeats a query. `fold` returns the new value, if an update changes it.
    ///
    /// # Errors
    /// As [`Self::spawn`].
    pub(crate) fn start<T: Send + 'static>(
        registry: &RegistryHandle,
        key: &str,
        mut query: QueryLoop<T>,
        first: S,
        mut fold: impl FnMut(&Arc<S>, Update<Option<T>>) -> Option<S> + Send + 'static,
    ) -> Result<Self, Error> {
        Self::spawn(registry, key.into(), first, |sender| async move {
            loop {
                let update = query.next().await;
                let old = Arc::clone(&sender.borrow());
                if let Some(new) = fold(&old, update) {
                    sender.send_replace(Arc::new(new));
                }
            }
        })
    }

    /// Starts the task that `follow` returns, which sends the values after `first`.
    ///
    /// # Errors
    /// [`Error::Closed`] after a shutdown, [`Error::Bound`] when too many keys, entries and
    /// sessions are followed.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        registry: &RegistryHandle,
        key: Arc<str>,
        first: S,
        follow: impl FnOnce(watch::Sender<Arc<S>>) -> F,
    ) -> Result<Self, Error> {
        let (permit, end) = registry.follow()?;
        let (sender, receiver) = watch::channel(Arc::new(first));
        let ended = end.clone();

        let following = follow(sender);
        registry.tasks().spawn(async move {
            end.run_until_cancelled(following).await;
            // The value counts against the client's limit for as long as its task runs.
            drop(permit);
        });

        Ok(Self {
            key,
            receiver,
            ended: ended.clone(),
            _end: Arc::new(ended.drop_guard()),
        })
    }

    /// Returns the latest value. It is empty until the first response: a key or a prefix has `ready`
    /// to wait for that.
    #[must_use]
    pub fn current(&self) -> Arc<S> {
        Arc::clone(&self.receiver.borrow())
    }

    /// Waits for a value that this handle has not returned yet, and returns the latest. Values in
    /// between are skipped.
    ///
    /// # Errors
    /// [`Error::Closed`] when the client was shut down.
    pub async fn changed(&mut self) -> Result<Arc<S>, Error> {
        let changed = self.receiver.changed();
        match self.ended.run_until_cancelled(changed).await {
            Some(Ok(())) => Ok(Arc::clone(&self.receiver.borrow_and_update())),
            Some(Err(_)) | None => Err(Error::Closed),
        }
    }

    /// Waits until the value satisfies `wanted`, and returns it.
    ///
    /// # Errors
    /// [`Error::Closed`] when the client was shut down.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&S) -> bool) -> Result<Arc<S>, Error> {
        let waiting = async {
            self.receiver
                .wait_for(|value| wanted(value))
                .await
                .map(|value| Arc::clone(&value))
        };
        match self.ended.run_until_cancelled(waiting).await {
            Some(Ok(value)) => Ok(value),
            Some(Err(_)) | None => Err(Error::Closed),
        }
    }
}

impl<T: Send + Sync + 'static> WatchedValue<Value<T>> {
    /// Waits until the key has a good value, from the registry or the cache file, and returns it.
    ///
    /// For a key that need not exist, wait for [`Value::is_known`] with [`Self::wait_for`].
    ///
    /// # Errors
    /// [`Error::NoValue`] after the timeout, with the reason. [`Error::Closed`] when the client was
    /// shut down.
    pub async fn ready(&mut self, timeout: Duration) -> Result<Arc<T>, Error> {
        let waiting = self.wait_for(|state| state.value.is_some());
        let state = match tokio::time::timeout(timeout, waiting).await {
            Ok(state) => state?,
            Err(_elapsed) => self.current(),
        };

        state.value.clone().ok_or_else(|| Error::NoValue {
            key: self.key.to_string(),
            after: timeout,
            is_absent: state.is_known && state.error.is_none(),
            source: state.error.clone(),
        })
    }
}

impl<T: Send + Sync + 'static> WatchedValue<Values<T>> {
    /// Waits until the keys are known, from the registry or the cache file, and returns them. There
    /// may be none.
    ///
    /// # Errors
    /// [`Error::NoValue`] after the timeout, with the reason. [`Error::Closed`] when the client was
    /// shut down.
    pub async fn ready(&mut self, timeout: Duration) -> Result<Arc<Values<T>>, Error> {
        let waiting = self.wait_for(|state| state.is_known);
        match tokio::time::timeout(timeout, waiting).await {
            Ok(state) => state,
            Err(_elapsed) => Err(Error::NoValue {
                key: self.key.to_string(),
                after: timeout,
                is_absent: false,
                source: self.current().error.clone(),
            }),
        }
    }
}

impl<S> Clone for WatchedValue<S> {
    fn clone(&self) -> Self {
        Self {
            key: Arc::clone(&self.key),
            receiver: self.receiver.clone(),
            ended: self.ended.clone(),
            _end: Arc::clone(&self._end),
        }
    }
}

impl<S: std::fmt::Debug> std::fmt::Debug for WatchedValue<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("WatchedValue")
            .field(&**self.receiver.borrow())
            .finish()
    }
}
