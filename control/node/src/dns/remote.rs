//! On a client agent without a copy of the registry: has a server find the rows for a name. While no server responds,
//! the last rows are served.

use std::net::IpAddr;
use std::sync::Arc;

use callboard_cluster::Cluster;
use callboard_cluster::acl::Acl;
use callboard_proto::dns::Lookup;
use quick_cache::sync::Cache;
use tracing::debug;

use super::message::{FoundRows, Question};
use super::options::DnsOptions;

/// The maximum number of names whose last rows are remembered.
const REMEMBERED_MAX: usize = 4096;
/// How many servers are asked.
const TRIES: u32 = 2;

/// Asks servers.
pub(crate) struct Remote {
    cluster: Cluster,
    acl: Arc<Acl>,
    last: Cache<Lookup, Arc<FoundRows>>,
}

impl Remote {
    pub(super) fn new(cluster: Cluster, acl: Arc<Acl>) -> Remote {
        Remote { cluster, acl, last: Cache::new(REMEMBERED_MAX) }
    }

    /// Whether a server has to be asked for the rows of a name.
    pub(super) fn knows_more(lookup: &Lookup) -> bool {
        !matches!(
            lookup,
            Lookup::Address(_) | Lookup::ForeignDatacenter { .. } | Lookup::Unknown | Lookup::OutsideDomain
        )
    }

    /// The rows for a name; `None` if no server responds and the name was not looked up before.
    pub(super) async fn find(&self, options: &DnsOptions, lookup: &Lookup, client: IpAddr) -> Option<Arc<FoundRows>> {
        let question = Question {
            lookup: lookup.clone(),
            only_passing: options.only_passing,
            service_ttl: options.settings.service_ttl.clone(),
            client,
        };
        let question = postcard::to_allocvec(&question).ok()?;
        let token = self.acl.dns_token();
        for _ in 0..TRIES {
            let rows = self.cluster.look_up(&token, &question).await;
            let rows = rows.map_err(|error| error.to_string());
            match rows.and_then(|rows| postcard::from_bytes::<FoundRows>(&rows).map_err(|error| error.to_string())) {
                Ok(rows) => {
                    let rows = Arc::new(rows);
                    self.last.insert(lookup.clone(), rows.clone());
                    return Some(rows);
                }
                Err(reason) => debug!(reason, "a server did not look up a name"),
            }
        }
        self.last.get(lookup)
    }
}
