//! Builds TLS configurations from PEM files.
//!
//! TLS 1.2 and 1.3 with ring's cipher suites, all of which have forward secrecy and authenticated
//! encryption.

use std::hash::Hasher as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use callboard::internal::config::read_bounded;
use callboard::internal::net::crypto_provider;
use callboard_common::tls::check_renewal;
use callboard_common::tls::issue::Issued;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ResolvesServerCertUsingSni, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use twox_hash::XxHash3_64;

use super::settings::{Purpose, TlsError, TlsSettings, TlsVersion};
use super::verify::{AnyCertificate, AnyName};

/// The largest file accepted, in bytes.
const FILE_MAX: u64 = 1024 * 1024;
/// The maximum number of files in a directory of trusted CAs.
const FOLDER_MAX: usize = 256;
static ONLY_1_3: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// The node's certificate with its intermediates, and its key.
type Own = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The contents of the files.
pub(super) struct Material {
    pub(super) roots: Vec<CertificateDer<'static>>,
    pub(super) own: Option<Own>,
    /// A hash of all bytes that were read.
    pub(super) fingerprint: u64,
}

/// Reads the trusted CAs and this node's certificate and key from the files that the settings name.
/// `issued`, a certificate from the servers, takes the place of `cert_file` and `key_file`.
pub(super) fn read(
    purpose: Purpose,
    settings: &TlsSettings,
    issued: Option<&Issued>,
) -> Result<Material, TlsError> {
    let missing = |field, reason| TlsError::Missing {
        purpose: purpose.as_str(),
        field,
        reason,
    };

    // The hash covers every byte that is read, so that a reload notices any change.
    let mut hasher = XxHash3_64::default();
    let mut roots = Vec::new();
    let ca_path_files = settings
        .ca_path
        .iter()
        .map(|folder| files(folder))
        .collect::<Result<Vec<_>, _>>()?;
    for path in settings
        .ca_file
        .iter()
        .cloned()
        .chain(ca_path_files.into_iter().flatten())
    {
        roots.extend(certificates(&path, &mut hasher)?);
    }

    if roots.is_empty() && settings.verify_incoming {
        return Err(missing("ca_file", "verify_incoming needs trusted CAs"));
    }
    if roots.is_empty() && settings.verify_outgoing {
        return Err(missing("ca_file", "verify_outgoing needs trusted CAs"));
    }

    let own =
        match (issued, &settings.cert_file) {
            (Some(issued), _) => {
                hasher.write(issued.certificate.as_bytes());
                let own = parse_issued(issued);
                Some(own.ok_or_else(|| {
                    failed(purpose, &"the issued certificate or its key is not PEM")
                })?)
            }
            (None, Some(cert)) => {
                let key = settings
                    .key_file
                    .as_ref()
                    .ok_or_else(|| missing("key_file", "cert_file needs its private key"))?;
                let (chain, key) = own(cert, key, &mut hasher)?;
                Some((renewed(chain, settings, &roots, &mut hasher)?, key))
            }
            (None, None) => None,
        };

    Ok(Material {
        roots,
        own,
        fingerprint: hasher.finish(),
    })
}

fn parse_issued(issued: &Issued) -> Option<Own> {
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(issued.certificate.as_bytes()).collect();
    chain
        .ok()
        .zip(PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).ok())
}

/// The stored renewal of a certificate, or else the certificate itself. A renewal that does not
/// apply is ignored, because an operator may have replaced `cert_file` since.
fn renewed(
    chain: Vec<CertificateDer<'static>>,
    settings: &TlsSettings,
    roots: &[CertificateDer<'static>],
    hasher: &mut XxHash3_64,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let Some(path) = settings.renewal_file.as_ref().filter(|path| path.exists()) else {
        return Ok(chain);
    };
    let renewal = certificates(path, hasher)?;
    let applies = check_renewal(&renewal[0], &chain[0]).is_ok() && verify(&renewal, roots).is_ok();
    Ok(if applies { renewal } else { chain })
}

/// Checks that a certificate with its intermediates is valid now, and signed by one of the CAs.
pub(super) fn verify(
    chain: &[CertificateDer<'_>],
    roots: &[CertificateDer<'static>],
) -> Result<(), String> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.iter().cloned());
    let verifier = WebPkiClientVerifier::builder_with_provider(store.into(), provider()).build();
    let verifier = verifier.map_err(|_no_roots| "this node has no trusted CA to verify it")?;
    let (own, intermediates) = chain.split_first().ok_or("it is empty")?;
    verifier
        .verify_client_cert(own, intermediates, UnixTime::now())
        .map(drop)
        .map_err(|error| error.to_string())
}

fn own(cert: &Path, key: &Path, hasher: &mut XxHash3_64) -> Result<Own, TlsError> {
    let chain = certificates(cert, hasher)?;
    let bytes = contents(key, hasher)?;
    let key = PrivateKeyDer::from_pem_slice(&bytes).map_err(|_not_pem| TlsError::Content {
        path: key.to_owned(),
        // The parser's own message could repeat a part of the key.
        reason: "contains no PEM private key (PKCS #8, SEC 1 or PKCS #1)".to_owned(),
    })?;
    Ok((chain, key))
}

fn contents(path: &Path, hasher: &mut XxHash3_64) -> Result<Vec<u8>, TlsError> {
    let failed = |source| TlsError::Read {
        path: path.to_owned(),
        source,
    };
    let bytes = read_bounded(path, FILE_MAX).map_err(failed)?;
    hasher.write_usize(bytes.len());
    hasher.write(&bytes);
    Ok(bytes)
}

fn certificates(
    path: &Path,
    hasher: &mut XxHash3_64,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let content = |reason: String| TlsError::Content {
        path: path.to_owned(),
        reason,
    };
    let bytes = contents(path, hasher)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|error| content(format!("is not PEM: {error}")))?;
    if found.is_empty() {
        return Err(content("contains no PEM certificate".to_owned()));
    }
    Ok(found)
}

/// The files of a directory in the order of their names, so that the hash does not depend on the
/// directory order.
fn files(folder: &Path) -> Result<Vec<PathBuf>, TlsError> {
    let failed = |source| TlsError::Read {
        path: folder.to_owned(),
        source,
    };
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if path.is_file() {
            found.push(path);
        }
        if found.len() > FOLDER_MAX {
            let reason = format!("contains more than {FOLDER_MAX} files");
            return Err(TlsError::Content {
                path: folder.to_owned(),
                reason,
            });
        }
    }
    found.sort();
    Ok(found)
}

pub(super) fn versions(settings: &TlsSettings) -> &'static [&'static SupportedProtocolVersion] {
    match settings.min_version {
        TlsVersion::V1_2 => rustls::ALL_VERSIONS,
        TlsVersion::V1_3 => ONLY_1_3,
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto_provider())
}

fn roots(purpose: Purpose, material: &Material) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    for root in &material.roots {
        store
            .add(root.clone())
            .map_err(|error| failed(purpose, &error))?;
    }
    Ok(Arc::new(store))
}

fn failed(purpose: Purpose, error: &dyn std::fmt::Display) -> TlsError {
    TlsError::Build {
        purpose: purpose.as_str(),
        reason: error.to_string(),
    }
}

/// Builds the rustls configuration for the connections that this node accepts on one interface.
pub(super) fn server(
    purpose: Purpose,
    settings: &TlsSettings,
    material: &Material,
) -> Result<ServerConfig, TlsError> {
    let failed = |error: &dyn std::fmt::Display| failed(purpose, error);
    let builder = ServerConfig::builder_with_provider(provider());
    let builder = builder
        .with_protocol_versions(versions(settings))
        .map_err(|error| failed(&error))?;

    // A calling server proves by its certificate that it is a server. So the port between nodes
    // asks for a certificate even without `verify_incoming`, but then does not require one.
    let identifies_servers = purpose == Purpose::InternalRpc && settings.verifies_server_names();
    let builder = if settings.verify_incoming || identifies_servers {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots(purpose, material)?, provider());
        let verifier = if settings.verify_incoming {
            verifier
        } else {
            verifier.allow_unauthenticated()
        };
        builder.with_client_cert_verifier(verifier.build().map_err(|error| failed(&error))?)
    } else {
        builder.with_no_client_auth()
    };

    let config = match &material.own {
        Some((chain, key)) => builder.with_single_cert(chain.clone(), key.clone_key()),
        // Without a certificate, every handshake fails.
        None => Ok(builder.with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()))),
    };
    let mut config = config.map_err(|error| failed(&error))?;
    config.alpn_protocols = purpose.protocols();
    // Use this node's order of cipher suites, strongest first.
    config.ignore_client_order = true;
    Ok(config)
}

/// The configuration for outgoing connections.
pub(super) fn client(
    purpose: Purpose,
    settings: &TlsSettings,
    material: &Material,
) -> Result<ClientConfig, TlsError> {
    let failed = |error: &dyn std::fmt::Display| failed(purpose, error);
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder
        .with_protocol_versions(versions(settings))
        .map_err(|error| failed(&error))?;

    // As in Consul, the CA and the name are verified only as far as the settings ask for it.
    let builder = if !settings.verify_outgoing {
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate::new(provider())))
    } else if settings.verify_server_hostname {
        builder.with_root_certificates(roots(purpose, material)?)
    } else {
        let verifier =
            AnyName::new(roots(purpose, material)?, provider()).map_err(|error| failed(&error))?;
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
    };

    let config = match &material.own {
        Some((chain, key)) => builder.with_client_auth_cert(chain.clone(), key.clone_key()),
        None => Ok(builder.with_no_client_auth()),
    };
    let mut config = config.map_err(|error| failed(&error))?;
    config.alpn_protocols = purpose.protocols();
    Ok(config)
}
