//! A value of the registry that is kept live by one task.
//!
//! The caller decides what the value is and how a response changes it: a key, a prefix, a config
//! entry, the leader of an election. The task ends with the last handle or with the client.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::query_loop::{QueryLoop, Update};
use crate::error::Error;
use crate::registry::RegistryHandle;

/// A live value of the registry. Clones watch the same value; the watch ends when the last one is
/// dropped.
pub struct WatchedValue<S> {
    receiver: watch::Receiver<Arc<S>>,
    ended: CancellationToken,
    _end: Arc<DropGuard>,
}

impl<S: Send + Sync + 'static> WatchedValue<S> {
    /// Starts the task. `fold` returns the new value, if an update changes it.
    ///
    /// # Errors
    /// [`Error::Closed`] after a shutdown, [`Error::Bound`] when too many keys, entries and
    /// sessions are followed.
    pub(crate) fn start<T: Send + 'static>(
        registry: &RegistryHandle,
        mut query: QueryLoop<T>,
        first: S,
        mut fold: impl FnMut(&Arc<S>, Update<Option<T>>) -> Option<S> + Send + 'static,
    ) -> Result<Self, Error> {
        let (permit, end) = registry.follow()?;
        let (sender, receiver) = watch::channel(Arc::new(first));
        let ended = end.clone();

        registry.tasks().spawn(async move {
            let following = async {
                loop {
                    let update = query.next().await;
                    let old = Arc::clone(&sender.borrow());
                    if let Some(new) = fold(&old, update) {
                        sender.send_replace(Arc::new(new));
                    }
                }
            };
            end.run_until_cancelled(following).await;
            // The value counts against the client's limit for as long as its task runs.
            drop(permit);
        });

        Ok(Self {
            receiver,
            ended: ended.clone(),
            _end: Arc::new(ended.drop_guard()),
        })
    }

    /// Returns the latest value.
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

impl<S> Clone for WatchedValue<S> {
    fn clone(&self) -> Self {
        Self {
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
