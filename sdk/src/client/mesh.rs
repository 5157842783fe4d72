//! Mutual TLS: see [`crate::mesh`].

use std::sync::Arc;

use super::handle::Client;
use crate::balance::{Balancer, BalancerSettings, PickRequest, Policy};
use crate::call::{ConnectSettings, Connector, ServiceStream};
use crate::error::Error;
use crate::mesh::Mesh;
use crate::name::Selector;
use crate::net::Dialer;
use crate::watch::{Listing, Watch};

impl Client {
    /// Obtains the identity of a service, for mutual TLS: a certificate from the registry's CA,
    /// which is renewed while there is a handle to it. Needs the right to register the service.
    ///
    /// ```no_run
    /// use callboard::balance::Policy;
    /// use callboard::call::HttpSettings;
    ///
    /// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mesh = client.mesh("web").await?;
    /// let settings = HttpSettings::default().tls(mesh.calls_to("users")?);
    /// let users = client.service_with("users", Policy::default(), settings)?;
    /// println!("{}", users.get("/users/7").send().await?.text().await?);
    ///
    /// // The other side, for instance of `users`:
    /// let mesh = client.mesh("users").await?;
    /// let listener = tokio::net::TcpListener::bind("0.0.0.0:0").await?;
    /// let stream = mesh.accept(listener.accept().await?.0).await?;
    /// println!("called by {}", stream.caller());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Answer`] when the registry refuses the certificate or does not respond in time
    /// while [`crate::ClientBuilder::cache_dir`] has no valid one.
    pub async fn mesh(&self, service: &str) -> Result<Mesh, Error> {
        Mesh::start(
            self.registry(),
            service,
            |name| self.base.store(name),
            self.api().request_timeout,
        )
        .await
    }

    /// Opens a connection as [`Self::connect`], with mutual TLS and the identity of `mesh`. A
    /// server that denies the caller closes the connection after the handshake.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn connect_mesh(&self, mesh: &Mesh, service: &str) -> Result<ServiceStream, Error> {
        let settings = ConnectSettings {
            dialer: Dialer::Tls(mesh.calls_to(service)?),
            ..ConnectSettings::default()
        };
        let balancer = self.mesh_balancer(service, Policy::default())?;
        let connector = Connector::with(balancer, settings, Arc::clone(self.retry_budget()));
        Ok(connector.connect(&PickRequest::any()).await?)
    }

    /// Watches the endpoints at which a service accepts mutual TLS: its proxies and its native
    /// instances (`/v1/health/connect`). Instances that may accept it without declaring so are
    /// included: those that the SDK or a sidecar registered and that have no proxy, and all of
    /// them while the service has no declared endpoint.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn watch_mesh(&self, service: &str) -> Result<Watch, Error> {
        self.watch_in(&Selector::parse(service)?.whole_service()?, Listing::Mesh)
    }

    /// Returns a balancer as [`Self::balancer`], over the endpoints of [`Self::watch_mesh`]. For
    /// applications that open their own connections; calls with [`Mesh::calls_to`] use it by
    /// themselves.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn mesh_balancer(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<Balancer, Error> {
        self.balancer_in(service, settings.into(), Listing::Mesh)
    }
}
