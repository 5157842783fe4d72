//! Reads the settings again on SIGHUP, and when their file has changed.
//!
//! Settings with an error are logged, and the earlier ones stay in effect.

use std::time::Duration;

use anyhow::Context;
use callboard::internal::net::FileVersion;
use callboard_sidecar::{Config, Error, Flags};
use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use crate::systemd;

/// Time between two checks of the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a changed file must stay the same before it is read.
const UNCHANGED_FOR: Duration = Duration::from_millis(200);

/// Starts to follow the settings; the receiver gets each new version.
pub(crate) fn follow(flags: Flags) -> anyhow::Result<mpsc::Receiver<Config>> {
    let hangup = signal(SignalKind::hangup()).context("listening for SIGHUP")?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(send_reloads(flags, hangup, sender));
    Ok(receiver)
}

/// Loads the settings again after each SIGHUP and each change of the settings file, and sends them
/// to the running server. Invalid settings are logged and skipped. Returns when the server has
/// dropped its receiver.
async fn send_reloads(flags: Flags, mut hangup: Signal, sender: mpsc::Sender<Config>) {
    let mut loaded_version = file_version(&flags);
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            _ = hangup.recv() => {}
            _ = interval.tick() => {
                if !has_changed(&flags, loaded_version).await {
                    continue;
                }
            }
        }

        // Note the file's version before reading it, so that a write during the read causes another
        // reload.
        loaded_version = file_version(&flags);
        notify_reloading();
        match Config::load(flags.clone()) {
            Ok(config) => {
                if sender.send(config).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                let hint = Error::hint(&error);
                tracing::error!(
                    %error,
                    hint,
                    "could not read the new settings; keeping the earlier ones"
                );
            }
        }
        // systemd waits for the end of the reload, whether or not it has succeeded.
        systemd::notify(&[NotifyState::Ready]);
    }
}

/// Returns whether the settings file differs from the `loaded` version, and is ready to be read.
async fn has_changed(flags: &Flags, loaded: Option<FileVersion>) -> bool {
    let current = file_version(flags);
    // A file that is being replaced may be absent for a moment.
    if current == loaded || current.is_none() {
        return false;
    }

    // The first part of a file that is still being written may be valid by itself.
    tokio::time::sleep(UNCHANGED_FOR).await;
    file_version(flags) == current
}

/// Tells systemd that a reload begins, with the time if the clock can be read.
fn notify_reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => systemd::notify(&[NotifyState::Reloading, now]),
        Err(_) => systemd::notify(&[NotifyState::Reloading]),
    }
}

/// Returns the version of the settings file; none while there is no such file.
fn file_version(flags: &Flags) -> Option<FileVersion> {
    FileVersion::of(flags.config.as_deref()?)
}
