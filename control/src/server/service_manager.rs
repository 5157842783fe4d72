//! Tells the service manager that started this process what the node does, for units with
//! `Type=notify` or `Type=notify-reload`. Without one (`NOTIFY_SOCKET` is not set) nothing happens.

use sd_notify::NotifyState;
use tracing::warn;

/// The node serves clients. Whether the cluster has a leader does not matter: a manager would end a
/// node that waits for others.
pub(crate) fn ready() {
    notify(&[NotifyState::Ready]);
}

/// The configuration is being read again; [`ready`] follows.
pub(crate) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => warn!(
            error = &error as &dyn std::error::Error,
            "reading the monotonic clock failed"
        ),
    }
}

/// The node stops.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping]);
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(
            error = &error as &dyn std::error::Error,
            "notifying the service manager failed"
        );
    }
}
