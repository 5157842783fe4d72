//! `/v1/health/…`: instances with their checks, and checks by node, service or status.

use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_node::catalog::{instance_checks, service_entry};
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::query::{ReadOptions, SLOTS_PARAM, passing};
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use callboard_proto::{Check, CheckStatus, Index, Instance, Node, NodeName, ServiceName};
use callboard_registry::{Registry, Topic};

use crate::blocking_query::{common_key, read};
use crate::central_config::CentralConfig;
use crate::change_stream::version;
use crate::question::{Answer, BlockingQuery, SeeRow, StreamedQuery};
use crate::reply::{Failure, Response, encode};
use crate::request::Call;
use crate::route::{Route, get};
use crate::route_schema::*;
use crate::row_filter::{
    can_read_check, can_read_instance, filter, has_meta, has_tags, node_name, service_index, service_name,
    service_rows, service_topics, sort_near, tags,
};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/health/service/",
        operations: &[get("List the instances of a service with their checks", |call| Box::pin(service(call)))
            .copied(|call, datacenter| Ok(Arc::new(service_query(call, false, datacenter)?)))
            .of("service")
            .with(&[READ, FILTER, NODES, TAGS, PASSING, CENTRAL])
            .returns(schema_of::<Vec<ServiceEntry>>())],
    },
    Route {
        path: "/v1/health/connect/",
        operations: &[get("List the mesh proxies of a service with their checks", |call| Box::pin(connect(call)))
            .copied(|call, datacenter| Ok(Arc::new(service_query(call, true, datacenter)?)))
            .of("service")
            .with(&[READ, FILTER, NODES, TAGS, PASSING, CENTRAL])
            .returns(schema_of::<Vec<ServiceEntry>>())],
    },
    Route {
        path: "/v1/health/node/",
        operations: &[get("List the checks on a node", |call| Box::pin(node(call)))
            .of("node")
            .with(&[READ, FILTER])
            .returns(schema_of::<Vec<HealthCheck>>())],
    },
    Route {
        path: "/v1/health/checks/",
        operations: &[get("List the checks of a service", |call| Box::pin(checks_of_service(call)))
            .of("service")
            .with(&[READ, FILTER, NODES])
            .returns(schema_of::<Vec<HealthCheck>>())],
    },
    Route {
        path: "/v1/health/state/",
        operations: &[get("List the checks with a status", |call| Box::pin(state(call)))
            .of("state")
            .with(&[READ, FILTER, NODES])
            .returns(schema_of::<Vec<HealthCheck>>())],
    },
];

/// The instances of a service with their checks.
#[derive(Clone)]
struct ServiceHealth {
    name: ServiceName,
    tags: Vec<String>,
    /// Whether only mesh proxies of the service are wanted.
    connect: bool,
    passing: bool,
    /// Whether the response includes the instances' ordinals.
    slots: bool,
    central: CentralConfig,
    options: ReadOptions,
    filter: Arc<Filter<ServiceEntry>>,
    datacenter: Text,
    pretty: bool,
}

impl ServiceHealth {
    /// The instances that the query and the caller's permissions select.
    fn selected<'a>(
        &'a self,
        registry: &'a Registry,
        access: &'a Access,
    ) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Instance>)> {
        service_rows(registry, &self.name, self.connect).filter(|(node, instance)| self.selects(access, node, instance))
    }

    fn selects(&self, access: &Access, node: &Node, instance: &Instance) -> bool {
        can_read_instance(access, node, instance)
            && has_tags(instance, &self.tags)
            && has_meta(node, &self.options.node_meta)
    }

    /// Merged settings and the order by distance can change without the rows.
    fn has_rows(&self) -> bool {
        self.central != CentralConfig::Merged && self.options.near.is_none()
    }

    fn visit(&self, registry: &Registry, node: &Arc<Node>, instance: &Arc<Instance>, see: &mut SeeRow<'_>) {
        let checks = instance_checks(registry, node, instance).map(|check| check.modified.0);
        let slot = self.slot(registry, node, instance).map_or(0, |slot| u64::from(slot) + 1);
        let version = version([node.modified.0, instance.modified.0, slot].into_iter().chain(checks));
        see(&[node.name.as_str(), instance.id.as_str()], version, &|| {
            self.show(registry, node, instance, |_| {}).map(|entry| encode(&entry, false))
        });
    }

    fn slot(&self, registry: &Registry, node: &Node, instance: &Instance) -> Option<u32> {
        if self.slots { registry.slot(&node.name, instance) } else { None }
    }

    /// The row of an instance; `None` if its checks or the filter exclude it.
    fn show(
        &self,
        registry: &Registry,
        node: &Arc<Node>,
        instance: &Arc<Instance>,
        merge: impl FnOnce(&mut ServiceEntry),
    ) -> Option<ServiceEntry> {
        let mut entry = service_entry(registry, node, instance, &self.datacenter);
        merge(&mut entry);
        entry.service.slot = self.slot(registry, node, instance);
        let excluded = self.passing && entry.checks.iter().any(|check| check.status != CheckStatus::Passing);
        (!excluded && self.filter.matches(&entry)).then_some(entry)
    }
}

impl BlockingQuery for ServiceHealth {
    fn topics(&self) -> Vec<Topic> {
        self.central.topics(service_topics(&self.name, self.connect))
    }

    fn index(&self, registry: &Registry) -> Index {
        self.central.index(registry, service_index(registry, &self.name, self.connect))
    }

    fn key(&self) -> Option<String> {
        let kind = if self.connect { "health-connect" } else { "health" };
        let mut key = common_key(kind, self.name.as_str(), &self.options, self.pretty);
        if self.passing {
            key.push_str("\nP");
        }
        if self.slots {
            key.push_str("\nS");
        }
        self.central.mark(&mut key);
        for tag in &self.tags {
            key.push_str("\nt");
            key.push_str(tag);
        }
        Some(key)
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn rows(&self, registry: &Registry, access: &Access, see: &mut SeeRow<'_>) -> bool {
        if self.has_rows() {
            self.selected(registry, access).for_each(|(node, instance)| self.visit(registry, node, instance, see));
        }
        self.has_rows()
    }

    fn rows_since(&self, index: Index, registry: &Registry, access: &Access, see: &mut SeeRow<'_>) -> bool {
        let service = registry.service_row(&self.name).filter(|_| self.has_rows() && !self.connect);
        let Some(changed) = service.and_then(|service| service.changed_since(index)) else { return false };
        for (name, id) in changed {
            // The node may have returned with its name in another case, and the instance may belong to another service.
            let node = registry.node(name).filter(|node| node.name == *name);
            let instance =
                registry.instance(name, id.as_str()).filter(|row| row.service.folded() == self.name.folded());
            match node.zip(instance).filter(|(node, instance)| self.selects(access, node, instance)) {
                Some((node, instance)) => self.visit(registry, node, instance, see),
                None => see(&[name.as_str(), id.as_str()], 0, &|| None),
            }
        }
        true
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let mut merger = self.central.merger(registry);
        let mut entries: Vec<ServiceEntry> = self
            .selected(registry, access)
            .filter_map(|(node, instance)| {
                self.show(registry, node, instance, |entry| merger.merge(&instance.kind, &mut entry.service.proxy))
            })
            .collect();
        sort_near(registry, &self.options, &mut entries, |entry| &entry.node.node);
        Answer::Json(encode(&entries, self.pretty))
    }
}

async fn service(call: &Call<'_>) -> Result<Response, Failure> {
    service_health(call, false).await
}

fn service_query(call: &Call<'_>, connect: bool, datacenter: &str) -> Result<ServiceHealth, Failure> {
    let options = call.read_options()?;
    Ok(ServiceHealth {
        name: service_name(call.argument("Missing service name")?)?,
        tags: tags(call),
        connect,
        passing: passing(&call.params)?,
        slots: !connect && call.params.has(SLOTS_PARAM),
        central: CentralConfig::of(call),
        filter: filter(&options)?,
        datacenter: datacenter.into(),
        pretty: call.pretty(),
        options,
    })
}

async fn service_health(call: &Call<'_>, connect: bool) -> Result<Response, Failure> {
    let question = service_query(call, connect, call.api.datacenter())?;
    read(call, &question.options, &question).await
}

/// The mesh proxies of a service.
async fn connect(call: &Call<'_>) -> Result<Response, Failure> {
    service_health(call, true).await
}

/// A list of checks.
#[derive(Clone)]
struct CheckList {
    which: Which,
    options: ReadOptions,
    filter: Arc<Filter<HealthCheck>>,
    pretty: bool,
}

#[derive(Clone)]
enum Which {
    Node(NodeName),
    Service(ServiceName),
    State(Option<CheckStatus>),
    Nothing,
}

impl BlockingQuery for CheckList {
    fn topics(&self) -> Vec<Topic> {
        if self.options.node_meta.is_empty() { vec![Topic::Checks] } else { vec![Topic::Checks, Topic::Nodes] }
    }

    fn index(&self, registry: &Registry) -> Index {
        if self.options.node_meta.is_empty() {
            registry.checks_index()
        } else {
            registry.checks_index().max(registry.nodes_index())
        }
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn rows(&self, registry: &Registry, access: &Access, see: &mut SeeRow<'_>) -> bool {
        if self.options.near.is_some() {
            return false;
        }
        for check in self.selected(registry, access) {
            let shown = || Some(HealthCheck::of(check)).filter(|check| self.filter.matches(check));
            see(&[check.node.as_str(), check.id.as_str()], check.modified.0, &|| {
                shown().map(|check| encode(&check, false))
            });
        }
        true
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let shown = self.selected(registry, access).map(|check| HealthCheck::of(check));
        let mut checks: Vec<HealthCheck> = shown.filter(|check| self.filter.matches(check)).collect();
        sort_near(registry, &self.options, &mut checks, |check| &check.node);
        Answer::Json(encode(&checks, self.pretty))
    }
}

impl CheckList {
    /// The checks that the query and the caller's permissions select.
    fn selected<'a>(&'a self, registry: &'a Registry, access: &'a Access) -> impl Iterator<Item = &'a Arc<Check>> {
        let meta = &self.options.node_meta;
        let on_wanted_node =
            move |check: &Check| meta.is_empty() || registry.node(&check.node).is_some_and(|node| has_meta(node, meta));
        let rows: Box<dyn Iterator<Item = &'a Arc<Check>> + 'a> = match &self.which {
            Which::Node(name) => Box::new(registry.checks_on(name)),
            Which::Service(name) => Box::new(
                registry.service(name).flat_map(|(node, instance)| registry.checks_of(&node.name, &instance.id)),
            ),
            Which::State(status) => {
                let status = *status;
                Box::new(registry.checks().filter(move |check| status.is_none_or(|status| check.status == status)))
            }
            Which::Nothing => Box::new(std::iter::empty()),
        };
        rows.filter(move |check| on_wanted_node(check) && can_read_check(access, check))
    }
}

async fn list(call: &Call<'_>, which: Which) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let question = CheckList { which, filter: filter(&options)?, pretty: call.pretty(), options };
    read(call, &question.options, &question).await
}

async fn node(call: &Call<'_>) -> Result<Response, Failure> {
    let name = node_name(call.argument("Missing node name")?)?;
    list(call, Which::Node(name)).await
}

async fn checks_of_service(call: &Call<'_>) -> Result<Response, Failure> {
    let name = service_name(call.argument("Missing service name")?)?;
    list(call, Which::Service(name)).await
}

async fn state(call: &Call<'_>) -> Result<Response, Failure> {
    let which = match call.argument("Missing check state")? {
        "any" => Which::State(None),
        text => text.parse().map_or(Which::Nothing, |status| Which::State(Some(status))),
    };
    list(call, which).await
}
