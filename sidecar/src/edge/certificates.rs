//! The certificates of the edge: chooses one for each handshake, and follows their files.
//!
//! A file that has become unusable leaves its earlier certificate in use. Of two that are
//! equally good, a file wins over a certificate from ACME.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use callboard::internal::net::crypto_provider;
use callboard_proto::rfc3339;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::ring::Ticketer;
use rustls::server::{ClientHello, ProducesTickets, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};

use super::acme::{Hosts, Served};
pub(crate) use super::certificate_files::Certificate;
use super::certificate_files::{Contents, Listing};
use super::plan::TlsVersions;
use crate::config::HostPattern;
use crate::error::Error;

/// The time between two looks at the files.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The CA is asked for a host this many seconds before its file expires, or a tenth of its life.
const STAND_IN_BEFORE_S: i64 = 86_400;

/// The certificates in one directory, and those from ACME.
#[derive(Debug)]
pub(crate) struct Certificates {
    directory: Option<PathBuf>,
    pub(crate) acme: Option<Arc<Served>>,
    current: RwLock<Arc<Loaded>>,
    /// Shared by all ports, so that clients resume their sessions after a reload.
    tickets: Arc<dyn ProducesTickets>,
}

/// The certificates at one time.
#[derive(Debug, Default)]
struct Loaded {
    /// In the order of their files.
    all: Vec<Arc<Certificate>>,
    /// The certificates for each name or wildcard, the newest first.
    by_name: HashMap<String, Vec<Arc<Certificate>>>,
    faults: Vec<String>,
    /// Those for which a fault says that they are not valid. The clock may come to differ.
    untimely: Vec<Arc<Certificate>>,
}

impl Certificates {
    /// Reads a directory, and follows it for as long as the result is held. With `may_be_empty`,
    /// the first certificate may come later.
    pub(crate) fn open(
        directory: Option<&Path>,
        acme: Option<Arc<Served>>,
        may_be_empty: bool,
    ) -> Result<Arc<Certificates>, Error> {
        let tickets = Ticketer::new().map_err(|error| Error::usage(format!("TLS: {error}")))?;
        let certificates = Arc::new(Certificates {
            directory: directory.map(Path::to_owned),
            acme,
            current: RwLock::default(),
            tickets,
        });

        if let Some(directory) = directory {
            let (listing, loaded) = read_first(directory, may_be_empty)?;
            certificates.replace(loaded);
            tokio::spawn(follow(Arc::downgrade(&certificates), listing));
        }
        Ok(certificates)
    }

    pub(crate) fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    /// Returns the hosts for which a CA can issue a certificate, and which of them need one.
    pub(crate) fn hosts_for_acme<'a>(&self, hosts: impl Iterator<Item = &'a HostPattern>) -> Hosts {
        let loaded = Arc::clone(&self.current.read());
        let now = now();
        let mut hosts = hosts.peekable();
        let has_routes = hosts.peek().is_some();

        let all: BTreeSet<String> = hosts.filter_map(acme_name).map(str::to_owned).collect();
        let wanted = all
            .iter()
            .filter(|host| !loaded.candidates(host).any(|it| lasts(it, now)));
        Hosts {
            wanted: wanted.cloned().collect(),
            all,
            has_valid_file: loaded.all.iter().any(|it| is_valid(it, now)),
            has_routes,
        }
    }

    /// Returns the TLS settings of a port. With `speaks_http`, it offers HTTP/2.
    pub(super) fn server_config(
        self: &Arc<Certificates>,
        versions: TlsVersions,
        speaks_http: bool,
    ) -> Arc<ServerConfig> {
        let versions: &[_] = match versions {
            TlsVersions::Both => &[&TLS13, &TLS12],
            TlsVersions::Only12 => &[&TLS12],
            TlsVersions::Only13 => &[&TLS13],
        };
        let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_protocol_versions(versions)
            .expect("the provider has cipher suites for both versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(self) as _);

        config.ticketer = Arc::clone(&self.tickets);
        if speaks_http {
            config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
        }
        Arc::new(config)
    }

    /// Returns the certificates that handshakes get, each with the first name for which it is
    /// chosen. One that a later one has replaced for all its names is left out.
    pub(crate) fn in_use(&self) -> Vec<(String, Arc<Certificate>)> {
        let mut all = self.files_in_use();
        let now = now();
        let issued = self.acme.iter().flat_map(|acme| acme.certificates());
        all.extend(issued.filter(|(name, issued)| {
            let chosen = self.choose(Some(name), |_| true, now);
            chosen.is_some_and(|it| Arc::ptr_eq(&it, issued))
        }));
        all
    }

    /// Chooses the certificate for a name, among those that the client `accepts`. A client that
    /// names no host or an unknown one gets the first, and can then tell its user what is wrong.
    fn choose(
        &self,
        name: Option<&str>,
        accepts: impl Fn(&Certificate) -> bool,
        now: i64,
    ) -> Option<Arc<Certificate>> {
        let loaded = Arc::clone(&self.current.read());
        let acme = self.acme.as_deref();
        let best_for = |name: &str| {
            let issued = acme.and_then(|acme| acme.certificate(name));
            let candidates = loaded.candidates(name).chain(&issued);
            best(candidates.filter(|it| accepts(it)), now).cloned()
        };

        name.and_then(best_for)
            .or_else(|| best_for(&loaded.all.first()?.names[0]))
            .or_else(|| acme?.first(|it| is_valid(it, now) && accepts(it)))
    }

    fn files_in_use(&self) -> Vec<(String, Arc<Certificate>)> {
        let loaded = Arc::clone(&self.current.read());
        let now = now();

        let mut chosen = BTreeMap::new();
        for name in loaded.all.iter().flat_map(|it| &it.names) {
            if let Some(best) = best(loaded.candidates(name), now) {
                let identity = (&best.path, best.not_after);
                chosen
                    .entry(identity)
                    .or_insert((name.clone(), Arc::clone(best)));
            }
        }
        chosen.into_values().collect()
    }

    /// Returns the files that cannot be used, each with the reason.
    pub(crate) fn faults(&self) -> Vec<String> {
        let loaded = self.current.read();
        let mut faults = loaded.faults.clone();
        if let Some(directory) = &self.directory
            && loaded.all.is_empty()
            && self.acme.is_none()
        {
            let directory = directory.display();
            faults.push(format!("{directory} has no usable certificate"));
        }
        faults
    }

    /// Says why clients of these hosts would refuse their handshakes, apart from an expiry.
    pub(crate) fn warnings<'a>(&self, hosts: impl Iterator<Item = &'a HostPattern>) -> Vec<String> {
        let loaded = Arc::clone(&self.current.read());
        let mut warnings = BTreeSet::new();

        let hosts = Vec::from_iter(hosts);
        for host in hosts.iter().filter(|host| !loaded.covers(host)) {
            warnings.extend(self.lack_of_file(host, &loaded));
        }
        // Any certificate serves such a pattern, but then there must be one.
        let is_open =
            |host: &&&HostPattern| matches!(host, HostPattern::Any | HostPattern::Prefix(_));
        if self.acme.is_some()
            && loaded.all.is_empty()
            && hosts.iter().all(|host| acme_name(host).is_none())
            && let Some(host) = hosts.iter().find(is_open)
        {
            warnings.insert(format!(
                "--acme orders nothing for the host {host}; give the routes exact names, or use --cert-dir"
            ));
        }
        for (name, certificate) in self.in_use() {
            let file = certificate.path.display();
            if certificate.lacks_chain {
                let issuer = &certificate.issuer;
                warnings.insert(format!(
                    "{file}: no file has the certificate of its CA ({issuer})"
                ));
            }
            if certificate.is_self_signed && loaded.candidates(&name).any(|it| !it.is_self_signed) {
                warnings.insert(format!(
                    "{name} gets the self-signed {file}, because that of its CA is not valid"
                ));
            }
        }
        warnings.into_iter().collect()
    }

    /// Says why it matters that no file covers a host, if it does.
    fn lack_of_file(&self, host: &HostPattern, loaded: &Loaded) -> Option<String> {
        if self.acme.is_some() {
            return acme_name(host).is_none().then(|| {
                format!("{host} needs a certificate in --cert-dir; --acme gets only those of exact names")
            });
        }

        // An empty directory is a fault already.
        let directory = self
            .directory
            .as_ref()
            .filter(|_| !loaded.all.is_empty())?
            .display();
        Some(format!(
            "{host} has a route, but no certificate in {directory}"
        ))
    }

    /// Puts other certificates into use, and logs what has changed.
    fn replace(&self, loaded: Loaded) {
        let earlier_faults = self.current.read().faults.clone();
        let earlier = self.files_in_use();
        *self.current.write() = Arc::new(loaded);

        for (_, certificate) in self.files_in_use() {
            if !earlier
                .iter()
                .any(|(_, it)| it.key.cert == certificate.key.cert)
            {
                tracing::info!(
                    names = certificate.names.join(" "),
                    file = %certificate.path.display(),
                    until = rfc3339::format_seconds(certificate.not_after),
                    "using a certificate"
                );
            }
        }
        for fault in self.faults() {
            if !earlier_faults.contains(&fault) {
                tracing::warn!(
                    fault,
                    "could not use a TLS file; keeping the earlier certificates"
                );
            }
        }
    }

    /// Looks at the files, and reads them if they differ from those that were `read`. `seen` is the
    /// result of the previous look.
    fn look(&self, read: &mut Option<Listing>, seen: &mut Option<Listing>) {
        let Some(directory) = &self.directory else {
            return;
        };
        let loaded = Arc::clone(&self.current.read());
        let listing = match Listing::of(directory) {
            Ok(listing) => listing,
            Err(error) => {
                let faults = vec![format!("{}: {error}", directory.display())];
                *read = None;
                return self.replace(Loaded::new(loaded.all.clone(), faults));
            }
        };
        let is_outdated = loaded.untimely.iter().any(|it| is_valid(it, now()));
        if read.as_ref() == Some(&listing) && !is_outdated {
            return;
        }

        // A renewal writes several files, so they must be the same at two looks.
        if seen.as_ref() == Some(&listing) {
            self.replace(loaded.after(&listing, listing.read(), now()));
            *read = seen.take();
        } else {
            *seen = Some(listing);
        }
    }
}

/// Reads a directory at the start, when there are no earlier certificates to keep.
fn read_first(directory: &Path, may_be_empty: bool) -> Result<(Listing, Loaded), Error> {
    let listing = Listing::of(directory).map_err(|source| Error::ReadFile {
        path: directory.to_owned(),
        source,
    })?;
    let loaded = Loaded::default().after(&listing, listing.read(), now());

    let awaits_first = may_be_empty && loaded.faults.is_empty();
    if loaded.all.is_empty() && !awaits_first {
        let hint = "it needs a certificate and its key, in files named *.pem, *.crt or *.key";
        return Err(Error::Usage {
            message: format!("{} has no usable certificate", directory.display()),
            hint: Some(
                loaded
                    .faults
                    .first()
                    .map_or(hint, String::as_str)
                    .to_owned(),
            ),
        });
    }
    Ok((listing, loaded))
}

/// Returns the name for which a CA is asked; none for a wildcard or an IP address.
fn acme_name(host: &HostPattern) -> Option<&str> {
    let HostPattern::Exact(name) = host else {
        return None;
    };
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    (!is_address).then_some(name)
}

/// Follows the files until the certificates are dropped.
async fn follow(certificates: Weak<Certificates>, listing: Listing) {
    let mut listings = (Some(listing), None);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(certificates) = certificates.upgrade() else {
            return;
        };

        let looking = tokio::task::spawn_blocking(move || {
            certificates.look(&mut listings.0, &mut listings.1);
            listings
        });
        listings = looking.await.unwrap_or_else(|error| {
            tracing::error!(%error, "could not look at the TLS files; retrying");
            (None, None)
        });
    }
}

impl Loaded {
    fn new(mut all: Vec<Arc<Certificate>>, faults: Vec<String>) -> Loaded {
        all.sort_by(|a, b| a.path.cmp(&b.path));

        let mut by_name: HashMap<String, Vec<_>> = HashMap::new();
        for certificate in &all {
            for name in &certificate.names {
                let of_name = by_name.entry(name.clone()).or_default();
                of_name.push(Arc::clone(certificate));
            }
        }
        // certbot has each certificate twice: alone, and with its chain.
        for of_name in by_name.values_mut() {
            of_name.sort_by_key(|it| Reverse((it.not_before, it.not_after, it.has_own_chain)));
        }
        Loaded {
            all,
            by_name,
            faults,
            untimely: Vec::new(),
        }
    }

    /// Returns the certificates after a change of the files. An earlier one stays unless its file
    /// is gone or has a replacement that is as good.
    fn after(&self, listing: &Listing, contents: Contents, now: i64) -> Loaded {
        let Contents {
            mut certificates,
            mut faults,
        } = contents;
        // Without any certificate no client could be served.
        let keeps_all = certificates.is_empty();
        let mut untimely = Vec::new();

        for earlier in &self.all {
            let file = earlier.path.display();
            match certificates.iter().find(|it| it.path == earlier.path) {
                Some(new) if is_valid(new, now) || !is_valid(earlier, now) => continue,
                Some(new) => {
                    faults.push(format!("{file}: it has expired, or is not valid yet"));
                    untimely.push(Arc::clone(new));
                }
                None if !keeps_all && !listing.has(&earlier.path) => continue,
                None if faults.is_empty() => faults.push(format!("{file}: it is empty or gone")),
                None => {}
            }
            certificates.push(Arc::clone(earlier));
        }
        Loaded {
            untimely,
            ..Loaded::new(certificates, faults)
        }
    }

    /// Returns the certificates for a name: its own, and then those with a wildcard.
    fn candidates(&self, name: &str) -> impl Iterator<Item = &Arc<Certificate>> + use<'_> {
        let parent = name
            .split_once('.')
            .map(|(_, parent)| format!("*.{parent}"));
        let wildcard = parent.and_then(|parent| self.by_name.get(&parent));
        self.by_name.get(name).into_iter().chain(wildcard).flatten()
    }

    /// Returns whether there is a certificate for any host of a pattern.
    fn covers(&self, hosts: &HostPattern) -> bool {
        match hosts {
            HostPattern::Exact(host) => self
                .candidates(host.trim_matches(['[', ']']))
                .next()
                .is_some(),
            HostPattern::Suffix(suffix) => self.by_name.keys().any(|name| name.ends_with(suffix)),
            HostPattern::Prefix(_) | HostPattern::Any => true,
        }
    }
}

/// Returns the first of the candidates that clients accept most likely.
fn best<'a>(
    candidates: impl Iterator<Item = &'a Arc<Certificate>>,
    now: i64,
) -> Option<&'a Arc<Certificate>> {
    candidates.min_by_key(|it| (!is_valid(it, now), it.is_self_signed))
}

/// Returns whether a certificate is valid, and leaves the time to get another from a CA.
fn lasts(certificate: &Certificate, now: i64) -> bool {
    let lifetime = certificate.not_after - certificate.not_before;
    is_valid(certificate, now) && now < certificate.not_after - STAND_IN_BEFORE_S.min(lifetime / 10)
}

pub(super) fn is_valid(certificate: &Certificate, now: i64) -> bool {
    (certificate.not_before..certificate.not_after).contains(&now)
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().map(|name| name.trim_end_matches('.'));
        let schemes = hello.signature_schemes();
        let accepts = |it: &Certificate| it.key.key.choose_scheme(schemes).is_some();
        let chosen = self.choose(name, accepts, now())?;
        Some(Arc::clone(&chosen.key))
    }
}

/// The time in seconds since 1970.
pub(super) fn now() -> i64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    elapsed.as_secs().cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_certificate_that_came_early_is_no_fault_once_it_is_valid() {
        let directory = tempfile::tempdir().unwrap();
        let write = |not_before: SystemTime| {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            let mut params = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap();
            params.not_before = not_before.into();
            let text = key.serialize_pem() + &params.self_signed(&key).unwrap().pem();
            std::fs::write(directory.path().join("a.pem"), text).unwrap();
        };
        write(SystemTime::UNIX_EPOCH);
        let certificates = Certificates::open(Some(directory.path()), None, false).unwrap();
        let mut read = None;
        let mut seen = None;

        let begins = SystemTime::now() + Duration::from_secs(2);
        write(begins);
        certificates.look(&mut read, &mut seen);
        certificates.look(&mut read, &mut seen);
        let has_fault = !certificates.faults().is_empty();
        assert!(has_fault || SystemTime::now() + Duration::from_secs(1) > begins);

        // This blocks the task that follows the files, so only the looks below count.
        std::thread::sleep(begins.duration_since(SystemTime::now()).unwrap_or_default());
        certificates.look(&mut read, &mut seen);
        certificates.look(&mut read, &mut seen);
        assert_eq!(certificates.faults(), [""; 0]);
    }
}
