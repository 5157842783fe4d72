//! The TLS configuration in use for one kind of socket, replaced as a whole on reload.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig};

use super::load;
use super::settings::{Purpose, TlsError, TlsSettings};

/// Built from the files at one moment.
struct Current {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    /// As `client`, for peers whose certificates do not have the servers' name.
    pub(super) to_agents: Arc<ClientConfig>,
}

/// TLS for one kind of socket, shared by all its connections.
pub struct Tls {
    pub(super) purpose: Purpose,
    pub(super) settings: TlsSettings,
    current: ArcSwap<Current>,
    /// A hash of the files when they were last read, valid or not.
    pub(super) seen: Mutex<u64>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The configurations contain keys.
        f.debug_struct("Tls").field("purpose", &self.purpose).field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// The outcome of reading the files again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reloaded {
    /// The files have not changed.
    Unchanged,
    /// New connections use the new files.
    Exchanged,
}

impl Tls {
    /// Reads the files and builds the TLS configuration.
    ///
    /// # Errors
    /// [`TlsError`] names the file or the setting.
    pub fn load(purpose: Purpose, settings: TlsSettings) -> Result<Arc<Tls>, TlsError> {
        let material = load::read(purpose, &settings)?;
        let current = build(purpose, &settings, &material)?;
        let seen = Mutex::new(material.fingerprint);
        Ok(Arc::new(Tls { purpose, settings, current: ArcSwap::from_pointee(current), seen }))
    }

    /// Reads the files again. Open connections keep their certificates.
    ///
    /// # Errors
    /// [`TlsError`] if the files are invalid; the old ones stay in use.
    pub fn reload(&self) -> Result<Reloaded, TlsError> {
        let material = load::read(self.purpose, &self.settings)?;
        let mut seen = self.seen.lock();
        if *seen == material.fingerprint {
            return Ok(Reloaded::Unchanged);
        }
        let current = build(self.purpose, &self.settings, &material)?;
        self.current.store(Arc::new(current));
        *seen = material.fingerprint;
        Ok(Reloaded::Exchanged)
    }

    /// The kind of socket.
    #[must_use]
    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// The configuration for accepted connections.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.current.load().server.clone()
    }

    /// The configuration for outgoing connections. It presents the node's own certificate when asked.
    #[must_use]
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.current.load().client.clone()
    }
}

impl Tls {
    /// The configuration for connections to client agents: the certificate must be of a trusted CA where that is
    /// required, and may have any name.
    #[must_use]
    pub fn config_for_agents(&self) -> Arc<ClientConfig> {
        self.current.load().to_agents.clone()
    }

    /// Whether the name in a certificate shows that its owner is a server.
    #[must_use]
    pub fn verifies_server_names(&self) -> bool {
        self.settings.verifies_server_names()
    }
}

fn build(purpose: Purpose, settings: &TlsSettings, material: &load::Material) -> Result<Current, TlsError> {
    let any_name = TlsSettings { verify_server_hostname: false, ..settings.clone() };
    Ok(Current {
        to_agents: Arc::new(load::client(purpose, &any_name, material)?),
        server: Arc::new(load::server(purpose, settings, material)?),
        client: Arc::new(load::client(purpose, settings, material)?),
    })
}
