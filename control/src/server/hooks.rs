//! Applies a reloaded configuration to the running node: one hook for each part.
//!
//! `reload` reads the files, compares them and names the settings that need a restart. `start`
//! installs the hooks.

use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_api::HttpLimits;
use callboard_cluster::Cluster;
use callboard_cluster::acl::{self, Acl};
use callboard_cluster::identity::{Identity, node_row};
use callboard_cluster::tls::{self, Tls};
use callboard_node::definitions::config_services::ConfigServices;
use callboard_registry::{Command, HistoryLimits, NodeUpdate, Registration};
use tokio::sync::watch;

use super::process::LogLevel;
use crate::config::Config;
use crate::server::reload::Reloader;
use crate::server::settings;
use crate::server::watches::Watches;

/// The services and checks of the configuration files, as rows of this node.
pub(super) fn definition_rows(
    config: &Config,
) -> Result<Vec<callboard_node::definitions::config_services::Definition>, String> {
    config.definitions.rows(&config.node_name)
}

pub(super) fn reload_log_level(reloader: &mut Reloader, log_level: LogLevel) {
    reloader.on_reload("log_level", move |config| {
        Box::pin(std::future::ready(log_level(config.log.level)))
    });
}

pub(super) fn reload_http_limits(
    reloader: &mut Reloader,
    rules: Arc<ArcSwap<HttpLimits>>,
    cluster: Cluster,
) {
    reloader.on_reload("limits, http_config", move |config| {
        cluster.quota().set_max(config.limits.registry_max as u64);
        rules.store(Arc::new(settings::http_limits(&config)));
        Box::pin(std::future::ready(Ok(())))
    });
}

/// Returns the limits of the history, which follow the settings.
pub(super) fn reload_history(
    reloader: &mut Reloader,
    first: HistoryLimits,
) -> watch::Receiver<HistoryLimits> {
    let (sender, limits) = watch::channel(first);
    reloader.on_reload("history", move |config| {
        sender.send_replace(config.history);
        Box::pin(std::future::ready(Ok(())))
    });
    limits
}

/// Registers the reload hook that updates how this node describes itself: the settings that
/// `/v1/agent/self` shows, and its row in the catalog, which has `node_meta`. The catalog is
/// written only if the row has changed.
pub(super) fn reload_identity(reloader: &mut Reloader, identity: Arc<Identity>, cluster: Cluster) {
    reloader.on_reload("node_meta", move |config| {
        let identity = identity.clone();
        let cluster = cluster.clone();
        Box::pin(async move {
            identity.settings.store(Arc::new(settings::shown(&config)));

            let row = node_row(
                &identity.node_name,
                &identity.node_id,
                identity.advertise,
                identity.advertise_wan,
            );
            let row = super::options::configured_row(row, &config);
            if row == identity.node() {
                return Ok(());
            }

            // The row in memory changes first. If the write below fails, the task `keep_registered`
            // finds that the catalog differs from it, and repeats the write.
            identity.row.store(Arc::new(row));

            let registration = Registration {
                node: identity.node(),
                node_update: NodeUpdate::Put,
                instance: None,
                checks: Vec::new(),
                checks_replace: false,
            };
            let outcome = cluster
                .propose(Command::Register(Box::new(registration)))
                .await;
            outcome.map(|_| ()).map_err(|error| error.to_string())
        })
    });
}

/// Tokens that changed in the files replace those in use. The others stay, also when they were set
/// over HTTP.
pub(super) fn reload_tokens(reloader: &mut Reloader, acl: Arc<Acl>) {
    reloader.on_reload("acl.tokens", move |config| {
        let mut result = Ok(());
        for token_use in acl::TokenUse::ALL {
            let token = config.acl.tokens.get(token_use);
            if let Err(error) = acl.configure_token(token_use, token.map_or("", |it| it.reveal())) {
                result = Err(error.to_string());
            }
        }
        Box::pin(std::future::ready(result))
    });
}

/// Certificates are read again from the same paths; changed paths need a restart.
pub(super) fn reload_certificates(reloader: &mut Reloader, all: Vec<Arc<Tls>>) {
    reloader.on_reload("certificates", move |_| {
        Box::pin(std::future::ready(tls::reload_all(&all)))
    });
}

pub(super) fn reload_definitions(reloader: &mut Reloader, services: Arc<ConfigServices>) {
    reloader.on_reload("services, checks", move |config| {
        let services = services.clone();
        Box::pin(async move {
            let rows = definition_rows(&config)?;
            services
                .apply(rows)
                .await
                .map_err(|error| error.to_string())
        })
    });
}

pub(super) fn reload_watches(reloader: &mut Reloader, watches: Arc<Watches>) {
    reloader.on_reload("watches", move |config| {
        watches.apply(&config.watches);
        Box::pin(std::future::ready(Ok(())))
    });
}
