//! Settings of TLS to the registry's servers.

use std::path::PathBuf;

#[cfg(not(feature = "tls"))]
use crate::error::Error;

/// Settings of TLS to the registry's servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsOptions {
    /// Trusted CAs, PEM. The platform's CAs are trusted when neither this nor `ca_path` is set.
    pub ca_file: Option<PathBuf>,
    /// A directory of such files.
    pub ca_path: Option<PathBuf>,
    /// The client certificate, followed by its intermediate certificates, PEM.
    pub client_cert: Option<PathBuf>,
    /// Its private key, PEM.
    pub client_key: Option<PathBuf>,
    /// The name in the server's certificate, when it is not the dialed one.
    pub server_name: Option<String>,
    /// Whether the server's certificate is verified.
    pub verify: bool,
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self {
            ca_file: None,
            ca_path: None,
            client_cert: None,
            client_key: None,
            server_name: None,
            verify: true,
        }
    }
}

#[cfg(not(feature = "tls"))]
impl TlsOptions {
    /// Fails, because this build has no TLS.
    ///
    /// # Errors
    /// Always.
    pub(crate) fn load(&self) -> Result<std::convert::Infallible, Error> {
        let reason = "https:// needs the feature `tls` of this crate".to_owned();
        Err(Error::Config {
            setting: "tls",
            reason,
        })
    }
}
