//! Maps host names to services: `http://users/7` becomes a pick among the instances of `users`.
//!
//! For adapters of clients that only know URLs. Everything else names its service directly.

use std::collections::HashMap;

use crate::balance::{Balancer, BalancerSettings, Policy};
use crate::catalog::{Catalog, Snapshot};
use crate::client::Client;
use crate::error::Error;
use crate::name::host::is_single_label;
use crate::name::{DOMAIN, Selector, parse_host};

/// The suffix of service names in the registry's DNS.
const SUFFIX: &str = ".service.consul";

/// Finds the balancer of a service by host name.
///
/// A host is a service if it is a single label (`users`) except `localhost`, or names a service or
/// a prepared query as the registry's DNS does.
///
/// ```
/// use callboard::directory::Directory;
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
    own: HashMap<String, BalancerSettings>,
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
            own: HashMap::new(),
        }
    }

    /// Sets the default policy or complete settings.
    pub fn settings(mut self, settings: impl Into<BalancerSettings>) -> Self {
        self.settings = settings.into();
        self
    }

    /// Sets the policy or complete settings of one service.
    pub fn settings_of(mut self, service: &str, settings: impl Into<BalancerSettings>) -> Self {
        self.own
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
        let label =
            Some(host.strip_suffix(SUFFIX).unwrap_or(host)).filter(|label| is_single_label(label));
        label.or_else(|| (!host.contains(':') && parse_host(host, DOMAIN).is_ok()).then_some(host))
    }

    /// Refuses hash policies for an adapter that opens shared connections, which have no key.
    pub(crate) fn refuse_hashing(&self, adapter: &str) -> Result<(), Error> {
        let Some(hashing) = self.own.values().chain([&self.settings]).find(|settings| {
            settings.policy.may_hash() && !matches!(settings.policy, Policy::Custom { .. })
        }) else {
            return Ok(());
        };
        let reason = format!(
            "{adapter} does not support hashing ({}): it sees no requests",
            hashing.policy.name()
        );
        Err(Error::Config {
            setting: "policy",
            reason,
        })
    }

    /// Returns the balancer of a service. The balancer of an unknown service has no endpoint.
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub fn balancer(&self, service: &str) -> Result<Balancer, Error> {
        let selector = Selector::parse(service)?;
        let own = [service, &selector.service]
            .into_iter()
            .find_map(|name| self.own.get(&name.to_ascii_lowercase()));
        let service = &*selector.service;
        let settings = selector.narrow(own.unwrap_or(&self.settings).clone());
        match &self.source {
            Source::Client(client) => client.balancer(service, settings),
            Source::Fixed(catalog) => Ok(catalog
                .find(service, &settings)
                // Not stored, because names from URLs must not fill the catalog.
                .unwrap_or_else(|| Balancer::new(settings, Snapshot::empty(service).into()))),
        }
    }
}
