//! Finds the rows that this node's registry lacks. A client agent has a server find them. While no
//! server responds, it serves the last rows, unless the DNS token or its permissions have changed
//! since.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use callboard_proto::acl::rows::SecretHash;
use callboard_proto::dns::Lookup;
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use tracing::debug;

use super::lookup::Finder;
use super::message::{ForeignLookup, FoundIn, Question, RowsByType};
use super::options::DnsOptions;

/// The maximum number of names whose last rows are remembered.
const REMEMBERED_MAX: usize = 4096;
/// How many servers are asked.
const TRIES: u32 = 2;

/// Asks servers.
pub(crate) struct Remote {
    finder: Finder,
    last: Mutex<Cache<Name, LastRows>>,
}

/// A lookup, and what it means in the other datacenter that it names.
type Name = (Lookup, Option<Lookup>);

/// The DNS token, and the fingerprint of its permissions.
type Permissions = (SecretHash, Option<String>);

/// The last response for a name.
struct LastRows {
    rows: Arc<RowsByType>,
    asked: Instant,
    permissions: Permissions,
}

impl Remote {
    pub(super) fn new(finder: Finder) -> Remote {
        Remote {
            finder,
            last: Mutex::new(Cache::new(REMEMBERED_MAX)),
        }
    }

    /// Whether this node's registry lacks the rows for a name.
    pub(super) fn has_missing_rows(&self, lookup: &Lookup) -> bool {
        match lookup {
            Lookup::Address(_) | Lookup::Unknown | Lookup::OutsideDomain => false,
            Lookup::ForeignDatacenter { .. } => true,
            // Until the first contact with a leader, a name that is not found waits for it.
            _ => {
                self.finder.cluster.is_client_agent()
                    || (!self.finder.acl.is_informed() && self.finder.cluster.is_server())
            }
        }
    }

    /// Looks up a DNS name for which this node's registry may not suffice. A server searches by
    /// itself, also in other datacenters; a client agent asks a server.
    ///
    /// Returns `None` if the lookup fails, unless a client agent remembers an earlier result.
    pub(super) async fn find(
        &self,
        options: &DnsOptions,
        name: &str,
        client: IpAddr,
    ) -> Option<Arc<RowsByType>> {
        // A name of another datacenter is parsed a second time, as that one would parse it.
        let lookup = options.zone.lookup(name).lookup;
        let there = match &lookup {
            Lookup::ForeignDatacenter { datacenter } => {
                Some(options.zone.in_datacenter(datacenter).lookup(name).lookup)
            }
            _ => None,
        };
        let foreign = ForeignLookup {
            lookup: there.clone(),
            translates_addresses: options.translates_addresses,
        };
        let question = Question {
            lookup: lookup.clone(),
            only_passing: options.only_passing,
            service_ttl: options.settings.service_ttl.clone(),
            client,
        };
        let token = self.finder.acl.dns_token();

        // A server need not remember results: it keeps copies of the services of other datacenters
        // for an outage.
        if self.finder.cluster.is_server() {
            let rows = self
                .finder
                .find(question, foreign, &token, options.node.as_ref())
                .await;
            return (rows.place != FoundIn::Unreachable).then(|| Arc::new(rows));
        }

        // A client agent asks a server, and keeps the response for a time when none responds.
        let question = postcard::to_allocvec(&(question, foreign)).ok()?;
        let lookup = &(lookup, there);

        for _ in 0..TRIES {
            // Remembered rows are served only under the same permissions. Those are noted before
            // the request, so that a change during it invalidates the rows.
            let asked = Instant::now();
            let permissions = self.permissions();
            let rows = self.finder.cluster.look_up(&token, &question).await;
            let rows = rows.map_err(|error| error.to_string());
            match rows.and_then(|rows| RowsByType::decode(&rows).map_err(|error| error.to_string()))
            {
                Ok(rows) if rows.place == FoundIn::Unreachable => break,
                Ok(rows) => {
                    let rows = Arc::new(rows);
                    self.remember(
                        lookup,
                        LastRows {
                            rows: rows.clone(),
                            asked,
                            permissions,
                        },
                    );
                    return Some(rows);
                }
                Err(reason) => debug!(reason, "a server did not look up a name"),
            }
        }
        self.remembered(lookup)
    }

    /// Keeps the rows for a name, unless a later request has had its response already.
    fn remember(&self, lookup: &Name, new: LastRows) {
        let mut all = self.last.lock();
        if all.get(lookup).is_none_or(|last| last.asked <= new.asked) {
            all.insert(lookup.clone(), new);
        }
    }

    /// The last rows for a name. Those for a tag leave out the instances that the whole service has
    /// lost since.
    fn remembered(&self, lookup: &Name) -> Option<Arc<RowsByType>> {
        let permissions = self.permissions();
        let all = self.last.lock();
        let last = all
            .get(lookup)
            .filter(|last| last.permissions == permissions)?;

        if let Lookup::Service {
            service,
            tag: Some(_),
        } = &lookup.0
            && let Some(whole) = all.get(&(
                Lookup::Service {
                    service: service.clone(),
                    tag: None,
                },
                None,
            ))
            && whole.asked > last.asked
        {
            return Some(Arc::new(last.rows.still_in(&whole.rows)));
        }
        Some(last.rows.clone())
    }

    fn permissions(&self) -> Permissions {
        let token = self.finder.acl.dns_token();
        (
            token.hash(),
            self.finder
                .acl
                .access_or_none(&self.finder.cluster.registry(), &token)
                .fingerprint()
                .map(str::to_owned),
        )
    }
}
