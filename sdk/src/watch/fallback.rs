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
type FileRead = JoinHandle<Result<Option<CacheFile>, StoreError>>;

/// The response in a cache file, and the result of decoding it.
#[derive(Debug)]
struct CacheFile {
    response: LastGood,
    endpoints: Result<Vec<Endpoint>, serde_json::Error>,
}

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

#[cfg(feature = "dns")]
impl DnsSource {
    /// Returns the absolute name under which Consul's DNS interface lists a service.
    fn name_of(&self, service: &ServiceName) -> String {
        let domain = self.domain.trim_matches('.');
        // The names of prepared queries and of remote services do not end in `service.consul`.
        let root = domain.strip_prefix("service.").unwrap_or(domain);

        if let Some(query) = super::prepared_query::query_of(service) {
            let name = query.name;
            return match query.datacenter {
                Some(datacenter) => format!("{name}.query.{datacenter}.{root}."),
                None => format!("{name}.query.{root}."),
            };
        }
        match callboard_proto::spill::split(service.as_str()) {
            (service, Some(datacenter)) => format!("{service}.service.{datacenter}.{root}."),
            (service, None) => format!("{service}.{domain}."),
        }
    }
}

/// The sources in their order.
#[derive(Debug)]
pub(crate) struct FallbackSource {
    service: ServiceName,
    store: Option<Store>,
    file: Option<FileRead>,
    #[cfg(feature = "dns")]
    dns: Option<DnsSource>,
    #[cfg(feature = "dns")]
    last_lookup: Option<Instant>,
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
            last_lookup: None,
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
            let Some(response) = store.load()? else {
                return Ok(None);
            };
            Ok(Some(CacheFile {
                endpoints: endpoints(&response.body),
                response,
            }))
        }));
    }

    /// Returns endpoints, if they may be better than what was returned before.
    pub(super) async fn find(&mut self) -> Option<FallbackEndpoints> {
        // No source is better than the file.
        if self.used == Some(Origin::File) {
            return None;
        }

        // The file is read only once, because only the responses that this process saves change it.
        if let Some(read) = self.file.take()
            && let Some(found) = self.read_file(read).await
        {
            return self.use_source(found);
        }

        if let Some(found) = self.resolve().await {
            return self.use_source(found);
        }

        // Static endpoints never change, and must not replace an earlier response of DNS.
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

    /// Returns the endpoints that an earlier run saved in the cache file, for a start while the
    /// registry does not respond. `read` is the task that reads the file.
    ///
    /// Returns `None`, so that the next source is tried, if the file is missing or damaged, or if
    /// it lists no endpoint and `accepts_empty` is not set.
    async fn read_file(&self, read: FileRead) -> Option<FallbackEndpoints> {
        // The task itself fails only if it panics or the runtime shuts down.
        let file = match read.await.ok()? {
            Ok(file) => file?,
            Err(error) => {
                warn!(
                    service = %self.service,
                    error = chain(&error),
                    "cache file cannot be read; ignored"
                );
                return None;
            }
        };

        let endpoints = match file.endpoints {
            Ok(endpoints) => endpoints,
            Err(error) => {
                warn!(
                    service = %self.service,
                    error = %error,
                    "cache file contains no valid response; ignored"
                );
                return None;
            }
        };
        if endpoints.is_empty() && !self.accepts_empty {
            return None;
        }

        Some(FallbackEndpoints {
            endpoints,
            origin: Origin::File,
            index: file.response.index.0,
            saved: Some(file.response.saved()),
        })
    }

    /// Looks the service up in DNS. None if DNS is not configured, was asked recently, or fails.
    #[cfg(feature = "dns")]
    async fn resolve(&mut self) -> Option<FallbackEndpoints> {
        let dns = self.dns.as_ref()?;

        // Every failed query of the registry leads here, and the first retries follow quickly.
        let now = Instant::now();
        if self.last_lookup.is_some_and(|then| now - then < DNS_EVERY) {
            return None;
        }
        self.last_lookup = Some(now);

        let name = dns.name_of(&self.service);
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
    #[expect(clippy::unused_async, reason = "the version with DNS is async")]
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
