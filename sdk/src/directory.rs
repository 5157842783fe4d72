//! Maps host names to services: `http://users/7` becomes a pick among the instances of `users`.
//!
//! For adapters of clients that only know URLs. Everything else names its service directly.

use std::collections::HashMap;

use crate::balance::{Balancer, BalancerSettings};
use crate::client::Client;
use crate::error::Error;
use crate::name::host::is_single_label;
use crate::name::{DOMAIN, Selector, parse_host};
use crate::snapshot::Snapshot;
use crate::watch::fixed_catalog::Catalog;

/// The suffix of service names in the registry's DNS.
const SUFFIX: &str = ".service.consul";

/// Finds the balancer of a service by host name.
///
/// A host is a service if it is a single label (`users`) except `localhost`, or names a service or
/// a prepared query as the registry's DNS does.
///
/// ```
/// use callboard::Directory;
///
/// assert_eq!(Directory::service_of("users"), Some("users"));
/// assert_eq!(Directory::service_of("users.service.consul"), Some("users"));
/// assert_eq!(
///     Directory::service_of("v2.users.service.consul"),
///     Some("v2.users.service.consul")
/// );
/// for other in [
///     "localhost",
///     "127.0.0.1",
///     "[::1]",
///     "example.com",
///     "web-1.node.consul",
/// ] {
///     assert_eq!(Directory::service_of(other), None);
/// }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Directory {
    source: Source,
    settings: BalancerSettings,
    // Settings of single services, by lower-case name.
    by_service: HashMap<String, BalancerSettings>,
}

#[derive(Debug, Clone)]
enum Source {
    Client(Client),
    Fixed(Catalog),
}

impl From<&Client> for Directory {
    /// Uses services of the registry. Each is watched from its first use.
    fn from(client: &Client) -> Self {
        Self::new(Source::Client(client.clone()))
    }
}

impl From<&Catalog> for Directory {
    /// Uses services of a catalog that the program fills.
    fn from(catalog: &Catalog) -> Self {
        Self::new(Source::Fixed(catalog.clone()))
    }
}

impl Directory {
    fn new(source: Source) -> Self {
        Self {
            source,
            settings: BalancerSettings::default(),
            by_service: HashMap::new(),
        }
    }

    /// Sets the default policy or complete settings.
    pub fn settings(mut self, settings: impl Into<BalancerSettings>) -> Self {
        self.settings = settings.into();
        self
    }

    /// Sets the policy or complete settings of one service.
    pub fn settings_of(mut self, service: &str, settings: impl Into<BalancerSettings>) -> Self {
        self.by_service
            .insert(service.to_ascii_lowercase(), settings.into());
        self
    }

    /// Returns the service that a host names, if it is one.
    #[must_use]
    pub fn service_of(host: &str) -> Option<&str> {
        let host = host.strip_suffix('.').unwrap_or(host);
        if callboard_proto::ports::split(host).1.is_some() {
            return Some(host);
        }

        let label = host.strip_suffix(SUFFIX).unwrap_or(host);
        if is_single_label(label) {
            return Some(label);
        }

        // A name with a tag or a datacenter, or that of a prepared query, stays whole.
        let is_catalog_name = !host.contains(':') && parse_host(host, DOMAIN).is_ok();
        is_catalog_name.then_some(host)
    }

    /// Refuses hash policies for an adapter that opens shared connections, which have no key.
    #[cfg(feature = "hyper")]
    pub(crate) fn refuse_hashing(&self, adapter: &str) -> Result<(), Error> {
        let hash_policy = self
            .by_service
            .values()
            .chain([&self.settings])
            .map(|settings| &settings.policy)
            .find(|policy| {
                policy.may_hash() && !matches!(policy, crate::balance::Policy::Custom { .. })
            });
        let Some(policy) = hash_policy else {
            return Ok(());
        };

        let reason = format!(
            "{adapter} does not support hashing ({}): it sees no requests",
            policy.name()
        );
        Err(Error::Config {
            setting: "policy",
            reason,
        })
    }

    /// Returns a number that changes when balancers from [`Self::balancer`] stop getting updates.
    #[cfg(feature = "reqwest")]
    pub(crate) fn generation(&self) -> u64 {
        match &self.source {
            Source::Client(client) => client.generation(),
            Source::Fixed(_) => 0,
        }
    }

    /// Returns the balancer of a service. The balancer of an unknown service has no endpoint.
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub fn balancer(&self, service: &str) -> Result<Balancer, Error> {
        let selector = Selector::parse(service)?;

        // Settings for the exact name, such as one with a tag, come before those of its service.
        let settings = [service, &selector.service]
            .into_iter()
            .find_map(|name| self.by_service.get(&name.to_ascii_lowercase()))
            .unwrap_or(&self.settings);
        let settings = selector.narrow(settings.clone());

        let service = &*selector.service;
        match &self.source {
            Source::Client(client) => client.balancer(service, settings),
            Source::Fixed(catalog) => Ok(catalog
                .find(service, &settings)
                // Not stored, because names from URLs must not fill the catalog.
                .unwrap_or_else(|| Balancer::new(settings, Snapshot::empty(service).into()))),
        }
    }
}
