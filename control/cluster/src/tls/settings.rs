//! The settings of one kind of TLS socket, and their errors.

use std::path::PathBuf;

/// The oldest accepted TLS version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246), with forward secrecy and authenticated encryption only.
    #[default]
    V1_2,
    /// TLS 1.3 (RFC 8446).
    V1_3,
}

/// The settings of one kind of socket, under Consul's names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// Trusted CAs, PEM.
    pub ca_file: Option<PathBuf>,
    /// A directory of files with trusted CAs.
    pub ca_path: Option<PathBuf>,
    /// The node's certificate, followed by its intermediates, PEM.
    pub cert_file: Option<PathBuf>,
    /// The private key, PEM.
    pub key_file: Option<PathBuf>,
    /// The oldest accepted TLS version.
    pub min_version: TlsVersion,
    /// Whether clients must present a certificate of a trusted CA.
    pub verify_incoming: bool,
    /// Where the node keeps a renewal of `cert_file` that it got over HTTP.
    pub renewal_file: Option<PathBuf>,
    /// Whether servers must present a certificate of a trusted CA.
    pub verify_outgoing: bool,
    /// Whether that certificate must also match the requested name.
    pub verify_server_hostname: bool,
}

impl TlsSettings {
    /// Whether a certificate is configured.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        self.cert_file.is_some() || self.key_file.is_some()
    }

    /// Whether the names in certificates are verified, which needs trusted CAs.
    #[must_use]
    pub fn verifies_server_names(&self) -> bool {
        self.verify_server_hostname && (self.ca_file.is_some() || self.ca_path.is_some())
    }
}

/// The kind of socket, which decides the ALPN protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The HTTPS port: HTTP/2 and HTTP/1.1.
    Https,
    /// The gRPC port: HTTP/2.
    Grpc,
    /// Between control nodes.
    InternalRpc,
}

impl Purpose {
    /// The name of the settings section, for messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Purpose::Https => "tls.https",
            Purpose::Grpc => "tls.grpc",
            Purpose::InternalRpc => "tls.internal_rpc",
        }
    }

    pub(super) fn protocols(self) -> Vec<Vec<u8>> {
        match self {
            Purpose::Https => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Purpose::Grpc => vec![b"h2".to_vec()],
            Purpose::InternalRpc => vec![b"http/1.1".to_vec()],
        }
    }
}

/// Why a TLS configuration cannot be built. The one in use, if any, stays in use.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A setting is missing that another one needs.
    #[error("{purpose}.{field} is missing; {reason}")]
    Missing {
        /// The settings section.
        purpose: &'static str,
        /// The missing setting.
        field: &'static str,
        /// Why it is needed.
        reason: &'static str,
    },
    /// A file cannot be read.
    #[error("reading {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's reason.
        #[source]
        source: std::io::Error,
    },
    /// A file has unexpected contents.
    #[error("{path} {reason}")]
    Content {
        /// The file.
        path: PathBuf,
        /// What was expected.
        reason: String,
    },
    /// Certificate and key do not match, or their type is not supported.
    #[error("{purpose}: {reason}")]
    Build {
        /// The settings section.
        purpose: &'static str,
        /// The library's reason.
        reason: String,
    },
}
