//! The signal by which a handler learns that its server drains.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

/// Tells a WebSocket or a long poll to end, because its server drains. It is in the extensions of
/// every request. Callers have stopped choosing the instance by then, so they connect to another one.
///
/// ```
/// use axum::Extension;
/// use callboard::axum::Draining;
///
/// # async fn next_event() -> String { String::new() }
/// async fn poll(Extension(draining): Extension<Draining>) -> String {
///     tokio::select! {
///         event = next_event() => event,
///         () = draining.begun() => String::new(),
///     }
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Draining(
    // Every request gets a clone, and that of the token takes a lock.
    Arc<CancellationToken>,
);

impl Draining {
    pub(super) fn new(stop: &CancellationToken) -> Self {
        Self(Arc::new(stop.clone()))
    }

    pub(super) fn token(&self) -> &CancellationToken {
        &self.0
    }

    /// Waits until callers have had time to notice the drain.
    pub async fn begun(&self) {
        self.0.cancelled().await;
    }
}
