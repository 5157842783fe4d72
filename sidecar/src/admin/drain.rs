//! The drain of a pod, whose sidecar gets SIGTERM only after the application has ended.
//!
//! The sidecar's `preStop` hook begins the drain from inside the pod. The application's hook comes
//! from the kubelet, over the network, and only waits for it.

use std::time::Duration;

use http::{Response, StatusCode};
use tokio_util::sync::CancellationToken;

use super::response::{Body, text};

/// How long `/drained` waits for a drain to begin. None does if only the application's container is
/// restarted.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects the paths `/drain` and `/drained` with the shutdown.
#[derive(Clone, Default)]
pub(crate) struct DrainHooks {
    requested: CancellationToken,
    drained: CancellationToken,
}

impl DrainHooks {
    /// Resolves when a hook has asked for the drain.
    pub(crate) async fn requested(&self) {
        self.requested.cancelled().await;
    }

    /// Returns whether a hook has asked for the drain.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested.is_cancelled()
    }

    /// Lets the waiting hooks respond. Then ends the application if the sidecar has started it, and
    /// otherwise waits for `signal`.
    ///
    /// Await it after the last inbound request. The upstreams stay open until it ends.
    pub(crate) async fn until_stopped(
        self,
        end_application: Option<impl Future<Output = ()>>,
        signal: impl Future<Output = ()>,
    ) {
        self.drained.cancel();
        match end_application {
            Some(ended) => ended.await,
            None => signal.await,
        }
    }

    /// `POST /drain`.
    pub(super) async fn begin(&self) -> Response<Body> {
        tracing::info!("draining on request; upstreams stay open until SIGTERM");
        self.requested.cancel();
        self.wait().await
    }

    /// `GET /drained`.
    pub(super) async fn wait(&self) -> Response<Body> {
        let begun = tokio::time::timeout(BEGIN_TIMEOUT, self.requested()).await;
        if begun.is_err() {
            return text(StatusCode::CONFLICT, "no drain has begun\n");
        }
        self.drained.cancelled().await;
        text(StatusCode::OK, "drained\n")
    }
}
