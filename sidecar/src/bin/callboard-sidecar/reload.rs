//! Reads the settings again on SIGHUP, and when their file has changed.
//!
//! Settings with an error are logged, and the earlier ones stay in effect.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use callboard_sidecar::{Config, Error, Flags};
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// Time between two checks of the file.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a changed file must stay the same before it is read.
const UNCHANGED_FOR: Duration = Duration::from_millis(200);

/// Starts to follow the settings; the receiver gets each new version.
pub(crate) fn follow(flags: Flags) -> anyhow::Result<mpsc::Receiver<Config>> {
    let mut hangup = signal(SignalKind::hangup()).context("listening for SIGHUP")?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut seen = flags.config.as_deref().map(version);
        let mut looks = tokio::time::interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = hangup.recv() => {}
                _ = looks.tick() => {
                    let now = flags.config.as_deref().map(version);
                    // A file that is being replaced may be absent for a moment.
                    if now == seen || now == Some(None) {
                        continue;
                    }
                    // The first part of a file that is still being written may be valid by itself.
                    tokio::time::sleep(UNCHANGED_FOR).await;
                    if flags.config.as_deref().map(version) != now {
                        continue;
                    }
                }
            }
            seen = flags.config.as_deref().map(version);
            let since = NotifyState::monotonic_usec_now();
            super::notify(&since.map_or_else(
                |_| vec![NotifyState::Reloading],
                |since| vec![NotifyState::Reloading, since],
            ));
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
            super::notify(&[NotifyState::Ready]);
        }
    });
    Ok(receiver)
}

/// Returns metadata that changes with the content of a file, also when a link to it is replaced.
/// None while there is no file.
fn version(path: &Path) -> Option<(u64, u64, i64, i64)> {
    let data = std::fs::metadata(path).ok()?;
    Some((data.ino(), data.size(), data.mtime(), data.mtime_nsec()))
}
