//! The identity of a service in the mesh: obtains its certificate, follows renewals, and opens both sides of connections.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::api::connect::{AuthorizeAnswer, AuthorizeRequest, CaRoots, LeafShown};
use callboard_proto::api::query::escape;
use callboard_proto::intention::ServiceId;
use http::Method;
use rustls::ServerConfig;
use rustls::crypto::ring;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tracing::warn;

use super::credentials::{Certificate, Credentials};
use super::intentions::Intentions;
use super::peer_verifier::{PeerVerifier, spiffe_id};
use super::stream::MeshStream;
use crate::error::{Cause, Error, chain};
use crate::net::{Tls, versions};
use crate::registry::{Idempotency, RegistryHandle, decode, encode};
use crate::watch::{BlockingQuery, QueryLoop, Update, WatchedValue, query_settings};

/// How long a TLS handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The identity of a service. Its certificate is renewed before it expires, without dropping a connection; clones share
/// it. Created by [`crate::Client::mesh`].
///
/// ```no_run
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use callboard::balance::Policy;
/// use callboard::call::HttpSettings;
///
/// let mesh = client.mesh("web").await?;
/// let settings = HttpSettings::default().tls(mesh.calls_to("users")?);
/// let users = client.service_with("users", Policy::default(), settings)?;
/// println!("{}", users.get("/users/7").send().await?.text().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Mesh {
    shared: Arc<Shared>,
}

struct Shared {
    service: String,
    registry: RegistryHandle,
    credentials: Arc<Credentials>,
    acceptor: TlsAcceptor,
    // The tasks that renew the credentials.
    _renewals: [WatchedValue<Renewal>; 2],
}

/// The state of the certificate, or of the roots.
#[derive(Debug, Default)]
struct Renewal {
    is_known: bool,
    error: Option<Arc<Error>>,
}

impl Renewal {
    fn is_decided(&self) -> bool {
        self.is_known || self.error.as_ref().is_some_and(|error| error.is_refusal())
    }
}

impl Mesh {
    /// Waits until the certificate and the roots are known.
    pub(crate) async fn start(registry: RegistryHandle, service: &str, patience: Duration) -> Result<Self, Error> {
        let credentials = Arc::<Credentials>::default();
        let (own, trusting) = (Arc::clone(&credentials), Arc::clone(&credentials));
        let path = format!("/v1/agent/connect/ca/leaf/{}", escape(service));
        let leaf = follow(&registry, path, move |leaf: &LeafShown| own.renew(leaf))?;
        let path = "/v1/agent/connect/ca/roots".to_owned();
        let roots = follow(&registry, path, move |roots: &CaRoots| trusting.trust(roots))?;
        let mut renewals = [leaf, roots];
        for renewal in &mut renewals {
            // After the timeout, the state says what is missing.
            let _ = tokio::time::timeout(patience, renewal.wait_for(Renewal::is_decided)).await;
            let state = renewal.current();
            if !state.is_known {
                let cause =
                    state.error.as_ref().map_or_else(|| "no response in time".to_owned(), |error| chain(&**error));
                let doing = format!("getting the certificate of service {service}");
                return Err(Error::Answer { doing, source: cause.into() });
            }
        }
        let provider = ring::default_provider();
        let verifier =
            PeerVerifier { credentials: Arc::clone(&credentials), expected: None, provider: provider.clone() };
        let config = ServerConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
        let mut config = config
            .map_err(|error| Error::Config { setting: "tls", reason: error.to_string() })?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::clone(&credentials) as _);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let service = service.to_owned();
        Ok(Self { shared: Arc::new(Shared { service, registry, credentials, acceptor, _renewals: renewals }) })
    }

    /// Returns TLS for calls to a service, which must present a certificate for this name. Where the registry's rules lead
    /// calls to another service, that one must present a certificate for its own name.
    ///
    /// # Errors
    /// [`Error::Config`] when the TLS library cannot be set up.
    pub fn calls_to(&self, service: &str) -> Result<Tls, Error> {
        let credentials = Arc::clone(&self.shared.credentials);
        let provider = ring::default_provider();
        let builder = versions(provider.clone());
        let builder = builder.map_err(|error| Error::Config { setting: "tls", reason: error.to_string() })?;
        // The handle keeps the certificate renewed for as long as calls use it.
        let mesh = self.clone();
        let verifier = move |service: &str| {
            let (credentials, provider) = (Arc::clone(&mesh.shared.credentials), provider.clone());
            Arc::new(PeerVerifier { credentials, expected: Some(service.to_owned()), provider }) as _
        };
        let config = builder.dangerous().with_custom_certificate_verifier(verifier(service));
        Ok(Tls::with_verifiers(config.with_client_cert_resolver(credentials), verifier))
    }

    /// Returns the certificate of the service, followed by the trusted roots.
    #[must_use]
    pub fn certificates(&self) -> Vec<Certificate> {
        self.shared.credentials.shown()
    }

    /// Follows the intentions for the service, to decide about each request of the callers that [`Self::authenticate`]
    /// accepts.
    ///
    /// # Errors
    /// [`Error::Answer`] when the registry refuses to list them or does not respond in time.
    pub async fn intentions(&self) -> Result<Intentions, Error> {
        Intentions::start(&self.shared.registry, &self.shared.service).await
    }

    /// Performs the TLS handshake with a caller, and asks the registry whether the intentions allow it.
    ///
    /// # Errors
    /// [`Error::CallerRefused`] when the handshake fails or the caller is not allowed, otherwise as every request. The
    /// connection is closed then.
    pub async fn accept(&self, stream: TcpStream) -> Result<MeshStream, Error> {
        let stream = self.authenticate(stream).await?;
        let (target, client_cert_uri) = (self.shared.service.clone(), stream.uri.clone());
        let request = AuthorizeRequest { target, client_cert_uri, ..AuthorizeRequest::default() };
        let (api, body) = (self.shared.registry.api(), encode("authorizing a caller", &request)?);
        let path = "/v1/agent/connect/authorize";
        let (doing, response) = api.call(&Method::POST, path, body, Idempotency::Safe).await?;
        let answer: AuthorizeAnswer = decode(&doing, &response.body)?;
        match answer.authorized {
            true => Ok(stream),
            false => Err(self.refused(format!("service {} is not allowed: {}", stream.caller, answer.reason))),
        }
    }

    fn refused(&self, reason: String) -> Error {
        Error::CallerRefused { service: self.shared.service.clone(), reason }
    }

    /// Performs the TLS handshake with a caller, without asking whether it is allowed: [`Self::intentions`] decides about
    /// each of its requests.
    ///
    /// # Errors
    /// [`Error::CallerRefused`] when the handshake fails. The connection is closed then.
    pub async fn authenticate(&self, stream: TcpStream) -> Result<MeshStream, Error> {
        let handshake = tokio::time::timeout(HANDSHAKE_MAX, self.shared.acceptor.accept(stream)).await;
        let stream = handshake
            .map_err(|_| self.refused(format!("no TLS handshake within {HANDSHAKE_MAX:?}")))?
            .map_err(|error| self.refused(chain(&error)))?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let uri = certificate.and_then(spiffe_id).unwrap_or_default();
        let caller = ServiceId::parse(&uri).ok_or_else(|| self.refused(format!("{uri:?} is no service")))?.service;
        Ok(MeshStream { stream: Box::new(stream), caller, uri })
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mesh").field("service", &self.shared.service).finish_non_exhaustive()
    }
}

/// Applies every new value of a path.
fn follow<T: DeserializeOwned + Send + 'static>(
    registry: &RegistryHandle,
    path: String,
    apply: impl Fn(&T) -> Result<(), Cause> + Send + 'static,
) -> Result<WatchedValue<Renewal>, Error> {
    let query = BlockingQuery::new(query_settings(registry));
    let query = QueryLoop::json(registry, path.clone(), query);
    WatchedValue::start(registry, query, Renewal::default(), move |old: &Arc<Renewal>, update: Update<Option<T>>| {
        let result = match update {
            Update::Changed(Some(value)) => {
                apply(&value).map_err(|source| Error::Answer { doing: format!("GET {path}"), source })
            }
            Update::Changed(None) | Update::Unchanged => return None,
            Update::Failed(error) => Err(error),
        };
        Some(match result {
            Ok(()) => Renewal { is_known: true, error: None },
            Err(error) => {
                warn!(path, error = chain(&error), "could not renew certificates; keeping the previous ones");
                Renewal { is_known: old.is_known, error: Some(Arc::new(error)) }
            }
        })
    })
}
