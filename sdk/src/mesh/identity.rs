//! The identity of a service in the mesh: obtains its certificate, follows renewals, and opens both sides of connections.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::api::connect::{AuthorizeAnswer, AuthorizeRequest};
use callboard_proto::intention::ServiceId;
use http::Method;
use tokio::net::TcpStream;

use super::credentials::Certificate;
use super::intentions::Intentions;
use super::peer_verifier::spiffe_id;
use super::renewal::Renewals;
use super::settings::Settings;
use super::stream::MeshStream;
use crate::error::{Error, chain};
use crate::net::Tls;
use crate::registry::{Idempotency, RegistryHandle, decode, encode};
use crate::watch::last_good_file::Store;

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
    settings: Arc<Settings>,
    _renewals: Renewals,
}

impl Mesh {
    /// Waits until the certificate, the roots and the settings are known. `store` returns the cache file with a name.
    pub(crate) async fn start(
        registry: RegistryHandle,
        service: &str,
        store: impl Fn(&str) -> Option<Store>,
        patience: Duration,
    ) -> Result<Self, Error> {
        let settings = Arc::default();
        let renewals = Renewals::start(&registry, service, &settings, store, patience).await?;
        Ok(Self { shared: Arc::new(Shared { service: service.to_owned(), registry, settings, _renewals: renewals }) })
    }

    /// Returns the current config entry `mesh`; null if there is none.
    pub(crate) fn entry(&self) -> Arc<serde_json::Value> {
        self.shared.settings.entry()
    }

    /// Returns TLS for calls to a service, which must present a certificate for this name. Where the registry's rules lead
    /// calls to another service, that one must present a certificate for its own name.
    ///
    /// Calls with it go to the endpoints of [`crate::Client::watch_mesh`], if their balancer is from
    /// [`crate::Client::balancer`].
    ///
    /// # Errors
    /// None at present: TLS settings of the mesh that cannot be met fail each connection, until they change.
    pub fn calls_to(&self, service: &str) -> Result<Tls, Error> {
        // The handle keeps the certificate renewed for as long as calls use it.
        let mesh = self.clone();
        Ok(Tls::in_mesh(service, move |service| mesh.shared.settings.calling(service)))
    }

    /// Returns the certificate of the service, followed by the trusted roots.
    #[must_use]
    pub fn certificates(&self) -> Vec<Certificate> {
        self.shared.settings.credentials.shown()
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
        let handshake = tokio::time::timeout(HANDSHAKE_MAX, self.shared.settings.accept(stream)).await;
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
