//! The blocking client, from which the other handles are obtained.

use std::sync::Arc;

use super::registered::Registered;
use super::request::ServiceClient;
use super::runtime::Runtime;
use super::watch::Watch;
use crate::balance::{Balancer, BalancerSettings};
use crate::call::HttpSettings;
use crate::config::ClientBuilder;
use crate::error::Error;
use crate::registration::Service;

/// A [`crate::Client`] whose methods block. Clones are the same client, and any number of threads
/// may use it.
///
/// ```no_run
/// use callboard::balance::{PickRequest, Policy};
///
/// let client = callboard::blocking::Client::from_env()?;
/// let caches = client.balancer("cache", Policy::DX_HASH)?;
/// println!(
///     "{}",
///     caches
///         .pick(&PickRequest::key(b"user:7"))?
///         .endpoint()
///         .authority()
/// );
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    pub(super) runtime: Arc<Runtime>,
}

impl Client {
    /// Builds a client from the settings of [`crate::Client::builder`], and starts its thread.
    ///
    /// # Errors
    /// As [`crate::ClientBuilder::build`].
    pub fn new(settings: ClientBuilder) -> Result<Self, Error> {
        Ok(Self {
            runtime: Arc::new(Runtime::start(settings)?),
        })
    }

    /// Builds a client from environment variables.
    ///
    /// # Errors
    /// As [`crate::Client::from_env`].
    pub fn from_env() -> Result<Self, Error> {
        Self::new(ClientBuilder::from_env())
    }

    /// Registers an instance until the guard is drained or dropped.
    ///
    /// # Errors
    /// As [`crate::Client::register`].
    pub fn register(&self, service: Service) -> Result<Registered, Error> {
        let inner = self.run(|client| client.register(service))?;
        Ok(Registered {
            inner,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// Watches a service.
    ///
    /// # Errors
    /// As [`crate::Client::watch`].
    pub fn watch(&self, service: &str) -> Result<Watch, Error> {
        let inner = self.runtime.enter(|client| client.watch(service))?;
        Ok(Watch {
            inner,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// Returns the balancer of a service after waiting as [`Balancer::ready`] does.
    /// [`Balancer::pick`] never blocks.
    ///
    /// # Errors
    /// As [`crate::Client::balancer`].
    pub fn balancer(
        &self,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<Balancer, Error> {
        let balancer = self
            .runtime
            .enter(|client| client.balancer(service, settings))?;
        self.runtime.block_on(balancer.ready());
        Ok(balancer.keeping(self.runtime.clone()))
    }

    /// Returns the HTTP client of a service. Calling this again is cheap.
    ///
    /// # Errors
    /// As [`crate::Client::service`].
    pub fn service(&self, name: &str) -> Result<ServiceClient, Error> {
        let inner = self.runtime.enter(|client| client.service(name))?;
        Ok(ServiceClient {
            inner,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// Returns an HTTP client of a service with its own settings and connections.
    ///
    /// # Errors
    /// As [`crate::Client::service_with`].
    pub fn service_with(
        &self,
        name: &str,
        balancer: impl Into<BalancerSettings>,
        settings: HttpSettings,
    ) -> Result<ServiceClient, Error> {
        let inner = self
            .runtime
            .enter(|client| client.service_with(name, balancer, settings))?;
        Ok(ServiceClient {
            inner,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// Runs any other operation of the async client: `client.run(|client| client.agent().members())`.
    /// Async handles that it returns work only while this client exists.
    pub fn run<'a, F: Future>(
        &'a self,
        operation: impl FnOnce(&'a crate::Client) -> F,
    ) -> F::Output {
        self.runtime
            .block_on(async { operation(&self.runtime.client).await })
    }

    /// Deregisters all instances, ends all watches, and waits for that.
    pub fn shutdown(&self) {
        self.run(crate::Client::shutdown);
    }
}
