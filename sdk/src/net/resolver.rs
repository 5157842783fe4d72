//! DNS: the addresses of a host, and the endpoints behind SRV records.
//!
//! `getaddrinfo` decides which addresses a host has, as it does for every other program. With the
//! feature `dns`, hickory adds their TTL and SRV records, and can ask a given server; only this file
//! uses it. Nothing is cached here. Used for the registry's servers, for endpoints with a host name,
//! and by `watch` while no server responds.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

#[cfg(feature = "dns")]
use crate::endpoint::Endpoint;

/// After this time a lookup by the system is given up. Its own limits are usually lower: it waits
/// 5 s for each silent name server, twice.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a lookup by hickory, including lookups that follow from it.
#[cfg(feature = "dns")]
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Resolves names.
#[derive(Clone, Debug)]
pub(crate) enum Resolver {
    /// Asks the system.
    System,
    /// Asks this DNS server.
    #[cfg(feature = "dns")]
    At(SocketAddr),
}

impl Resolver {
    /// Returns the addresses of a host: at least one, without duplicates, IPv4 first.
    ///
    /// # Errors
    /// When there is none, or no server responded in time.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut found: Vec<SocketAddr> = match self {
            Self::System => in_time(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, port)))
                .await?
                .collect(),
            #[cfg(feature = "dns")]
            Self::At(_) => {
                let lookup = Box::pin(hickory::addresses(self, host));
                let (ips, _ttl) = in_time(QUERY_TIMEOUT, lookup).await?;
                ips.into_iter()
                    .map(|ip| SocketAddr::new(ip, port))
                    .collect()
            }
        };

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

    /// Returns for how long the addresses of a host are valid, which the system does not tell. None
    /// unless the DNS gives one of these addresses too.
    #[cfg(feature = "dns")]
    pub(crate) async fn ttl(&self, host: &str, addresses: &[SocketAddr]) -> Option<Duration> {
        if hickory::is_in_hosts_file(host) {
            return None;
        }

        let lookup = Box::pin(hickory::addresses(self, host));
        let (ips, ttl) = in_time(QUERY_TIMEOUT, lookup).await.ok()?;
        let is_same_name = addresses.iter().any(|address| ips.contains(&address.ip()));
        is_same_name.then_some(ttl)
    }

    /// Returns the endpoints of a name's SRV records with the best priority, each by its first
    /// address.
    ///
    /// # Errors
    /// When there is no usable record, or no server responded in time.
    #[cfg(feature = "dns")]
    pub(crate) async fn endpoints(&self, name: &str) -> io::Result<Vec<Endpoint>> {
        let resolver = Box::new(hickory::build(self)?);
        in_time(QUERY_TIMEOUT, Box::pin(hickory::endpoints(&resolver, name))).await
    }
}

async fn in_time<T>(limit: Duration, lookup: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = tokio::time::timeout(limit, lookup).await;
    result.map_err(|_elapsed| {
        let reason = format!("no response from the DNS within {limit:?}");
        io::Error::new(io::ErrorKind::TimedOut, reason)
    })?
}

#[cfg(feature = "dns")]
mod hickory {
    //! Lookups with hickory.

    use std::collections::HashMap;
    use std::io;
    use std::net::{IpAddr, SocketAddr};
    use std::time::{Duration, Instant};

    use hickory_resolver::config::{
        ConnectionConfig, NameServerConfig, ResolverConfig, ServerOrderingStrategy,
    };
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::Query;
    use hickory_resolver::proto::rr::{Name, RData, RecordType};
    use hickory_resolver::{Hosts, TokioResolver};

    use super::{QUERY_TIMEOUT, Resolver};
    use crate::endpoint::Endpoint;

    /// Builds a resolver for one lookup, so that changes of the system's files take effect.
    pub(super) fn build(source: &Resolver) -> io::Result<TokioResolver> {
        let mut builder = match source {
            Resolver::At(server) => {
                TokioResolver::builder_with_config(only(*server), TokioRuntimeProvider::default())
            }
            Resolver::System => TokioResolver::builder_tokio().map_err(io::Error::other)?,
        };

        // Some servers never respond to AAAA. This leaves time to return the A records.
        let options = builder.options_mut();
        options.timeout = QUERY_TIMEOUT * 3 / 4;
        options.attempts = 0;
        options.cache_size = 0;

        // As the system does. A later server may be a public one, which must not see private names.
        options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
        options.num_concurrent_reqs = 1;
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

    /// Returns the addresses of a host, and their TTL.
    pub(super) async fn addresses(
        source: &Resolver,
        host: &str,
    ) -> io::Result<(Vec<IpAddr>, Duration)> {
        let found = build(source)?
            .lookup_ip(host)
            .await
            .map_err(io::Error::other)?;
        let ttl = found
            .valid_until()
            .saturating_duration_since(Instant::now());
        Ok((found.iter().collect(), ttl))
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
