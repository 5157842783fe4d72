//! On a client agent without a copy of the registry: has a server find the rows for a name. While no server responds,
//! the last rows are served, unless the DNS token or its permissions have changed since.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use callboard_cluster::Cluster;
use callboard_cluster::acl::Acl;
use callboard_proto::acl::rows::SecretHash;
use callboard_proto::dns::Lookup;
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use tracing::debug;

use super::message::{Question, RowsByType};
use super::options::DnsOptions;

/// The maximum number of names whose last rows are remembered.
const REMEMBERED_MAX: usize = 4096;
/// How many servers are asked.
const TRIES: u32 = 2;

/// Asks servers.
pub(crate) struct Remote {
    cluster: Cluster,
    acl: Arc<Acl>,
    last: Mutex<Cache<Lookup, LastRows>>,
}

/// The DNS token, and the fingerprint of its permissions.
type Rights = (SecretHash, Option<String>);

/// The last response for a name.
struct LastRows {
    rows: Arc<RowsByType>,
    asked: Instant,
    rights: Rights,
}

impl Remote {
    pub(super) fn new(cluster: Cluster, acl: Arc<Acl>) -> Remote {
        Remote { cluster, acl, last: Mutex::new(Cache::new(REMEMBERED_MAX)) }
    }

    /// Whether a server has to be asked for the rows of a name.
    pub(super) fn knows_more(lookup: &Lookup) -> bool {
        !matches!(
            lookup,
            Lookup::Address(_) | Lookup::ForeignDatacenter { .. } | Lookup::Unknown | Lookup::OutsideDomain
        )
    }

    /// The rows for a name; `None` if no server responds and the name was not looked up before.
    pub(super) async fn find(&self, options: &DnsOptions, lookup: &Lookup, client: IpAddr) -> Option<Arc<RowsByType>> {
        let question = Question {
            lookup: lookup.clone(),
            only_passing: options.only_passing,
            service_ttl: options.settings.service_ttl.clone(),
            client,
        };
        let question = postcard::to_allocvec(&question).ok()?;
        let token = self.acl.dns_token();
        for _ in 0..TRIES {
            let (asked, rights) = (Instant::now(), self.rights());
            let rows = self.cluster.look_up(&token, &question).await;
            let rows = rows.map_err(|error| error.to_string());
            match rows.and_then(|rows| RowsByType::decode(&rows).map_err(|error| error.to_string())) {
                Ok(rows) => {
                    let rows = Arc::new(rows);
                    let mut last = self.last.lock();
                    if last.get(lookup).is_none_or(|last| last.asked <= asked) {
                        last.insert(lookup.clone(), LastRows { rows: rows.clone(), asked, rights });
                    }
                    return Some(rows);
                }
                Err(reason) => debug!(reason, "a server did not look up a name"),
            }
        }
        self.remembered(lookup)
    }

    /// The last rows for a name. Those for a tag leave out the instances that the whole service has lost since.
    fn remembered(&self, lookup: &Lookup) -> Option<Arc<RowsByType>> {
        let rights = self.rights();
        let all = self.last.lock();
        let last = all.get(lookup).filter(|last| last.rights == rights)?;
        if let Lookup::Service { service, tag: Some(_) } = lookup
            && let Some(whole) = all.get(&Lookup::Service { service: service.clone(), tag: None })
            && whole.asked > last.asked
        {
            return Some(Arc::new(last.rows.still_in(&whole.rows)));
        }
        Some(last.rows.clone())
    }

    fn rights(&self) -> Rights {
        let token = self.acl.dns_token();
        (token.hash(), self.acl.access_or_none(&self.cluster.registry(), &token).fingerprint().map(str::to_owned))
    }
}
