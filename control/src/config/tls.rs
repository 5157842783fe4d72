//! Settings of TLS, per interface.
//!
//! `tls.defaults` applies to every interface that does not override it. The older top-level keys
//! (`cert_file`, `verify_incoming`, …) have the same meaning. The files themselves are not opened
//! here.

use std::path::PathBuf;

use super::error::{ConfigError, invalid};
use super::file::FileConfig;
use super::sections::InterfaceKeys;

/// The oldest accepted TLS version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246).
    #[default]
    V1_2,
    /// TLS 1.3 (RFC 8446).
    V1_3,
}

/// TLS settings of one interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsInterface {
    /// A file with trusted CAs.
    pub ca_file: Option<PathBuf>,
    /// A directory with such files.
    pub ca_path: Option<PathBuf>,
    /// This node's certificate.
    pub cert_file: Option<PathBuf>,
    /// Its private key.
    pub key_file: Option<PathBuf>,
    /// The oldest accepted TLS version.
    pub version_min: TlsVersion,
    /// Whether clients must present a certificate. For connections between control nodes the
    /// default is yes if there are CAs to verify them with: every node presents its
    /// certificate.
    pub verify_incoming: bool,
    /// Whether servers must present a certificate of a trusted CA.
    pub verify_outgoing: bool,
    /// Whether that certificate must be for `server.<datacenter>.<domain>`.
    pub verify_server_hostname: bool,
    /// Another name to require instead.
    pub server_name: Option<String>,
}

impl TlsInterface {
    /// Whether nodes use certificates. Required verification never falls back to plaintext.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.cert_file.is_some() || self.verify_incoming || self.verify_outgoing
    }
}

/// TLS settings per interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// The HTTPS port, and HTTPS requests of this node.
    pub https: TlsInterface,
    /// Connections between control nodes.
    pub internal_rpc: TlsInterface,
    /// The gRPC port with TLS, or what is wrong with its settings. The node starts without that
    /// port, because its other work does not depend on it.
    pub grpc: Result<TlsInterface, String>,
    /// Whether health checks use the CAs and the certificate of `internal_rpc`.
    pub for_checks: bool,
}

impl TlsSettings {
    /// Gives each interface its settings, from its own keys and the defaults. No file is read.
    pub(super) fn resolve(file: &FileConfig) -> Result<TlsSettings, ConfigError> {
        // The older top-level keys, such as `ca_file`, stand for those of `tls.defaults`, which
        // take precedence.
        let given = &file.tls.defaults;
        let defaults = InterfaceKeys {
            ca_file: given.ca_file.clone().or_else(|| file.ca_file.clone()),
            ca_path: given.ca_path.clone().or_else(|| file.ca_path.clone()),
            cert_file: given.cert_file.clone().or_else(|| file.cert_file.clone()),
            key_file: given.key_file.clone().or_else(|| file.key_file.clone()),
            tls_min_version: given
                .tls_min_version
                .clone()
                .or_else(|| file.tls_min_version.clone()),
            verify_incoming: given.verify_incoming.or(file.verify_incoming),
            verify_outgoing: given.verify_outgoing.or(file.verify_outgoing),
            verify_server_hostname: given.verify_server_hostname.or(file.verify_server_hostname),
            server_name: given
                .server_name
                .clone()
                .or_else(|| file.server_name.clone()),
            use_auto_cert: given.use_auto_cert,
        };

        Ok(TlsSettings {
            for_checks: file
                .enable_agent_tls_for_checks
                .or(file.tls.enable_agent_tls_for_checks)
                .unwrap_or(false),
            https: interface(
                "https",
                &file.tls.https,
                &defaults,
                file.verify_incoming_https,
            )?,
            internal_rpc: interface(
                "internal_rpc",
                &file.tls.internal_rpc,
                &defaults,
                file.verify_incoming_rpc,
            )?,
            // The error is kept as a value: it closes only this port, and does not stop a start.
            grpc: interface("grpc", &file.tls.grpc, &defaults, None)
                .map_err(|error| error.to_string()),
        })
    }

    /// Turns off the port of HTTPS if it has no certificate, and returns a warning. Consul listens
    /// there, but no client can connect, and the test servers of Go programs are configured
    /// this way.
    pub(super) fn without_certificate(file: &mut FileConfig) -> Option<String> {
        let files = [
            &file.tls.https.cert_file,
            &file.tls.defaults.cert_file,
            &file.cert_file,
        ];
        let has_certificate = files
            .into_iter()
            .flatten()
            .any(|path| !path.as_os_str().is_empty());
        if has_certificate || file.ports.https.is_none_or(|port| port < 0) {
            return None;
        }
        file.ports.https = None;
        Some("ports.https: HTTPS is not served without tls.https.cert_file and key_file".to_owned())
    }
}

/// The settings of one interface: its own keys, then the defaults. `verify_incoming` is the older
/// top-level key for this interface, which ranks between them.
fn interface(
    name: &str,
    own: &InterfaceKeys,
    defaults: &InterfaceKeys,
    verify_incoming: Option<bool>,
) -> Result<TlsInterface, ConfigError> {
    let path = |own: &Option<PathBuf>, default: &Option<PathBuf>| {
        own.clone()
            .or_else(|| default.clone())
            .filter(|path| !path.as_os_str().is_empty())
    };
    let ca_file = path(&own.ca_file, &defaults.ca_file);
    let ca_path = path(&own.ca_path, &defaults.ca_path);
    let cert_file = path(&own.cert_file, &defaults.cert_file);
    let has_authorities = ca_file.is_some() || ca_path.is_some();

    let incoming = own
        .verify_incoming
        .or(verify_incoming)
        .or(defaults.verify_incoming);
    let verifies_hostname = own
        .verify_server_hostname
        .or(defaults.verify_server_hostname)
        .unwrap_or(false);
    let version = own
        .tls_min_version
        .as_deref()
        .or(defaults.tls_min_version.as_deref());

    let interface = TlsInterface {
        // Every node presents its certificate, so between nodes verification is on by default.
        verify_incoming: incoming
            .unwrap_or(name == "internal_rpc" && has_authorities && cert_file.is_some()),
        // As with Consul, verifying the name of a server includes verifying its certificate.
        verify_outgoing: own
            .verify_outgoing
            .or(defaults.verify_outgoing)
            .unwrap_or(false)
            || (verifies_hostname && has_authorities),
        verify_server_hostname: verifies_hostname,
        ca_file,
        ca_path,
        cert_file,
        key_file: path(&own.key_file, &defaults.key_file),
        version_min: match version {
            None | Some("" | "TLSv1_2" | "tls12" | "TLS_AUTO") => TlsVersion::V1_2,
            Some("TLSv1_3" | "tls13") => TlsVersion::V1_3,
            Some(other) => {
                let reason = format!("{other:?} is invalid; accepted: TLSv1_2, TLSv1_3");
                return Err(invalid(&format!("tls.{name}.tls_min_version"), reason));
            }
        },
        server_name: own
            .server_name
            .clone()
            .or_else(|| defaults.server_name.clone()),
    };

    if interface.cert_file.is_some() != interface.key_file.is_some() {
        let reason = "cert_file and key_file must be given together";
        return Err(invalid(&format!("tls.{name}"), reason));
    }
    if interface.verify_incoming && !has_authorities {
        let reason = "needs ca_file or ca_path to verify clients";
        return Err(invalid(&format!("tls.{name}.verify_incoming"), reason));
    }
    Ok(interface)
}
