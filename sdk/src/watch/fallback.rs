//! Endpoints for a service while the registry has not responded since the start.
//!
//! The sources are, in this order: the cache file, DNS, and the static endpoints of the
//! configuration. The first one that has endpoints is used; [`Origin`] names it. `service_loop`
//! decides when the fallback is used. It ends permanently with the registry's first response,
//! because the last good response is in memory from then on.

#[cfg(feature = "dns")]
use std::time::Duration;
use std::time::SystemTime;

use callboard_proto::ServiceName;
use tokio::task::JoinHandle;
#[cfg(feature = "dns")]
use tokio::time::Instant;
use tracing::{info, warn};

use super::last_good_file::{LastGood, Store, StoreError};
use super::rows::endpoints;
use super::service_state::Origin;
use crate::endpoint::Endpoint;
use crate::error::chain;
#[cfg(feature = "dns")]
use crate::net::Resolver;

/// Minimum interval between two DNS lookups.
#[cfg(feature = "dns")]
const DNS_EVERY: Duration = Duration::from_secs(5);

/// The pending read of the cache file.
type Reading =
    JoinHandle<Result<Option<(LastGood, Result<Vec<Endpoint>, serde_json::Error>)>, StoreError>>;

/// Endpoints from one of the sources.
#[derive(Debug)]
pub(super) struct FallbackEndpoints {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) origin: Origin,
    /// The registry's index; 0 unless the endpoints are from the cache file.
    pub(super) index: u64,
    /// When the endpoints were current; none for static ones.
    pub(super) saved: Option<SystemTime>,
}

/// Resolves the endpoints of a service by DNS.
#[cfg(feature = "dns")]
#[derive(Debug, Clone)]
pub(crate) struct DnsSource {
    pub(crate) resolver: Resolver,
    /// The part of the name after the service, such as `service.consul`.
    pub(crate) domain: String,
}

/// The sources in their order.
#[derive(Debug)]
pub(crate) struct FallbackSource {
    service: ServiceName,
    store: Option<Store>,
    file: Option<Reading>,
    #[cfg(feature = "dns")]
    dns: Option<DnsSource>,
    #[cfg(feature = "dns")]
    resolved: Option<Instant>,
    static_endpoints: Vec<Endpoint>,
    used: Option<Origin>,
    accepts_empty: bool,
}

impl FallbackSource {
    pub(crate) fn new(
        service: ServiceName,
        store: Option<Store>,
        static_endpoints: Vec<Endpoint>,
    ) -> Self {
        Self {
            service,
            store,
            file: None,
            #[cfg(feature = "dns")]
            dns: None,
            #[cfg(feature = "dns")]
            resolved: None,
            static_endpoints,
            used: None,
            accepts_empty: false,
        }
    }

    /// Uses the cache file even if it lists no endpoint.
    pub(crate) fn accepting_empty(self) -> Self {
        Self {
            accepts_empty: true,
            ..self
        }
    }

    #[cfg(feature = "dns")]
    pub(crate) fn with_dns(mut self, dns: Option<DnsSource>) -> Self {
        self.dns = dns;
        self
    }

    /// Starts to read the cache file.
    pub(super) fn prepare(&mut self) {
        let Some(store) = self.store.clone() else {
            return;
        };
        self.file = Some(tokio::task::spawn_blocking(move || {
            let file = store.load()?;
            Ok(file.map(|file| {
                let rows = endpoints(&file.body);
                (file, rows)
            }))
        }));
    }

    /// Returns endpoints, if they may be better than what was returned before.
    pub(super) async fn find(&mut self) -> Option<FallbackEndpoints> {
        if self.used == Some(Origin::File) {
            return None;
        }
        // Read only once, because only the responses that this process saves change it.
        if let Some(reading) = self.file.take()
            && let Some(found) = self.read_file(reading).await
        {
            return self.use_source(found);
        }
        if let Some(found) = self.resolve().await {
            return self.use_source(found);
        }
        if self.used.is_none() && !self.static_endpoints.is_empty() {
            let endpoints = self.static_endpoints.clone();
            return self.use_source(FallbackEndpoints {
                endpoints,
                origin: Origin::Static,
                index: 0,
                saved: None,
            });
        }
        None
    }

    fn use_source(&mut self, found: FallbackEndpoints) -> Option<FallbackEndpoints> {
        if self.used != Some(found.origin) {
            info!(
                service = %self.service, origin = ?found.origin, endpoints = found.endpoints.len(),
                "no registry server responds; using endpoints from a fallback source"
            );
        }
        self.used = Some(found.origin);
        Some(found)
    }

    async fn read_file(&self, reading: Reading) -> Option<FallbackEndpoints> {
        match reading.await.ok()? {
            Ok(Some((file, Ok(endpoints)))) if self.accepts_empty || !endpoints.is_empty() => {
                Some(FallbackEndpoints {
                    endpoints,
                    origin: Origin::File,
                    index: file.index.0,
                    saved: Some(file.saved()),
                })
            }
            Ok(Some((_, Ok(_))) | None) => None,
            Ok(Some((_, Err(error)))) => {
                warn!(
                    service = %self.service,
                    error = %error,
                    "cache file contains no valid response; ignored"
                );
                None
            }
            Err(error) => {
                warn!(
                    service = %self.service,
                    error = chain(&error),
                    "cache file cannot be read; ignored"
                );
                None
            }
        }
    }

    #[cfg(feature = "dns")]
    async fn resolve(&mut self) -> Option<FallbackEndpoints> {
        let dns = self.dns.as_ref()?;
        let now = Instant::now();
        if self.resolved.is_some_and(|then| now - then < DNS_EVERY) {
            return None;
        }
        self.resolved = Some(now);
        let domain = dns.domain.trim_matches('.');
        let name = match super::prepared_query::query_of(&self.service) {
            Some(query) => format!(
                "{query}.query.{}.",
                domain.strip_prefix("service.").unwrap_or(domain)
            ),
            None => match callboard_proto::spill::split(self.service.as_str()) {
                (service, Some(datacenter)) => {
                    format!(
                        "{service}.service.{datacenter}.{}.",
                        domain.strip_prefix("service.").unwrap_or(domain)
                    )
                }
                (service, None) => format!("{service}.{domain}."),
            },
        };
        match dns.resolver.endpoints(&name).await {
            Ok(endpoints) => Some(FallbackEndpoints {
                endpoints,
                origin: Origin::Dns,
                index: 0,
                saved: Some(SystemTime::now()),
            }),
            Err(error) => {
                warn!(
                    service = %self.service,
                    name,
                    error = %error,
                    "DNS lookup of the fallback endpoints failed"
                );
                None
            }
        }
    }

    #[cfg(not(feature = "dns"))]
    #[allow(clippy::unused_async, reason = "the version with DNS is async")]
    async fn resolve(&mut self) -> Option<FallbackEndpoints> {
        None
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use callboard_proto::Index;

    use super::*;

    fn fallback(file: Option<Store>, static_endpoints: &[&str]) -> FallbackSource {
        let static_endpoints = static_endpoints
            .iter()
            .map(|id| Endpoint::new(id, "10.0.0.1", 80))
            .collect();
        let mut fallback =
            FallbackSource::new(ServiceName::parse("web").unwrap(), file, static_endpoints);
        fallback.prepare();
        fallback
    }

    const BODY: &[u8] = br#"[{"Node":{"Node":"n","Address":"10.0.0.1"},
        "Service":{"ID":"a","Service":"web","Port":1},"Checks":[]}]"#;

    #[tokio::test]
    async fn the_first_source_with_endpoints_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::new(folder.path(), "", "web");
        store
            .save(&LastGood::now(Index(7), Bytes::from_static(BODY)))
            .unwrap();
        let mut both = fallback(Some(store.clone()), &["x"]);
        let found = both.find().await.unwrap();
        assert_eq!(
            (found.origin, found.index, found.endpoints[0].id()),
            (Origin::File, 7, "a")
        );
        assert!(
            both.find().await.is_none(),
            "no source is better than the file"
        );
        // A file without endpoints is not used.
        store
            .save(&LastGood::now(Index(8), Bytes::from_static(b"[]")))
            .unwrap();
        let mut both = fallback(Some(store), &["x"]);
        let found = both.find().await.unwrap();
        assert_eq!(
            (found.origin, found.saved, found.endpoints[0].id()),
            (Origin::Static, None, "x")
        );
        assert!(both.find().await.is_none());
        assert!(fallback(None, &[]).find().await.is_none());
    }

    #[tokio::test]
    async fn a_damaged_cache_file_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::new(folder.path(), "", "web");
        store
            .save(&LastGood::now(Index(7), Bytes::from_static(BODY)))
            .unwrap();
        let whole = std::fs::read(store.path()).unwrap();
        let mut later = whole.clone();
        later[8] += 1;
        let mut flipped = whole.clone();
        flipped[whole.len() - 1] ^= 1;
        for damaged in [
            &whole[..whole.len() - 1],
            &whole[..10],
            &[],
            &later,
            &flipped,
            b"[]",
        ] {
            std::fs::write(store.path(), damaged).unwrap();
            assert!(store.load().is_err(), "{} bytes", damaged.len());
            let found = fallback(Some(store.clone()), &["x"]).find().await.unwrap();
            assert_eq!(found.origin, Origin::Static);
        }
    }
}
