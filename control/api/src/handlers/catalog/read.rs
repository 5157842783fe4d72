//! `/v1/catalog/…`: reads of nodes, services and instances, healthy or not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::catalog::{CatalogNode, CatalogNodeServices, CatalogService, NodeService, NodeShown};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use callboard_proto::{Index, Node, NodeName, ServiceName};
use callboard_registry::{Registry, Topic};

use crate::blocking_query::{common_key, read};
use crate::central_config::CentralConfig;
use crate::question::{Answer, BlockingQuery, SeeRow, StreamedQuery};
use crate::read_headers::stamp_cache;
use crate::reply::{Failure, Response, encode, json};
use crate::request::Call;
use crate::route::{Route, get, ready};
use crate::route_schema::*;
use crate::row_filter::{
    can_read_instance, can_read_node, filter, has_meta, has_tags, node_name, service_index, service_name, service_rows,
    service_topics, sort_near, tags,
};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/catalog/datacenters",
        operations: &[get("List datacenters", |call| ready(datacenters(call)))
            .local()
            .returns(schema_of::<Vec<Text>>())],
    },
    Route {
        path: "/v1/catalog/nodes",
        operations: &[get("List nodes", |call| Box::pin(nodes(call)))
            .with(&[READ, FILTER, NODES])
            .returns(schema_of::<Vec<NodeShown>>())],
    },
    Route {
        path: "/v1/catalog/services",
        operations: &[get("List service names with their tags", |call| Box::pin(services(call)))
            .with(&[READ, FILTER, NODES])
            .returns(schema_of::<BTreeMap<Text, Vec<Text>>>())],
    },
    Route {
        path: "/v1/catalog/service/",
        operations: &[get("List the instances of a service", |call| Box::pin(service(call)))
            .copied(|call, datacenter| Ok(Arc::new(service_query(call, false, datacenter)?)))
            .of("service")
            .with(&[READ, FILTER, NODES, TAGS, CENTRAL])
            .returns(schema_of::<Vec<CatalogService>>())],
    },
    Route {
        path: "/v1/catalog/connect/",
        operations: &[get("List the mesh proxies of a service", |call| Box::pin(connect(call)))
            .copied(|call, datacenter| Ok(Arc::new(service_query(call, true, datacenter)?)))
            .of("service")
            .with(&[READ, FILTER, NODES, TAGS, CENTRAL])
            .returns(schema_of::<Vec<CatalogService>>())],
    },
    Route {
        path: "/v1/catalog/node/",
        operations: &[get("Read a node with its instances, by id", |call| Box::pin(node(call)))
            .of("node")
            .with(&[READ, FILTER])
            .returns(schema_of::<Option<CatalogNode>>())],
    },
    Route {
        path: "/v1/catalog/node-services/",
        operations: &[get("Read a node with a list of its instances", |call| Box::pin(node_services(call)))
            .of("node")
            .with(&[READ, FILTER, CENTRAL])
            .returns(schema_of::<CatalogNodeServices>())],
    },
];

fn datacenters(call: &Call<'_>) -> Result<Response, Failure> {
    let others = call.api.links.all().into_iter().map(|link| link.datacenter);
    let names: Vec<String> = std::iter::once(call.api.datacenter().to_string()).chain(others).collect();
    let mut response = json(&names, call.pretty());
    if call.params.has("cached") {
        stamp_cache(&mut response, call);
    }
    Ok(response)
}

#[derive(Clone)]
struct Nodes {
    options: ReadOptions,
    filter: Arc<Filter<NodeShown>>,
    datacenter: Text,
    pretty: bool,
}

impl Nodes {
    fn selected<'a>(&'a self, registry: &'a Registry, access: &'a Access) -> impl Iterator<Item = &'a Arc<Node>> {
        registry.nodes().filter(|node| can_read_node(access, node) && has_meta(node, &self.options.node_meta))
    }
}

impl BlockingQuery for Nodes {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Nodes]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.nodes_index()
    }

    fn key(&self) -> Option<String> {
        Some(common_key("nodes", "", &self.options, self.pretty))
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn rows(&self, registry: &Registry, access: &Access, see: &mut SeeRow<'_>) -> bool {
        // The order by distance can change without the rows.
        if self.options.near.is_some() {
            return false;
        }
        for node in self.selected(registry, access) {
            let shown = || Some(NodeShown::of(node, &self.datacenter)).filter(|node| self.filter.matches(node));
            see(&[node.name.as_str()], node.modified.0, &|| shown().map(|node| encode(&node, false)));
        }
        true
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let mut nodes: Vec<NodeShown> = self
            .selected(registry, access)
            .map(|node| NodeShown::of(node, &self.datacenter))
            .filter(|node| self.filter.matches(node))
            .collect();
        sort_near(registry, &self.options, &mut nodes, |node| &node.node);
        Answer::Json(encode(&nodes, self.pretty))
    }
}

async fn nodes(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let datacenter = call.api.datacenter().clone();
    let question = Nodes { filter: filter(&options)?, datacenter, pretty: call.pretty(), options };
    read(call, &question.options, &question).await
}

#[derive(Clone)]
struct Services {
    options: ReadOptions,
    filter: Arc<Filter<CatalogService>>,
    datacenter: Text,
    pretty: bool,
}

impl Services {
    /// Whether the response depends on node rows.
    fn needs_nodes(&self) -> bool {
        !self.options.node_meta.is_empty() || self.options.filter.is_some() || self.options.peer.is_some()
    }
}

impl BlockingQuery for Services {
    fn topics(&self) -> Vec<Topic> {
        if self.needs_nodes() { vec![Topic::Services, Topic::Nodes] } else { vec![Topic::Services] }
    }

    fn index(&self, registry: &Registry) -> Index {
        if self.needs_nodes() {
            registry.services_index().max(registry.nodes_index())
        } else {
            registry.services_index()
        }
    }

    fn key(&self) -> Option<String> {
        Some(common_key("services", "", &self.options, self.pretty))
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let mut services: BTreeMap<&ServiceName, BTreeSet<&Text>> = BTreeMap::new();
        for row in registry.services().filter(|row| access.allows(Resource::Service, row.name.as_str(), Level::Read)) {
            for (node, instance) in registry.members(row) {
                let shown = !self.needs_nodes()
                    || (can_read_node(access, node)
                        && has_meta(node, &self.options.node_meta)
                        && self.filter.matches(&CatalogService::of(node, instance, &self.datacenter)));
                if shown {
                    services.entry(&row.name).or_default().extend(instance.tags.iter());
                }
            }
        }
        Answer::Json(encode(&services, self.pretty))
    }
}

async fn services(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let datacenter = call.api.datacenter().clone();
    let question = Services { filter: filter(&options)?, datacenter, pretty: call.pretty(), options };
    read(call, &question.options, &question).await
}

#[derive(Clone)]
struct ServiceNodes {
    name: ServiceName,
    tags: Vec<String>,
    /// Whether only mesh proxies of the service are wanted.
    connect: bool,
    central: CentralConfig,
    options: ReadOptions,
    filter: Arc<Filter<CatalogService>>,
    datacenter: Text,
    pretty: bool,
}

impl BlockingQuery for ServiceNodes {
    fn topics(&self) -> Vec<Topic> {
        self.central.topics(service_topics(&self.name, self.connect))
    }

    fn index(&self, registry: &Registry) -> Index {
        self.central.index(registry, service_index(registry, &self.name, self.connect))
    }

    fn key(&self) -> Option<String> {
        let kind = if self.connect { "catalog-connect" } else { "catalog" };
        let mut key = common_key(kind, self.name.as_str(), &self.options, self.pretty);
        for tag in &self.tags {
            key.push_str("\nt");
            key.push_str(tag);
        }
        self.central.mark(&mut key);
        Some(key)
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let mut merger = self.central.merger(registry);
        let mut services: Vec<CatalogService> = service_rows(registry, &self.name, self.connect)
            .filter(|(node, instance)| can_read_instance(access, node, instance))
            .filter(|(node, instance)| has_tags(instance, &self.tags) && has_meta(node, &self.options.node_meta))
            .map(|(node, instance)| {
                let mut shown = CatalogService::of(node, instance, &self.datacenter);
                merger.merge(&instance.kind, &mut shown.service_proxy);
                shown
            })
            .filter(|service| self.filter.matches(service))
            .collect();
        sort_near(registry, &self.options, &mut services, |service| &service.node);
        Answer::Json(encode(&services, self.pretty))
    }
}

fn service_query(call: &Call<'_>, connect: bool, datacenter: &str) -> Result<ServiceNodes, Failure> {
    let options = call.read_options()?;
    Ok(ServiceNodes {
        name: service_name(call.argument("Missing service name")?)?,
        tags: tags(call),
        connect,
        central: CentralConfig::of(call),
        filter: filter(&options)?,
        datacenter: datacenter.into(),
        pretty: call.pretty(),
        options,
    })
}

async fn service_nodes(call: &Call<'_>, connect: bool) -> Result<Response, Failure> {
    let question = service_query(call, connect, call.api.datacenter())?;
    read(call, &question.options, &question).await
}

async fn service(call: &Call<'_>) -> Result<Response, Failure> {
    service_nodes(call, false).await
}

async fn connect(call: &Call<'_>) -> Result<Response, Failure> {
    service_nodes(call, true).await
}

/// A node with its instances, as a map or as a list.
#[derive(Clone)]
struct OneNode {
    name: NodeName,
    as_list: bool,
    /// Only the list supports merged settings.
    central: CentralConfig,
    options: ReadOptions,
    filter: Arc<Filter<NodeService>>,
    datacenter: Text,
    pretty: bool,
}

impl BlockingQuery for OneNode {
    fn topics(&self) -> Vec<Topic> {
        self.central.topics(vec![Topic::Nodes, Topic::Services])
    }

    fn index(&self, registry: &Registry) -> Index {
        self.central.index(registry, registry.nodes_index().max(registry.services_index()))
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        let local = self.options.peer.is_none();
        let node = registry.node(&self.name).filter(|node| local && can_read_node(access, node));
        let shown = node.is_some();
        let node = node.map(|node| NodeShown::of(node, &self.datacenter));
        let mut merger = self.central.merger(registry);
        let services = registry
            .instances_on(&self.name)
            .filter(|instance| shown && access.allows(Resource::Service, instance.service.as_str(), Level::Read))
            .map(|instance| {
                let mut shown = NodeService::of(instance);
                merger.merge(&instance.kind, &mut shown.proxy);
                shown
            })
            .filter(|service| self.filter.matches(service));
        Answer::Json(if self.as_list {
            encode(&CatalogNodeServices { node, services: services.collect() }, self.pretty)
        } else {
            let services = services.map(|service| (service.id.clone(), service)).collect();
            encode(&node.map(|node| CatalogNode { node, services }), self.pretty)
        })
    }
}

async fn one_node(call: &Call<'_>, as_list: bool) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let question = OneNode {
        name: node_name(call.argument("Missing node name")?)?,
        as_list,
        central: if as_list { CentralConfig::of(call) } else { CentralConfig::Apart },
        filter: filter(&options)?,
        datacenter: call.api.datacenter().clone(),
        pretty: call.pretty(),
        options,
    };
    read(call, &question.options, &question).await
}

async fn node(call: &Call<'_>) -> Result<Response, Failure> {
    one_node(call, false).await
}

async fn node_services(call: &Call<'_>) -> Result<Response, Failure> {
    one_node(call, true).await
}
