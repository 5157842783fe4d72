//! Reloads the configuration while the node runs.
//!
//! An invalid file changes nothing. Each part that supports a reload registers a hook; settings
//! that need a restart are logged by name. A signal, the HTTP API or a changed file starts a
//! reload.

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use callboard::internal::net::FileVersion;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::service_manager;
use crate::config::{AgentFlags, Config, ConfigError};

/// How often files are checked for changes when `auto_reload_config` is set.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Applies new settings, or returns why it keeps the old ones.
pub type Hook = Box<
    dyn Fn(Arc<Config>) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync,
>;

/// Why a reload failed.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The new settings are invalid. Nothing was changed.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// One component rejected the new settings and keeps the old ones; all others applied them.
    #[error("{0}")]
    Refused(String),
    /// The task that reads the files was interrupted. Nothing was changed.
    #[error("reading the configuration: {0}")]
    Interrupted(tokio::task::JoinError),
}

/// Reloads the configuration, one reload at a time.
pub struct Reloader {
    flags: AgentFlags,
    /// The settings at start.
    started: Arc<Config>,
    hooks: Vec<(&'static str, Hook)>,
    turn: tokio::sync::Mutex<()>,
}

impl Reloader {
    /// Starts with the settings that the node was started with.
    #[must_use]
    pub fn new(flags: AgentFlags, started: Arc<Config>) -> Reloader {
        Reloader {
            flags,
            started,
            hooks: Vec::new(),
            turn: tokio::sync::Mutex::new(()),
        }
    }

    /// Registers a hook. `name` appears in its errors.
    pub fn on_reload(
        &mut self,
        name: &'static str,
        hook: impl Fn(Arc<Config>) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>>
        + Send
        + Sync
        + 'static,
    ) {
        self.hooks.push((name, Box::new(hook)));
    }

    /// Reads all files and runs the hooks. Returns the changed keys that need a restart.
    ///
    /// # Errors
    /// If the settings are invalid, or a hook rejected them.
    pub async fn reload(&self) -> Result<Vec<&'static str>, ReloadError> {
        let _turn = self.turn.lock().await;
        service_manager::reloading();
        let result = self.reload_now().await;
        service_manager::ready();
        result
    }

    async fn reload_now(&self) -> Result<Vec<&'static str>, ReloadError> {
        let flags = self.flags.clone();
        let read = tokio::task::spawn_blocking(move || Config::load(&flags)).await;
        let config = Arc::new(read.map_err(ReloadError::Interrupted)??);
        for warning in config
            .warnings
            .iter()
            .filter(|warning| !self.started.warnings.contains(warning))
        {
            warn!(setting = warning, "setting should be changed");
        }
        let mut refused = Vec::new();
        for (name, hook) in &self.hooks {
            if let Err(reason) = hook(config.clone()).await {
                refused.push(format!("{name}: {reason}"));
            }
        }
        let restart = self.started.needs_restart(&config);
        if !restart.is_empty() {
            warn!(keys = restart.join(", "), "changed settings need a restart");
        }
        if !refused.is_empty() {
            return Err(ReloadError::Refused(refused.join("; ")));
        }
        info!("configuration reloaded");
        Ok(restart)
    }

    /// Reloads and logs the outcome, for a signal.
    pub async fn reload_and_log(&self) {
        if let Err(error) = self.reload().await {
            warn!(
                error = &error as &dyn std::error::Error,
                "configuration reload failed; the old settings stay in use"
            );
        }
    }

    /// Reloads whenever a configuration file changes, until `stop` is cancelled.
    pub async fn follow_files(self: Arc<Self>, stop: CancellationToken) {
        let mut seen = self.fingerprint();
        let mut ticks = tokio::time::interval(LOOK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = stop.cancelled() => return,
            }
            let found = self.fingerprint();
            if found != seen {
                seen = found;
                self.reload_and_log().await;
            }
        }
    }

    /// The version of each file.
    fn fingerprint(&self) -> Vec<(Option<FileVersion>, PathBuf)> {
        let mut files = Vec::new();
        for path in self.flags.config_file.iter().chain(&self.flags.config_dir) {
            files.push(path.clone());
            if let Ok(entries) = std::fs::read_dir(path) {
                files.extend(entries.flatten().map(|entry| entry.path()));
            }
        }
        files.sort();

        let with_version = |path: PathBuf| (FileVersion::of(&path), path);
        files.into_iter().map(with_version).collect()
    }
}
