//! Follows the services that rules name before any call needs them, and drops the copies that
//! are not read.

use std::time::Duration;

use callboard_proto::config_entry::{ConfigEntry, EntryKind, ServiceResolver};
use callboard_proto::{ServiceName, spill};
use callboard_registry::prepared_query::failover_order;
use callboard_registry::{Registry, Topic};
use futures_util::future::BoxFuture;

use super::handle::{Copies, Entry};

/// How long a copy is kept after its last read.
const RETENTION: Duration = Duration::from_hours(72);
/// The same for a service without instances.
const EMPTY_RETENTION: Duration = Duration::from_mins(10);
/// How often unread copies are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

impl Copies {
    /// Runs until the node stops.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                () = self.keep() => {}
                () = self.inform_siblings() => {}
            }
        })
    }

    /// Keeps the set of copies in line with the rules and the links.
    async fn keep(&self) {
        let mut rules = self
            .0
            .cluster
            .hub()
            .subscribe(&[Topic::Queries, Topic::Config(EntryKind::ServiceResolver)]);
        let mut links = self.links().subscribe();
        loop {
            // The copies that rules name are held until the next round, and so never expire.
            let known = self.datacenters();
            let named = named(&self.0.cluster.registry(), self.links().own(), &known).into_iter();
            let _held: Vec<_> = named
                .filter_map(|(datacenter, service)| {
                    self.follow(&datacenter, &ServiceName::parse(&service).ok()?)
                })
                .collect();

            self.discard_expired();

            tokio::select! {
                () = self.0.stop.cancelled() => return,
                _ = links.changed() => {}
                () = rules.changed(), if !known.is_empty() => {}
                () = tokio::time::sleep(SWEEP_INTERVAL), if !known.is_empty() => {}
            }
        }
    }

    /// Discards the copies that have long not been read, and those of unknown datacenters.
    fn discard_expired(&self) {
        let is_over = |_: &_, entry: &mut Entry| {
            is_unread(entry) || self.links().status(&entry.copy.datacenter).is_none()
        };
        for (_, entry) in self.0.entries.lock().extract_if(.., is_over) {
            self.discard(&entry);
        }
    }
}

fn is_unread(entry: &Entry) -> bool {
    let has_instances = entry.copy.state.borrow().instances() > 0;
    let retention = if has_instances {
        RETENTION
    } else {
        EMPTY_RETENTION
    };
    !entry.is_held()
        && entry
            .copy
            .last_read
            .lock()
            .elapsed()
            .is_ok_and(|time| time > retention)
}

/// Lists the pairs of datacenter and service to which resolvers and prepared queries can lead, so
/// that this server can keep its copies of those services.
fn named(registry: &Registry, own_datacenter: &str, known: &[String]) -> Vec<(String, String)> {
    let mut named = Vec::new();
    // A query template is skipped: its service is known only when it is executed.
    for wanted in registry
        .queries()
        .map(|row| &row.definition.service)
        .filter(|wanted| !wanted.service.contains("${"))
    {
        named.extend(
            failover_order(wanted, known)
                .into_iter()
                .map(|datacenter| (datacenter, wanted.service.clone())),
        );
    }

    for row in registry.configs(EntryKind::ServiceResolver) {
        if let ConfigEntry::Resolver(resolver) = &*row.entry {
            let or_resolved_service = |service: String| {
                if service.is_empty() {
                    resolver.name.clone()
                } else {
                    service
                }
            };
            named.extend(
                targets(resolver, own_datacenter).map(|(datacenter, service)| {
                    (
                        datacenter.to_ascii_lowercase(),
                        or_resolved_service(service),
                    )
                }),
            );
        }
    }
    named
}

/// The datacenters and services to which a resolver leads the callers in `own`.
fn targets(resolver: &ServiceResolver, own: &str) -> impl Iterator<Item = (String, String)> {
    let subsets = resolver.failover.keys().map(String::as_str).chain([""]);
    let failovers = subsets
        .flat_map(move |subset| spill::failover(resolver, subset, own))
        .map(|to| (to.datacenter, to.service));
    failovers.chain(
        resolver
            .redirect
            .clone()
            .map(|to| (to.datacenter, to.service)),
    )
}
