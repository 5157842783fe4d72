//! Loads the certificates of all interfaces. `agent` and `validate` both do it here, so that they
//! refuse the same.

use std::path::PathBuf;
use std::sync::Arc;

use callboard::internal::ContextExt as _;
use callboard::server::check::Context;
use callboard_cluster::RpcTls;
use callboard_cluster::auto_encrypt::AutoEncrypt;
use callboard_cluster::tls::{Purpose, Tls, TlsError};

use super::options::{server_name, tls_settings};
use crate::config::{Config, TlsInterface};
use crate::error::Error;

/// The interfaces that use TLS.
#[derive(Default)]
pub(crate) struct Certificates {
    pub(super) https: Option<Arc<Tls>>,
    pub(super) grpc: Option<Arc<Tls>>,
    pub(super) rpc: Option<RpcTls>,
    /// The certificates of `rpc`, for links to other datacenters.
    pub(super) links: Option<Arc<Tls>>,
    checks: Option<Arc<Tls>>,
    /// All of them, for reloads.
    pub(super) all: Vec<Arc<Tls>>,
    /// Those without a certificate of their own.
    without_own: Vec<Arc<Tls>>,
    renewal_file: Option<PathBuf>,
    /// Why the node must not start.
    pub(crate) errors: Vec<Error>,
    /// What does not work, but does not keep the node from starting.
    pub(crate) warnings: Vec<String>,
}

impl Certificates {
    /// Loads the TLS certificates of every interface, and collects the errors and warnings in the
    /// result. It goes on after an error, so that a missing file of one interface does not hide a
    /// mistake in another.
    pub(crate) fn load(config: &Config) -> Certificates {
        let mut loaded = Certificates::default();
        let tls = &config.tls;
        let auto = &config.auto_encrypt;
        loaded.renewal_file = config
            .data_dir
            .as_ref()
            .filter(|_| !config.dev)
            .map(|it| it.join("renewed-certificate.pem"));

        if !config.net.https.is_empty() {
            match loaded.interface(Purpose::Https, &tls.https, auto.requests) {
                Ok(https) => loaded.https = Some(https),
                Err(error) => loaded.errors.push(error.into()),
            }
        }
        if let Err(error) = loaded.between_nodes(config) {
            loaded.errors.push(error);
        }

        // The node works without `ports.grpc_tls` and `enable_agent_tls_for_checks`, so
        // a mistake in these two is only a warning and does not stop a start.
        if !config.net.grpc_tls.is_empty() {
            let load = |own| {
                loaded
                    .interface(Purpose::Grpc, &own, auto.for_grpc)
                    .map_err(|error| error.to_string())
            };
            match tls.grpc.clone().and_then(load) {
                Ok(grpc) => loaded.grpc = Some(grpc),
                Err(reason) => loaded.warnings.push(format!(
                    "gRPC with TLS (ports.grpc_tls) is not served: {reason}"
                )),
            }
        }

        if tls.for_checks {
            // Checks use the TLS settings between nodes, but only as a client, which may lack a
            // certificate.
            match loaded.interface(Purpose::InternalRpc, &tls.internal_rpc, true) {
                Ok(checks) => loaded.checks = Some(checks),
                Err(error) => loaded.warnings.push(format!(
                    "enable_agent_tls_for_checks has no effect: {error}"
                )),
            }
        }
        loaded
    }

    /// The context of health checks.
    pub(super) fn for_checks(&self) -> Context {
        self.checks.clone().map_or_else(Context::new, |tls| {
            Context::with_agent_tls(Box::new(move || tls.credentials()))
        })
    }

    /// The task that gets the certificate of this client agent from the servers, if it does.
    pub(super) fn auto_encrypt(&self, config: &Config) -> Option<AutoEncrypt> {
        let settings = &config.auto_encrypt;
        Some(AutoEncrypt {
            rpc: self.rpc.clone().filter(|_| settings.requests)?,
            node: config.node_name.clone(),
            names: settings.names.clone(),
            addresses: settings.addresses.clone(),
            interfaces: self.without_own.clone(),
            file: config
                .data_dir
                .as_ref()
                .filter(|_| !config.dev)
                .map(|folder| folder.join("auto-encrypt.json")),
        })
    }

    fn between_nodes(&mut self, config: &Config) -> Result<(), Error> {
        let own = &config.tls.internal_rpc;
        if own.is_on() {
            let is_client = !config.cluster.server && !config.cluster.read_replica;
            let is_issued = config.auto_encrypt.requests;
            let tls = self.interface(Purpose::InternalRpc, own, is_issued || is_client)?;
            self.links = Some(tls.clone());
            let rpc = RpcTls::new(tls, &server_name(config)).map_err(Error::ServerName)?;
            self.rpc = Some(if is_issued {
                rpc.with_issued_certificate()
            } else {
                rpc
            });
        }
        Ok(())
    }

    fn interface(
        &mut self,
        purpose: Purpose,
        own: &TlsInterface,
        may_lack_certificate: bool,
    ) -> Result<Arc<Tls>, TlsError> {
        let load = if may_lack_certificate {
            Tls::load_for_client
        } else {
            Tls::load
        };
        let tls = load(purpose, tls_settings(own, self.renewal_file.clone()))?;
        self.all.push(tls.clone());
        self.without_own
            .extend(own.cert_file.is_none().then(|| tls.clone()));
        Ok(tls)
    }
}
