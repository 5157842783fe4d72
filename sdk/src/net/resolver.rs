//! DNS: the addresses of a host, and the endpoints behind SRV records.
//!
//! With the feature `dns`, hickory queries the system's DNS servers or a given one, and knows SRV
//! records and TTLs; only this file uses it. Without the feature, `getaddrinfo` resolves hosts.
//! Nothing is cached here. Used for the registry's servers, for endpoints with a host name, and by
//! `watch` while no server responds.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "dns")]
use crate::endpoint::Endpoint;

/// Timeout of a lookup, including lookups that follow from it.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Resolves names.
#[derive(Clone, Debug)]
pub(crate) enum Resolver {
    /// Asks the system's DNS servers, and `getaddrinfo` for the hosts file and what they do not know.
    System,
    /// Asks only `getaddrinfo`, as the dialer does for an unresolved name.
    OfDialer,
    /// Asks this DNS server.
    #[cfg(feature = "dns")]
    At(SocketAddr),
}

/// The addresses of a host.
pub(crate) struct Resolved {
    /// At least one, without duplicates, IPv4 first.
    pub(crate) addresses: Vec<SocketAddr>,
    /// Zero if it is unknown.
    pub(crate) ttl: Duration,
}

impl Resolver {
    /// Returns the addresses of a host.
    ///
    /// # Errors
    /// When there is none, or no server responded in time.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> io::Result<Resolved> {
        let mut found = in_time(Box::pin(self.look_up(host, port))).await?;

        found.addresses.sort_unstable();
        found.addresses.dedup();
        if found.addresses.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{host} has no address"),
            ));
        }
        Ok(found)
    }

    async fn look_up(&self, host: &str, port: u16) -> io::Result<Resolved> {
        #[cfg(feature = "dns")]
        match self {
            Self::At(_) => return hickory::addresses(self, host, port).await,
            // The system may have further sources, such as mDNS. Its error is the one to report.
            Self::System if !hickory::is_in_hosts_file(host) => {
                if let Ok(resolved) = hickory::addresses(self, host, port).await {
                    return Ok(resolved);
                }
            }
            Self::System | Self::OfDialer => {}
        }

        Ok(Resolved {
            addresses: tokio::net::lookup_host((host, port)).await?.collect(),
            ttl: Duration::ZERO,
        })
    }

    /// Returns the endpoints of a name's SRV records with the best priority, each by its first
    /// address.
    ///
    /// # Errors
    /// When there is no usable record, or no server responded in time.
    #[cfg(feature = "dns")]
    pub(crate) async fn endpoints(&self, name: &str) -> io::Result<Vec<Endpoint>> {
        let resolver = Box::new(hickory::build(self)?);
        in_time(Box::pin(hickory::endpoints(&resolver, name))).await
    }
}

async fn in_time<T>(lookup: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    result.map_err(|_elapsed| {
        let reason = format!("no response from the DNS within {LOOKUP_TIMEOUT:?}");
        io::Error::new(io::ErrorKind::TimedOut, reason)
    })?
}

#[cfg(feature = "dns")]
mod hickory {
    //! Lookups with hickory.

    use std::collections::HashMap;
    use std::io;
    use std::net::{IpAddr, SocketAddr};
    use std::time::Instant;

    use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::Query;
    use hickory_resolver::proto::rr::{Name, RData, RecordType};
    use hickory_resolver::{Hosts, TokioResolver};

    use super::{LOOKUP_TIMEOUT, Resolved, Resolver};
    use crate::endpoint::Endpoint;

    /// Builds a resolver for one lookup, so that changes of the system's files take effect.
    pub(super) fn build(source: &Resolver) -> io::Result<TokioResolver> {
        let mut builder = match source {
            Resolver::At(server) => {
                TokioResolver::builder_with_config(only(*server), TokioRuntimeProvider::default())
            }
            Resolver::System | Resolver::OfDialer => {
                TokioResolver::builder_tokio().map_err(io::Error::other)?
            }
        };

        // Some servers never respond to AAAA. This leaves time to return the A records.
        let options = builder.options_mut();
        options.timeout = LOOKUP_TIMEOUT * 3 / 4;
        options.attempts = 0;
        options.cache_size = 0;
        builder.build().map_err(io::Error::other)
    }

    /// Unlike the system, hickory would still ask the DNS for such a name: with the search domains,
    /// and for the other family of addresses.
    pub(super) fn is_in_hosts_file(host: &str) -> bool {
        let (Ok(hosts), Ok(name)) = (Hosts::from_system(), Name::from_ascii(host)) else {
            return false;
        };
        [RecordType::A, RecordType::AAAA]
            .map(|kind| Query::query(name.clone(), kind))
            .iter()
            .any(|query| hosts.lookup_static_host(query).is_some())
    }

    fn only(server: SocketAddr) -> ResolverConfig {
        let connections =
            [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
                connection.port = server.port();
                connection
            });
        let server = NameServerConfig::new(server.ip(), true, connections.into());
        ResolverConfig::from_name_servers(vec![server])
    }

    pub(super) async fn addresses(
        source: &Resolver,
        host: &str,
        port: u16,
    ) -> io::Result<Resolved> {
        let found = build(source)?
            .lookup_ip(host)
            .await
            .map_err(io::Error::other)?;
        Ok(Resolved {
            addresses: found.iter().map(|ip| SocketAddr::new(ip, port)).collect(),
            ttl: found
                .valid_until()
                .saturating_duration_since(Instant::now()),
        })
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
