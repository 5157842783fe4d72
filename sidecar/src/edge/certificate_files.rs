//! Reads the certificates and keys in a directory and in those directly below it. Blocks on the
//! file system.
//!
//! Names of files do not matter: a certificate belongs to the key with the same public key. So the
//! layouts of certbot, lego, HAProxy and a Kubernetes Secret need no rules of their own.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use callboard::internal::config::read_bounded;
use callboard::internal::net::FileVersion;
use callboard_proto::api::acme::IssuedCertificate;
use callboard_proto::encoding::BYTE_ORDER_MARK;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::certificate_chain::{Issuers, is_self_signed};
use crate::config::is_host_name;

const EXTENSIONS: [&str; 6] = ["pem", "crt", "cer", "cert", "key", "ca-bundle"];
/// The size of a file.
const FILE_MAX: u64 = 1 << 20;

/// A certificate with its chain and its key.
#[derive(Debug)]
pub(crate) struct Certificate {
    /// The file of the certificate, or the URL of the CA that has issued it by ACME.
    pub(crate) path: PathBuf,
    /// In lower case. There is at least one.
    pub(crate) names: Vec<String>,
    pub(crate) issuer: String,
    /// In seconds since 1970.
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
    pub(super) key: Arc<CertifiedKey>,
    pub(super) is_self_signed: bool,
    /// Whether its own file has its chain.
    pub(super) has_own_chain: bool,
    /// Whether clients probably need an intermediate CA that no file has.
    pub(super) lacks_chain: bool,
}

/// The files of a directory. It changes with their content, also when a link is replaced.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    files: Vec<(PathBuf, FileVersion)>,
    /// What could not be examined, with the reason.
    unreadable: Vec<(PathBuf, String)>,
}

/// What the files contain.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) certificates: Vec<Arc<Certificate>>,
    /// The files that cannot be used, each with the reason.
    pub(super) faults: Vec<String>,
}

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("it is not in the PEM format")]
    NotPem,
    #[error("its PEM is incomplete or damaged")]
    Pem(#[from] pem::Error),
    #[error("its key is encrypted; the edge has no passphrase")]
    Encrypted,
    #[error("its key cannot be used; accepted: RSA from 2048 to 4096 bits, P-256, P-384, Ed25519")]
    Key,
    #[error("a certificate in it is malformed")]
    Malformed,
    #[error("no file has the key of its first certificate")]
    NoKey,
    #[error("its certificate names no host")]
    NoName,
    #[error("no file begins with the certificate of its key")]
    NoCertificate,
}

impl Listing {
    /// Lists the files. Fails if the directory itself cannot be read.
    pub(super) fn of(directory: &Path) -> io::Result<Listing> {
        // certbot keeps all earlier certificates in `archive`, and links to the present ones.
        let live = directory.join("live");
        let is_of_certbot = live.is_dir() && directory.join("archive").is_dir();

        let mut listing = Listing::default();
        let directories = if is_of_certbot {
            // certbot lets only root into it.
            let named = |error| io::Error::other(format!("{}: {error}", live.display()));
            listing.add(&live).map_err(named)?
        } else {
            listing.add(directory)?
        };
        for below in directories {
            if let Err(error) = listing.add(&below) {
                listing.unreadable.push((below, error.to_string()));
            }
        }

        // A directory lists its files in any order, and two listings are compared by position.
        listing.files.sort_by(|(one, _), (other, _)| one.cmp(other));
        listing.unreadable.sort();
        Ok(listing)
    }

    /// Adds the files of one directory, and returns the directories in it.
    fn add(&mut self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut directories = Vec::new();
        for entry in directory.read_dir()? {
            let entry = entry?;
            // Kubernetes keeps the versions of a Secret in `..data`, and editors their copies.
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }

            let path = entry.path();
            let extension = path.extension().unwrap_or_default();
            let is_wanted = EXTENSIONS
                .iter()
                .any(|it| extension.eq_ignore_ascii_case(it));
            match path.metadata() {
                Ok(data) if data.is_dir() => directories.push(path),
                Ok(data) if data.is_file() && is_wanted => {
                    self.files.push((path, FileVersion::from(&data)));
                }
                Err(error) if is_wanted => self.unreadable.push((path, error.to_string())),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(directories)
    }

    /// Returns whether a file is still there, usable or not.
    pub(super) fn has(&self, file: &Path) -> bool {
        self.files.iter().any(|(path, _)| path == file)
            || self
                .unreadable
                .iter()
                .any(|(path, _)| file.starts_with(path))
    }

    /// Reads the files, and joins each certificate with its key.
    pub(super) fn read(&self) -> Contents {
        let mut contents = Contents::default();
        for (path, reason) in &self.unreadable {
            contents.add_fault(path, reason);
        }

        // A key may be in another file than its certificate, so all files are read first.
        let mut chains = Vec::new();
        let mut keys = Vec::new();
        for (path, _) in &self.files {
            match PemFile::read(path) {
                Ok(file) => {
                    chains.extend((!file.chain.is_empty()).then_some((path, file.chain)));
                    keys.extend(file.keys.into_iter().map(|key| (path, key)));
                }
                Err(fault) => contents.add_fault(path, &fault),
            }
        }

        let by_public_key: HashMap<_, _> = keys.iter().map(|(_, key)| key.clone()).collect();
        let mut used = HashSet::new();
        let issuers = Issuers::among(chains.iter().flat_map(|(_, chain)| chain));
        for (path, chain) in &chains {
            match join(path, chain, &issuers, &by_public_key, &mut used) {
                Ok(certificate) => contents.certificates.extend(certificate.map(Arc::new)),
                Err(fault) => contents.add_fault(path, &fault),
            }
        }
        for (path, (public_key, _)) in &keys {
            if !used.contains(public_key) {
                contents.add_fault(path, &Fault::NoCertificate);
            }
        }
        contents
    }
}

impl Certificate {
    /// Reads a certificate that the CA at a URL has issued by ACME, or says why it is unusable.
    pub(super) fn of_ca(
        url: &str,
        host: &str,
        issued: &IssuedCertificate,
    ) -> Result<Certificate, String> {
        let read = || {
            let file = PemFile::parse(format!("{}\n{}", issued.chain, issued.key.0).as_bytes())?;
            if file.chain.is_empty() {
                return Err(Fault::NoCertificate);
            }

            let issuers = Issuers::among(file.chain.iter());
            let keys = file.keys.iter().cloned().collect();
            join(
                Path::new(url),
                &file.chain,
                &issuers,
                &keys,
                &mut HashSet::new(),
            )?
            .ok_or(Fault::NoKey)
        };
        let certificate = read().map_err(|fault| fault.to_string())?;
        if !certificate.names.iter().any(|name| name == host) {
            return Err(format!("it is not for {host}"));
        }
        Ok(certificate)
    }
}

impl Contents {
    fn add_fault(&mut self, path: &Path, reason: &dyn std::fmt::Display) {
        self.faults.push(format!("{}: {reason}", path.display()));
    }
}

/// The SubjectPublicKeyInfo of a key or a certificate, in DER.
type PublicKey = Vec<u8>;

struct PemFile {
    chain: Vec<CertificateDer<'static>>,
    keys: Vec<(PublicKey, Arc<dyn SigningKey>)>,
}

impl PemFile {
    fn read(path: &Path) -> Result<PemFile, Fault> {
        PemFile::parse(&read_bounded(path, FILE_MAX)?)
    }

    fn parse(bytes: &[u8]) -> Result<PemFile, Fault> {
        // Editors on Windows begin a file with a byte order mark, and YAML indents it.
        let text = String::from_utf8_lossy(bytes).replace(BYTE_ORDER_MARK, "");
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        // `cat` joins two files in one line if the first lacks its last line break.
        let text = lines.join("\n").replace("----------", "-----\n-----");

        // A Secret may have an empty `ca.crt`.
        if !text.trim().is_empty() && !text.contains("-----BEGIN ") {
            return Err(Fault::NotPem);
        }
        if text.contains("-----BEGIN ENCRYPTED") || text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(Fault::Encrypted);
        }

        let chain = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>()?;
        let mut keys = Vec::new();
        for key in PrivateKeyDer::pem_slice_iter(text.as_bytes()) {
            // The cause only lists the formats that were tried.
            let key = any_supported_type(&key?).map_err(|_no_known_format| Fault::Key)?;
            let public_key = key.public_key().ok_or(Fault::Key)?.to_vec();
            keys.push((public_key, key));
        }
        Ok(PemFile { chain, keys })
    }
}

/// Joins a chain with its key, and notes that key as `used`. Returns none for the certificate of a
/// CA, which tools store beside those of hosts.
fn join(
    path: &Path,
    chain: &[CertificateDer<'static>],
    issuers: &Issuers<'_>,
    keys: &HashMap<PublicKey, Arc<dyn SigningKey>>,
    used: &mut HashSet<PublicKey>,
) -> Result<Option<Certificate>, Fault> {
    let mut parsed = Vec::new();
    for der in chain {
        let (_, certificate) =
            X509Certificate::from_der(der).map_err(|_invalid| Fault::Malformed)?;
        parsed.push(certificate);
    }
    let leaf = &parsed[0];
    used.insert(leaf.public_key().raw.to_vec());

    let names = names(leaf);
    let key = match keys.get(leaf.public_key().raw) {
        Some(key) if !names.is_empty() => Arc::clone(key),
        _ if leaf.is_ca() => return Ok(None),
        Some(_) => return Err(Fault::NoName),
        None => return Err(Fault::NoKey),
    };

    let has_own_chain = chain.len() > 1;
    let mut chain = chain.to_vec();
    if !has_own_chain {
        issuers.complete(&mut chain, leaf);
    }
    Ok(Some(Certificate {
        path: path.to_owned(),
        names,
        issuer: leaf.issuer().to_string(),
        not_before: leaf.validity().not_before.timestamp(),
        not_after: leaf.validity().not_after.timestamp(),
        key: Arc::new(CertifiedKey::new(chain, key)),
        is_self_signed: is_self_signed(leaf),
        has_own_chain,
        lacks_chain: !has_own_chain && issuers.lack_issuer_of(leaf),
    }))
}

/// Returns the hosts of a certificate. As in curl, the common name counts if there is no other.
fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let alternative = alternative.iter().flat_map(|it| &it.value.general_names);
    let names: Vec<String> = alternative.filter_map(name).collect();
    if !names.is_empty() {
        return names;
    }

    let common = certificate.subject().iter_common_name();
    common
        .filter_map(|name| name.as_str().ok())
        .filter(|name| is_host_name(name.trim_start_matches('*')))
        .map(str::to_ascii_lowercase)
        .collect()
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    let address: std::net::IpAddr = match name {
        GeneralName::DNSName(name) => return Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(*bytes) {
            Ok(octets) => octets.into(),
            Err(_not_ipv4) => <[u8; 16]>::try_from(*bytes).ok()?.into(),
        },
        _ => return None,
    };
    Some(address.to_string())
}
