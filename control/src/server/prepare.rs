//! The first phase of a start: reads and checks all that can be refused before anything runs.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use callboard_api::AuditLog;
use callboard_cluster::auto_encrypt::AutoEncrypt;
use callboard_common::private_files;
use callboard_node::definitions::consul_data::{ConsulData, is_of_consul_server};
use tracing::warn;

use super::certificates::Certificates;
use super::listen::Listeners;
use super::open_access::warn_of_open_access;
use super::rotated_file::RotatedFile;
use crate::config::Config;
use crate::error::Error;

/// What later phases need of the files and sockets of this node.
pub(super) struct Prepared {
    /// The files that a Consul agent left.
    pub(super) consul: Option<ConsulData>,
    pub(super) audit_log: Option<AuditLog>,
    pub(super) addresses: Addresses,
    pub(super) certificates: Certificates,
    pub(super) auto_encrypt: Option<AutoEncrypt>,
}

/// The first address of each kind for clients.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) http: Option<SocketAddr>,
    pub(super) https: Option<SocketAddr>,
    pub(super) dns: Option<SocketAddr>,
    /// Without and with TLS.
    pub(super) grpc: (Option<SocketAddr>, Option<SocketAddr>),
}

/// Does the steps of a start that come before the registry is opened: it checks the data directory,
/// opens the audit log and loads the certificates.
pub(super) fn prepare(config: &Config, listeners: &Listeners) -> Result<Prepared, Error> {
    // The directory of a Consul server is refused before anything in it is changed.
    let consul = consul_data(config)?;
    warn_of_open_access(config);
    secure_data_folder(config);
    let audit_log = audit_log(config)?;

    let addresses = Addresses {
        http: listeners.http_address().map_err(unusable("HTTP"))?,
        https: listeners.https_address().map_err(unusable("HTTPS"))?,
        dns: listeners.dns_address().map_err(unusable("DNS"))?,
        grpc: listeners.grpc_addresses().map_err(unusable("gRPC"))?,
    };

    // The errors are collected for the command `validate`. Any one of them fails a start.
    let mut certificates = Certificates::load(config);
    if let Some(error) = certificates.errors.pop() {
        return Err(error);
    }
    for warning in &certificates.warnings {
        warn!(setting = warning, "setting should be changed");
    }
    let auto_encrypt = certificates
        .auto_encrypt(config)
        .inspect(AutoEncrypt::restore);

    Ok(Prepared {
        consul,
        audit_log,
        addresses,
        certificates,
        auto_encrypt,
    })
}

/// The data directory; a development node has none.
pub(super) fn data_folder(config: &Config) -> Option<&PathBuf> {
    config.data_dir.as_ref().filter(|_| !config.dev)
}

fn unusable(what: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Socket { what, source }
}

fn audit_log(config: &Config) -> Result<Option<AuditLog>, Error> {
    let Some(settings) = &config.audit_log else {
        return Ok(None);
    };
    let log = RotatedFile::open(settings, 0o640).and_then(AuditLog::start);
    log.map(Some).map_err(|source| Error::LogFile {
        path: settings.path.clone(),
        source,
    })
}

/// Removes the permissions of other users from the data directory.
pub(super) fn secure_data_folder(config: &Config) {
    let Some(folder) = data_folder(config) else {
        return;
    };
    if let Err(error) = private_files::secure_data_folder(folder) {
        let error = &error as &dyn std::error::Error;
        warn!(
            folder = %folder.display(),
            error,
            "could not restrict the data directory to this user; it contains secrets"
        );
    }
}

/// The files that a Consul agent left in the data directory. A server refuses those of a Consul
/// server.
fn consul_data(config: &Config) -> Result<Option<ConsulData>, Error> {
    let Some(folder) = data_folder(config) else {
        return Ok(None);
    };
    if config.cluster.server && is_of_consul_server(folder) {
        return Err(Error::ConsulServerData(folder.clone()));
    }
    ConsulData::find(folder).map_err(Error::ConsulAgentData)
}
