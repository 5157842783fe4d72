//! Tells systemd what the sidecar does, in a unit of `Type=notify`.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio_util::sync::CancellationToken;

/// How often systemd is asked to wait longer for the start.
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
/// By how much, in microseconds.
const EXTENSION_US: u32 = 60_000_000;

/// Completes the start when the application is `in_service`, however long that takes. A timeout
/// would kill one that migrates its data, or that only waits for the registry.
pub(crate) async fn start_when(in_service: CancellationToken) {
    let mut interval = tokio::time::interval(EXTEND_INTERVAL);
    while in_service
        .run_until_cancelled(interval.tick())
        .await
        .is_some()
    {
        notify(&[
            NotifyState::ExtendTimeoutUsec(EXTENSION_US),
            NotifyState::Status("waiting until the registry lists the application as passing"),
        ]);
    }

    notify(&[NotifyState::Status("")]);
    notify(&[NotifyState::Ready]);
}

/// Tells systemd about the state, if it has started this process.
pub(crate) fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "could not notify the service manager");
    }
}
