//! The config entry `mesh`, and the TLS configurations that follow from its `TLS` block.
//!
//! Each handshake gets the configuration of its moment. No session is resumed, because a resumed
//! session is not verified again: it would outlive a certificate or a removed root.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_proto::enforce::IncomingHttp;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use serde_json::Value;
use tokio_rustls::TlsAcceptor;

use super::credentials::Credentials;
use super::peer_verifier::{Gate, PeerVerifier};
use crate::error::Cause;
use crate::net::crypto_provider;

/// The `x` of TLS 1.x.
const TLS12_MINOR: usize = 2;
const TLS13_MINOR: usize = 3;

/// Everything that the handshakes of an identity depend on.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) credentials: Arc<Credentials>,
    entry: ArcSwap<Value>,
    incoming_http: ArcSwap<IncomingHttp>,
}

impl Settings {
    /// Returns the config entry; null if there is none.
    pub(super) fn entry(&self) -> Arc<Value> {
        self.entry.load_full()
    }

    pub(super) fn incoming_http(&self) -> IncomingHttp {
        **self.incoming_http.load()
    }

    pub(super) fn set_entry(&self, entry: Option<&Value>) -> Result<(), Cause> {
        if entry.is_some_and(|entry| entry["Kind"] != "mesh") {
            return Err("not a config entry of kind mesh".into());
        }
        self.incoming_http.store(Arc::new(IncomingHttp::stored(
            entry.and_then(|entry| entry.get("HTTP")),
        )));
        self.entry
            .store(Arc::new(entry.cloned().unwrap_or_default()));
        Ok(())
    }

    /// Returns the acceptor for the handshake with one caller.
    pub(super) fn acceptor(
        &self,
        protocols: &[&str],
        gate: Option<Arc<Gate>>,
    ) -> io::Result<TlsAcceptor> {
        let verifier = PeerVerifier {
            credentials: Arc::clone(&self.credentials),
            expected: None,
            gate,
            provider: crypto_provider(),
        };
        let (provider, versions) = self.suites_and_versions("Incoming")?;
        let builder =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let mut config = builder
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::clone(&self.credentials) as _);
        config.alpn_protocols = protocols
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect();

        // A resumed session would skip the verification of the caller.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;

        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Returns the configuration for a connection to a service.
    pub(super) fn client_config(&self, service: &str) -> io::Result<ClientConfig> {
        let (provider, versions) = self.suites_and_versions("Outgoing")?;
        let builder =
            ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let mut config = builder
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(Some(service)))
            .with_client_cert_resolver(Arc::clone(&self.credentials) as _);
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Returns the verifier for the certificate of a service, or of any service.
    pub(super) fn verifier(&self, service: Option<&str>) -> Arc<PeerVerifier> {
        let credentials = Arc::clone(&self.credentials);
        let expected = service.map(str::to_owned);
        Arc::new(PeerVerifier {
            credentials,
            expected,
            gate: None,
            provider: crypto_provider(),
        })
    }

    /// Returns the cipher suites and TLS versions that the config entry `mesh` allows for a
    /// handshake. `direction` selects the block of its `TLS` section: `Incoming` or `Outgoing`.
    ///
    /// Fails if the block is invalid or allows nothing that is supported. The connection then fails
    /// too, instead of using weaker settings.
    fn suites_and_versions(
        &self,
        direction: &str,
    ) -> io::Result<(Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>)> {
        let entry = self.entry();
        let block = field(&entry["TLS"], direction);
        let unsupported = || unsupported_block(direction, block);

        // A version is represented by its minor number: 2 for TLS 1.2.
        let min =
            minor_version(field(block, "TLSMinVersion"), TLS12_MINOR).ok_or_else(unsupported)?;
        let max =
            minor_version(field(block, "TLSMaxVersion"), TLS13_MINOR).ok_or_else(unsupported)?;
        let suite_names = match field(block, "CipherSuites") {
            Value::Null => &[][..],
            names => names.as_array().ok_or_else(unsupported)?,
        };

        let mut provider = crypto_provider();
        provider.cipher_suites.retain(|suite| {
            // As in Envoy, `CipherSuites` does not restrict TLS 1.3.
            if suite.tls13().is_some() {
                return (min..=max).contains(&TLS13_MINOR);
            }
            let is_named = suite_names
                .iter()
                .any(|name| name.as_str() == suite.suite().as_str());
            (min..=max).contains(&TLS12_MINOR) && (suite_names.is_empty() || is_named)
        });

        // A version is offered only if one of its suites remains.
        let mut versions = vec![&TLS13, &TLS12];
        let suites = &provider.cipher_suites;
        versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
        if versions.is_empty() {
            return Err(unsupported());
        }
        Ok((Arc::new(provider), versions))
    }
}

fn unsupported_block(direction: &str, block: &Value) -> io::Error {
    io::Error::other(format!(
        "TLS.{direction} of the mesh config entry is {block}; supported are TLSv1_3, and \
         TLSv1_2 with ECDHE and AES-GCM or ChaCha20"
    ))
}

/// Returns a field, or null. The registry stores the block as it was written, also in snake case.
fn field<'a>(block: &'a Value, name: &str) -> &'a Value {
    let mut fields = block.as_object().into_iter().flatten();
    fields
        .find(|(key, _)| key.replace('_', "").eq_ignore_ascii_case(name))
        .map_or(&Value::Null, |(_, value)| value)
}

/// Returns the `x` of TLS 1.x; none for an unknown name.
fn minor_version(name: &Value, default: usize) -> Option<usize> {
    if name.is_null() || name == "" || name == "TLS_AUTO" {
        return Some(default);
    }
    ["TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"]
        .iter()
        .position(|known| name == known)
}
