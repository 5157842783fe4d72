//! DNS: the addresses of a host, and the endpoints behind SRV records.
//!
//! With the feature `dns`, hickory queries the system's DNS servers or a given one, and knows SRV
//! records; only this file uses it. Without the feature, `getaddrinfo` resolves hosts. Nothing is
//! cached. Used for the registry's servers, and by `watch` while no server responds.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "dns")]
use hickory_resolver::TokioResolver;

#[cfg(feature = "dns")]
use crate::endpoint::Endpoint;

/// Timeout of a lookup, including lookups that follow from it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Resolves names.
#[derive(Clone)]
pub(crate) struct Resolver {
    #[cfg(feature = "dns")]
    hickory: Option<TokioResolver>,
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    /// Builds a resolver that uses the system's DNS servers. Without a readable `/etc/resolv.conf`
    /// it uses `getaddrinfo`.
    pub(crate) fn system() -> Self {
        Self {
            #[cfg(feature = "dns")]
            hickory: hickory::system(),
        }
    }

    /// Builds a resolver that uses `getaddrinfo`, as the dialer does for an unresolved name.
    pub(crate) fn of_dialer() -> Self {
        Self {
            #[cfg(feature = "dns")]
            hickory: None,
        }
    }

    /// Builds a resolver that uses the given DNS server.
    #[cfg(feature = "dns")]
    pub(crate) fn at(server: SocketAddr) -> Self {
        Self {
            hickory: hickory::at(server),
        }
    }

    /// Returns all addresses of a host without duplicates, IPv4 first.
    ///
    /// # Errors
    /// When there is none, or no server responded in time.
    pub(crate) async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut found = tokio::time::timeout(TIMEOUT, self.look_up(host, port))
            .await
            .map_err(|_elapsed| io::ErrorKind::TimedOut)??;

        found.sort_unstable();
        found.dedup();
        if found.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{host} has no address"),
            ));
        }
        Ok(found)
    }

    async fn look_up(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        #[cfg(feature = "dns")]
        if let Some(hickory) = &self.hickory {
            return hickory::addresses(hickory, host, port).await;
        }
        Ok(tokio::net::lookup_host((host, port)).await?.collect())
    }

    /// Returns the endpoints of a name's SRV records with the best priority, each by its first
    /// address.
    ///
    /// # Errors
    /// When there is no usable record, or no server responded in time.
    #[cfg(feature = "dns")]
    pub(crate) async fn endpoints(&self, name: &str) -> io::Result<Vec<Endpoint>> {
        let Some(hickory) = &self.hickory else {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "no DNS server configured",
            ));
        };

        tokio::time::timeout(TIMEOUT, hickory::endpoints(hickory, name))
            .await
            .map_err(|_elapsed| io::ErrorKind::TimedOut)?
    }
}

#[cfg(feature = "dns")]
mod hickory {
    //! Lookups with hickory.

    use std::collections::HashMap;
    use std::io;
    use std::net::{IpAddr, SocketAddr};
    use std::time::Duration;

    use hickory_resolver::config::{
        ConnectionConfig, NameServerConfig, ResolverConfig, ResolverOpts,
    };
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::rr::RData;
    use hickory_resolver::{Resolver, TokioResolver};

    use crate::endpoint::Endpoint;

    fn set_options(options: &mut ResolverOpts) {
        // This is the time for one request to one server. The caller limits the total time.
        options.timeout = Duration::from_millis(700);
        // Lookups are repeated because something failed, and a cached response could be the cause.
        options.cache_size = 0;
    }

    pub(super) fn system() -> Option<TokioResolver> {
        let mut builder = TokioResolver::builder_tokio().ok()?;
        set_options(builder.options_mut());
        builder.build().ok()
    }

    pub(super) fn at(server: SocketAddr) -> Option<TokioResolver> {
        let connections =
            [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
                connection.port = server.port();
                connection
            });
        let server = NameServerConfig::new(server.ip(), true, connections.into());
        let config = ResolverConfig::from_name_servers(vec![server]);
        let mut builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        set_options(builder.options_mut());
        builder.build().ok()
    }

    pub(super) async fn addresses(
        resolver: &TokioResolver,
        host: &str,
        port: u16,
    ) -> io::Result<Vec<SocketAddr>> {
        let found = resolver.lookup_ip(host).await.map_err(io::Error::other)?;
        Ok(found.iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    /// Discovers a service by DNS, as a fallback while the registry is unreachable. Returns an
    /// endpoint for each SRV record of `name` that has the best priority and whose target has an
    /// address.
    pub(super) async fn endpoints(
        resolver: &TokioResolver,
        name: &str,
    ) -> io::Result<Vec<Endpoint>> {
        let response = resolver.srv_lookup(name).await.map_err(io::Error::other)?;

        // A server may add the addresses of the targets, which saves a lookup for each.
        let mut srv_records = Vec::new();
        let mut addresses: HashMap<String, IpAddr> = HashMap::new();
        for record in response.answers().iter().chain(response.additionals()) {
            match &record.data {
                RData::SRV(srv) => srv_records.push(srv),
                RData::A(ipv4) => {
                    addresses.insert(record.name.to_string(), ipv4.0.into());
                }
                // IPv4 takes precedence.
                RData::AAAA(ipv6) => {
                    let target = record.name.to_string();
                    addresses.entry(target).or_insert(ipv6.0.into());
                }
                _ => {}
            }
        }

        // The lowest number is the best priority (RFC 2782).
        let best_priority = srv_records.iter().map(|srv| srv.priority).min();
        srv_records.retain(|srv| Some(srv.priority) == best_priority);

        let mut endpoints = Vec::new();
        for srv in srv_records {
            let target = srv.target.to_string();
            let ip = match addresses.get(&target) {
                Some(ip) => Some(*ip),
                None => first_address(resolver, &target).await,
            };
            // A target that cannot be resolved must not hide the others.
            let Some(ip) = ip else { continue };

            // An endpoint with a weight of zero would never be picked.
            let weight = u32::from(srv.weight.max(1));
            let id = format!("{target}:{}", srv.port);
            endpoints.push(Endpoint::new(&id, &ip.to_string(), srv.port).weighted(weight, weight));
        }

        if endpoints.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{name} has no SRV record with an address"),
            ));
        }
        Ok(endpoints)
    }

    async fn first_address(resolver: &TokioResolver, host: &str) -> Option<IpAddr> {
        resolver.lookup_ip(host).await.ok()?.iter().next()
    }
}
