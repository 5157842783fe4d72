//! Decides whether a server opens its port for other datacenters, and derives the options of its
//! links.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use callboard_cluster::links::{DIRECTORY_FILE, LinkOptions};
use callboard_cluster::sockets::TcpDialer;
use callboard_cluster::tls::Tls;
use tokio::net::TcpListener;
use tracing::{info, warn};

use super::listen::listen;
use super::options::{primary, tls_settings};
use crate::config::Config;

fn data_dir(config: &Config) -> Option<&Path> {
    config.data_dir.as_deref().filter(|_| !config.dev)
}

fn file(config: &Config) -> Option<PathBuf> {
    data_dir(config).map(|folder| folder.join(DIRECTORY_FILE))
}

/// Opens the WAN port, on which a server accepts links from other datacenters, or returns why it
/// stays closed. Call it before the data directory is written, because an existing log shows that
/// the server has run before.
///
/// The node starts in either case, because its own datacenter does not depend on this port.
pub(super) fn open(config: &Config) -> Result<TcpListener, String> {
    let tls = tls_settings(&config.tls.internal_rpc, None);
    let is_verified = tls.verify_outgoing && tls.verifies_server_names();
    let has_key = config.requires_gossip_key() && !config.tls.internal_rpc.is_on();
    // Every Callboard release has this file in the data directory of a server.
    let has_run = data_dir(config).is_some_and(|folder| folder.join("log.redb").exists());
    let address = SocketAddr::new(config.net.bind_wan, config.net.serf_wan_port);

    let opened = match config.cluster.wan.wanted {
        _ if !config.cluster.server || config.cluster.read_replica => {
            return Err("Must be a server to join WAN cluster".to_owned());
        }
        Some(false) => Err("ports.serf_wan is -1".to_owned()),
        // A port that cannot tell who calls would be a way around tokens and certificates.
        _ if !is_verified && !has_key && (config.acl.enabled || tls.has_certificate()) => Err(
            "with access control or TLS, links need ca_file, verify_outgoing and \
             verify_server_hostname in tls.internal_rpc; without TLS, a gossip key is enough"
                .to_owned(),
        ),
        // An upgrade must not open a port by itself, because the firewall may not cover it.
        None if has_run && !file(config).is_some_and(|file| file.exists()) => Err(
            "this server has run without links; set ports.serf_wan or retry_join_wan to open \
             their port"
                .to_owned(),
        ),
        _ => listen(address)
            .map_err(|error| format!("the port for links, {address}, cannot be opened: {error}")),
    };

    // A closed port is a warning only if the settings need links.
    match &opened {
        Ok(_) if super::port_report::is_local_experiment(config) => {}
        Ok(_) => {
            let needs = if is_verified {
                "the certificate of a server"
            } else {
                super::port_report::without_certificates(config)
            };
            info!(
                port = "between datacenters",
                needs, "what callers need on a port"
            );
        }
        Err(reason)
            if config.cluster.wan.retry_join.is_empty() && config.cluster.wan.primary.is_none() =>
        {
            info!(reason, "no links to other datacenters");
        }
        Err(reason) => warn!(
            reason,
            "no links, although retry_join_wan or primary_datacenter needs them"
        ),
    }
    opened
}

pub(super) fn link_options(
    config: &Config,
    port: &Result<TcpListener, String>,
    tls: Option<Arc<Tls>>,
) -> LinkOptions {
    LinkOptions {
        disabled: port.as_ref().err().cloned(),
        dialer: Arc::new(TcpDialer),
        tls,
        domain: config.domain.trim_end_matches('.').to_owned(),
        advertise: config.net.advertise_wan,
        access_control: config.acl.enabled,
        primary: primary(config).to_owned(),
        file: file(config),
        retry_join: config.cluster.wan.retry_join.clone(),
        retry_interval: config.cluster.wan.retry_interval,
    }
}
