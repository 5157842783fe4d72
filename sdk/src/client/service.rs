//! Calls to a service by its name: with a request builder, or over a TCP connection.

use std::sync::Arc;

use super::calls_by_name::ByName;
use super::handle::Client;
use crate::balance::{BalancerSettings, PickRequest, Policy};
use crate::call::{ConnectSettings, Connector, HttpSettings, ServiceStream};
use crate::error::Error;
use crate::request::{ServiceClient, Target};

impl Client {
    /// Returns the HTTP client of a service with default settings. Calling this again is cheap: the
    /// same connections are used until [`Self::forget`] or the shutdown.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn service(&self, name: &str) -> Result<ServiceClient, Error> {
        self.get_or_build(&self.by_name.services, name, |client| {
            client.service_with(name, Policy::default(), HttpSettings::default())
        })
    }

    /// Returns an HTTP client of a service with its own settings and connections; keep it for many
    /// calls. If the policy is not a hash policy, calls with a hash key use
    /// [`Policy::DX_HASH`], with connections and limits of their own. So do the calls with HTTP/2
    /// while the service declares it.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn service_with(
        &self,
        name: &str,
        balancer: impl Into<BalancerSettings>,
        settings: HttpSettings,
    ) -> Result<ServiceClient, Error> {
        let mut balancer = balancer.into();
        let budget = Arc::default();
        let http = self.http_with(
            name,
            balancer.clone(),
            settings.clone(),
            Arc::clone(&budget),
        )?;
        let http = http.follow_declared_protocol();
        if balancer.policy.may_hash() {
            return Ok(http.into());
        }

        // The policy ignores hash keys. The first call with a key builds a second HTTP client,
        // which shares the retry budget.
        balancer.policy = Policy::DX_HASH;
        let client = self.clone();
        let name = name.to_owned();
        let make_hashed = Box::new(move || {
            let budget = Arc::clone(&budget);
            let http = client.http_with(&name, balancer.clone(), settings.clone(), budget)?;
            Ok(http.follow_declared_protocol())
        });

        let target = Target::new(http, Some(make_hashed));
        Ok(ServiceClient(Arc::new(target)))
    }

    /// Opens a TCP connection to an endpoint of a service, with the default policy and one retry
    /// budget for all services. For another policy, a hash key or other settings build a
    /// [`Connector`].
    ///
    /// # Errors
    /// As [`Client::watch`], and [`Error::Call`] when no connection could be opened.
    pub async fn connect(&self, service: &str) -> Result<ServiceStream, Error> {
        let connector = self.get_or_build(&self.by_name.connectors, service, |client| {
            let balancer = client.balancer(service, Policy::default())?;
            let budget = Arc::clone(client.retry_budget());
            Ok(Connector::with(balancer, ConnectSettings::default(), budget).into())
        })?;
        Ok(connector.connect(&PickRequest::any()).await?)
    }

    fn get_or_build<T: Clone>(
        &self,
        built: &ByName<T>,
        name: &str,
        build: impl FnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let key = name.to_ascii_lowercase();
        let mut built = built.lock();
        if let Some(value) = built.get(&key) {
            return Ok(value.clone());
        }

        // The stored value keeps its client alive, so that client must not refer to the map.
        let mut detached = self.clone();
        detached.by_name = Arc::default();
        let value = build(&detached)?;
        Ok(built.entry(key).or_insert(value).clone())
    }
}
