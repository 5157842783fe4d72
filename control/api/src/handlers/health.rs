//! `/v1/health/…`: instances with their checks, and checks by node, service or status.

use std::sync::Arc;

use callboard_cluster::acl::{Access, of_check};
use callboard_diagnosis::problems::CheckCondition;
use callboard_node::catalog::{instance_checks, service_entry, watched_entry};
use callboard_node::problems::check_conditions;
use callboard_proto::acl::Level;
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::query::{ReadOptions, SLOTS_PARAM, passing};
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::filter::Filter;
use callboard_proto::{Check, CheckStatus, Index, Instance, Node, NodeName, ServiceName};
use callboard_registry::{CheckRow, InstanceRow, Registry, Topic, is_many};

use crate::query::{Query, SeeRow};
use crate::read::central_config::CentralConfig;
use crate::read::change_stream::version;
use crate::read::row_filter::{
    ServiceSelection, can_read_check, filter, has_meta, node_name, service_name, sort_near,
};
use crate::request::call::Call;
use crate::response::reply::{Failure, encode};
use crate::route::schema::*;
use crate::route::{Mark, Route, query};

pub(crate) const ROUTES: &[Route] = &[
    query(
        "/v1/health/service/{service}",
        "List the instances of a service with their checks",
        |call, options| service(call, options, false),
    )
    .marked(Mark::Copied)
    .with(&[READ, FILTER, NODES, TAGS, PASSING, CENTRAL])
    .returns(schema_of::<Vec<ServiceEntry>>())
    .marked(Mark::Addresses),
    query(
        "/v1/health/connect/{service}",
        "List the mesh proxies of a service with their checks",
        |call, options| service(call, options, true),
    )
    .marked(Mark::Copied)
    .with(&[READ, FILTER, NODES, TAGS, PASSING, CENTRAL])
    .returns(schema_of::<Vec<ServiceEntry>>())
    .marked(Mark::Addresses),
    query("/v1/health/node/{node}", "List the checks on a node", node)
        .with(&[READ, FILTER])
        .returns(schema_of::<Vec<HealthCheck>>()),
    query(
        "/v1/health/checks/{service}",
        "List the checks of a service",
        checks_of_service,
    )
    .with(&[READ, FILTER, NODES])
    .returns(schema_of::<Vec<HealthCheck>>()),
    query(
        "/v1/health/state/{state}",
        "List the checks with a status",
        state,
    )
    .with(&[READ, FILTER, NODES])
    .returns(schema_of::<Vec<HealthCheck>>()),
    query(
        "/v1/health/conditions",
        "List the phase and the cause of each check with a fault",
        |_call, _options| Ok(Query::json(vec![Topic::Checks], check_conditions)),
    )
    .with(&[READ])
    .returns(schema_of::<Vec<CheckCondition>>())
    .marked(Mark::Extension),
];

/// The instances of a service with their checks.
struct ServiceHealth {
    selection: Arc<ServiceSelection>,
    passing: bool,
    /// Whether the rows have what only Callboard's own clients read.
    is_watched: bool,
    filter: Arc<Filter<ServiceEntry>>,
}

impl ServiceHealth {
    /// Shows a change stream the row of one instance. Its version changes with its node, its checks
    /// and its ordinal too.
    fn visit(
        &self,
        registry: &Registry,
        access: &Access,
        (node, instance): (&Arc<Node>, &Arc<InstanceRow>),
        see: &mut SeeRow<'_>,
    ) {
        let checks = instance_checks(registry, node, instance).map(|check| check.modified.0);
        let slot = self
            .slot(registry, node, instance)
            .map_or(0, |slot| u64::from(slot) + 1);
        let version = version(
            [node.modified.0, instance.modified.0, slot]
                .into_iter()
                .chain(checks),
        );
        see(
            &[node.name.as_str(), instance.id.as_str()],
            version,
            &|| {
                self.show(registry, access, (node, instance), |_| {})
                    .map(|entry| encode(&entry, false))
            },
        );
    }

    fn slot(&self, registry: &Registry, node: &Node, instance: &Instance) -> Option<u32> {
        if self.is_watched && !self.selection.connect {
            registry.slot(&node.name, instance)
        } else {
            None
        }
    }

    /// The row of an instance; `None` if its checks or the filter exclude it.
    fn show(
        &self,
        registry: &Registry,
        access: &Access,
        (node, instance): (&Arc<Node>, &Arc<InstanceRow>),
        merge: impl FnOnce(&mut ServiceEntry),
    ) -> Option<WatchedEntry> {
        let mut entry = service_entry(registry, node, instance, &self.selection.datacenter);
        let checks = instance_checks(registry, node, instance);
        for (shown, check) in entry.checks.iter_mut().zip(checks) {
            reveal_to_writer(shown, check, access);
        }
        merge(&mut entry);
        entry.service.slot = self.slot(registry, node, instance);
        let entry = if self.is_watched {
            watched_entry(registry, node, instance, entry)
        } else {
            entry.into()
        };

        let excluded = self.passing
            && entry
                .checks
                .iter()
                .any(|check| check.status != CheckStatus::Passing);
        (!excluded && self.filter.matches(&entry.entry)).then_some(entry)
    }

    /// Passes the rows of the response to `see`, for a change stream to compare: all of them, or
    /// only those that changed `since` an index. Returns false if it cannot tell them; see
    /// [`Query::rows`].
    fn rows(
        &self,
        registry: &Registry,
        access: &Access,
        since: Option<Index>,
        see: &mut SeeRow<'_>,
    ) -> bool {
        let wanted = &self.selection;
        // Merged central settings and the order by distance can change although no row does, so
        // comparing rows would miss such a change.
        if wanted.central == CentralConfig::Merged || wanted.options.near.is_some() {
            return false;
        }

        let Some(index) = since else {
            wanted
                .rows(registry, access)
                .for_each(|row| self.visit(registry, access, row, see));
            return true;
        };

        // The registry tracks the changed instances of a service, but not its proxies.
        let service = registry
            .service_row(&wanted.name)
            .filter(|_| !wanted.connect);
        let Some(changed) = service.and_then(|service| service.changed_since(index)) else {
            return false;
        };
        for (name, id) in changed {
            // The node may have returned with its name in another case, and the instance may belong
            // to another service.
            let node = registry.node(name).filter(|node| node.name == *name);
            let instance = registry
                .instance(name, id.as_str())
                .filter(|row| row.service.folded() == wanted.name.folded());
            match node
                .zip(instance)
                .filter(|(node, instance)| wanted.selects(access, node, instance))
            {
                Some(row) => self.visit(registry, access, row, see),
                // A row without an encoding has left the response.
                None => see(&[name.as_str(), id.as_str()], 0, &|| None),
            }
        }
        true
    }
}

fn service(call: &Call<'_>, options: ReadOptions, connect: bool) -> Result<Query, Failure> {
    let selection = ServiceSelection::of(call, options, connect)?;
    let health = Arc::new(ServiceHealth {
        selection: selection.clone(),
        passing: passing(&call.params)?,
        is_watched: call.params.has(SLOTS_PARAM),
        filter: filter(&selection.options)?,
    });

    let for_rows = health.clone();
    let query = selection.query(move |registry, access| {
        let mut merger = health.selection.central.merger(registry);
        let shown = health
            .selection
            .rows(registry, access)
            .filter_map(|(node, instance)| {
                health.show(registry, access, (node, instance), |entry| {
                    merger.merge(&instance.kind, &mut entry.service.proxy);
                })
            });
        let mut entries: Vec<WatchedEntry> = shown.collect();
        sort_near(registry, &health.selection.options, &mut entries, |entry| {
            &entry.node.node
        });
        entries
    });
    let query = query
        .with_rows(move |registry, access, since, see| for_rows.rows(registry, access, since, see));

    // Which proxies have changed is not tracked, so their rows would be kept in vain.
    Ok(if connect {
        query
    } else {
        query.ordered_by(instance_key)
    })
}

/// Instances are listed by the folded name of their node, and then by id. The name as it is shown
/// comes last, because a node may leave and return in another case.
fn instance_key(node_and_id: &[&str]) -> String {
    let node = node_and_id[0];
    let id = node_and_id[1];
    // No name has a control character, so a name comes before those that begin with it.
    let mut key = [node, id, node].join("\0");
    key[..node.len()].make_ascii_lowercase();
    key
}

/// A check as a caller may see it.
pub(super) fn shown_check(check: &Check, access: &Access) -> HealthCheck {
    let mut shown = HealthCheck::of(check);
    reveal_to_writer(&mut shown, check, access);
    shown
}

/// A definition may have a password or a token. A program that runs the check needs them, and may
/// write the check.
fn reveal_to_writer(shown: &mut HealthCheck, check: &Check, access: &Access) {
    let (resource, name) = of_check(check);
    if !check.shown_definition.is_empty() && access.may(resource, name, Level::Write) {
        shown.reveal(check);
    }
}

/// A list of checks.
struct CheckList {
    which: Which,
    options: ReadOptions,
    filter: Arc<Filter<HealthCheck>>,
}

enum Which {
    Node(NodeName),
    Service(ServiceName),
    State(Option<CheckStatus>),
    Nothing,
}

impl Which {
    fn is_large(&self, registry: &Registry) -> bool {
        match self {
            Which::Node(name) => registry.is_large(&Topic::Node(name.folded())),
            Which::Service(name) => registry.is_large(&Topic::Service(name.folded())),
            Which::State(None | Some(CheckStatus::Passing)) => registry.is_large(&Topic::Checks),
            Which::State(Some(status)) => is_many(registry.checks_with(*status)),
            Which::Nothing => false,
        }
    }
}

impl CheckList {
    fn show(&self, check: &Check, access: &Access) -> Option<HealthCheck> {
        Some(shown_check(check, access)).filter(|check| self.filter.matches(check))
    }

    /// The checks that the query and the caller's permissions select.
    fn selected<'a>(
        &'a self,
        registry: &'a Registry,
        access: &'a Access,
    ) -> impl Iterator<Item = &'a Arc<CheckRow>> {
        let meta = &self.options.node_meta;
        let on_wanted_node = move |check: &Check| {
            meta.is_empty()
                || registry
                    .node(&check.node)
                    .is_some_and(|node| has_meta(node, meta))
        };

        let rows: Box<dyn Iterator<Item = &'a Arc<CheckRow>> + 'a> = match &self.which {
            Which::Node(name) => Box::new(registry.checks_on(name)),
            Which::Service(name) => Box::new(
                registry
                    .service(name)
                    .flat_map(|(node, instance)| registry.checks_of(&node.name, &instance.id)),
            ),
            Which::State(None) => Box::new(registry.checks()),
            Which::State(Some(status)) => registry.checks_with(*status),
            Which::Nothing => Box::new(std::iter::empty()),
        };
        rows.filter(move |check| on_wanted_node(check) && can_read_check(access, check))
    }
}

/// Builds the query that lists health checks. `which` selects those of a node, of a service, or
/// with a status.
fn list(options: ReadOptions, which: Which) -> Result<Query, Failure> {
    // Changes of nodes matter only to a selection by their metadata.
    let topics = if options.node_meta.is_empty() {
        vec![Topic::Checks]
    } else {
        vec![Topic::Checks, Topic::Nodes]
    };
    let read_topics = match &which {
        Which::Node(name) => vec![Topic::Node(name.folded())],
        Which::Service(name) => vec![Topic::Service(name.folded())],
        Which::State(_) | Which::Nothing => topics.clone(),
    };

    let list = Arc::new(CheckList {
        which,
        filter: filter(&options)?,
        options,
    });
    let stream_list = list.clone();
    let query = Query::json(topics, move |registry, access| {
        let mut checks: Vec<_> = list
            .selected(registry, access)
            .filter_map(|check| list.show(check, access))
            .collect();
        sort_near(registry, &list.options, &mut checks, |check| &check.node);
        checks
    });

    // The query has the index of all checks, but may read only those of one node or service.
    let sized_list = stream_list.clone();
    let query = query
        .shared()
        .woken_by(move |_| read_topics.clone())
        .large_if(move |registry| sized_list.which.is_large(registry));
    Ok(query.with_rows(move |registry, access, since, see| {
        // A change stream can compare the checks one by one, except with `?near`, whose order can
        // change although no check does. Which checks changed `since` an index is not tracked.
        if stream_list.options.near.is_some() || since.is_some() {
            return false;
        }
        for check in stream_list.selected(registry, access) {
            let encoded = || Some(encode(&stream_list.show(check, access)?, false));
            see(
                &[check.node.as_str(), check.id.as_str()],
                check.modified.0,
                &encoded,
            );
        }
        true
    }))
}

fn node(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    list(
        options,
        Which::Node(node_name(call.argument("Missing node name")?)?),
    )
}

fn checks_of_service(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    list(
        options,
        Which::Service(service_name(call.argument("Missing service name")?)?),
    )
}

fn state(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let which = match call.argument("Missing check state")? {
        "any" => Which::State(None),
        text => text
            .parse()
            .map_or(Which::Nothing, |status| Which::State(Some(status))),
    };
    list(options, which)
}
