//! `/v1/catalog/…`: reads of nodes, services and instances, healthy or not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::catalog::{
    CatalogNode, CatalogNodeServices, CatalogService, NodeService, NodeShown,
};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::text::Text;
use callboard_proto::{Node, ServiceName};
use callboard_registry::Topic;

use crate::query::{Answer, Query};
use crate::read::central_config::CentralConfig;
use crate::read::headers::stamp_cache;
use crate::read::row_filter::{
    ServiceSelection, can_read_node, filter, has_meta, node_name, sort_near,
};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, encode, json};
use crate::route::schema::*;
use crate::route::{Host, Mark, Route, get, query, ready};

pub(crate) const ROUTES: &[Route] = &[
    get("/v1/catalog/datacenters", "List datacenters", |call| {
        ready(datacenters(call))
    })
    .local()
    .returns(schema_of::<Vec<Text>>())
    .on(Host::Server),
    query("/v1/catalog/nodes", "List nodes", nodes)
        .with(&[READ, FILTER, NODES])
        .returns(schema_of::<Vec<NodeShown>>())
        .marked(Mark::Addresses),
    query(
        "/v1/catalog/services",
        "List service names with their tags",
        services,
    )
    .with(&[READ, FILTER, NODES])
    .returns(schema_of::<BTreeMap<Text, Vec<Text>>>()),
    query(
        "/v1/catalog/service/{service}",
        "List the instances of a service",
        |call, options| service(call, options, false),
    )
    .marked(Mark::Copied)
    .with(&[READ, FILTER, NODES, TAGS, CENTRAL])
    .returns(schema_of::<Vec<CatalogService>>())
    .marked(Mark::Addresses),
    query(
        "/v1/catalog/connect/{service}",
        "List the mesh proxies of a service",
        |call, options| service(call, options, true),
    )
    .marked(Mark::Copied)
    .with(&[READ, FILTER, NODES, TAGS, CENTRAL])
    .returns(schema_of::<Vec<CatalogService>>())
    .marked(Mark::Addresses),
    query(
        "/v1/catalog/node/{node}",
        "Read a node with its instances, by id",
        |call, options| node(call, &options, false),
    )
    .with(&[READ, FILTER])
    .returns(schema_of::<Option<CatalogNode>>())
    .marked(Mark::Addresses),
    query(
        "/v1/catalog/node-services/{node}",
        "Read a node with a list of its instances",
        |call, options| node(call, &options, true),
    )
    .with(&[READ, FILTER, CENTRAL])
    .returns(schema_of::<CatalogNodeServices>())
    .marked(Mark::Addresses),
];

fn datacenters(call: &Call<'_>) -> Result<Response, Failure> {
    let others = call.api.links.all().into_iter().map(|link| link.datacenter);
    let names: Vec<String> = std::iter::once(call.api.datacenter().to_string())
        .chain(others)
        .collect();
    let mut response = json(&names, call.pretty());
    if call.params.has("cached") {
        stamp_cache(&mut response, call);
    }
    Ok(response)
}

/// Builds the query that lists the nodes of the catalog which the caller selects and may read.
fn nodes(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let filter = filter(&options)?;
    let datacenter = call.api.datacenter().clone();
    let meta = options.node_meta.clone();
    let show = move |access: &Access, node: &Arc<Node>| {
        let is_selected = can_read_node(access, node) && has_meta(node, &meta);
        is_selected
            .then(|| NodeShown::of(node, &datacenter))
            .filter(|node| filter.matches(node))
    };
    let show_row = show.clone();

    // With `?near`, the order can change although no node does, so a change stream must compare
    // whole responses.
    let can_compare_rows = options.near.is_none();
    let query = Query::json(vec![Topic::Nodes], move |registry, access| {
        let mut nodes: Vec<NodeShown> = registry
            .nodes()
            .filter_map(|node| show(access, node))
            .collect();
        sort_near(registry, &options, &mut nodes, |node| &node.node);
        nodes
    });

    // Otherwise a change stream compares the nodes one by one. The query cannot tell which have
    // changed `since` an index, so it returns false then, and is asked for all of them.
    Ok(query
        .shared()
        .with_rows(move |registry, access, since, see| {
            if !can_compare_rows || since.is_some() {
                return false;
            }
            for node in registry.nodes() {
                see(&[node.name.as_str()], node.modified.0, &|| {
                    Some(encode(&show_row(access, node)?, false))
                });
            }
            true
        }))
}

/// Builds the query that lists the names of the services, each with the tags of all its instances.
fn services(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let filter = filter(&options)?;
    let datacenter = call.api.datacenter().clone();
    // Without a selection the response ignores nodes, and their changes must not wake the reader.
    let needs_nodes =
        !options.node_meta.is_empty() || options.filter.is_some() || options.peer.is_some();
    let topics = if needs_nodes {
        vec![Topic::Services, Topic::Nodes]
    } else {
        vec![Topic::Services]
    };

    let query = Query::new(topics, move |registry, access, pretty| {
        let mut services: BTreeMap<&ServiceName, BTreeSet<&Text>> = BTreeMap::new();
        for row in registry
            .services()
            .filter(|row| access.allows(Resource::Service, row.name.as_str(), Level::Read))
        {
            for (node, instance) in registry.members(row) {
                let is_shown = !needs_nodes
                    || (can_read_node(access, node)
                        && has_meta(node, &options.node_meta)
                        && filter.matches(&CatalogService::of(node, instance, &datacenter)));
                if is_shown {
                    services
                        .entry(&row.name)
                        .or_default()
                        .extend(instance.tags.iter());
                }
            }
        }
        Answer::Json(encode(&services, pretty))
    });

    // As in Consul, every change of an instance ends a wait. Clients such as Spring Cloud read the
    // instances again then.
    Ok(query.signal().shared().cacheable())
}

fn service(call: &Call<'_>, options: ReadOptions, connect: bool) -> Result<Query, Failure> {
    let selection = ServiceSelection::of(call, options, connect)?;
    let filter = filter(&selection.options)?;
    Ok(selection.clone().query(move |registry, access| {
        let mut merger = selection.central.merger(registry);
        let shown = selection.rows(registry, access).map(|(node, instance)| {
            let mut shown = CatalogService::of(node, instance, &selection.datacenter);
            merger.merge(&instance.kind, &mut shown.service_proxy);
            shown
        });
        let mut services: Vec<CatalogService> =
            shown.filter(|service| filter.matches(service)).collect();
        sort_near(registry, &selection.options, &mut services, |service| {
            &service.node
        });
        services
    }))
}

/// Builds the query for a node, by its name or id, with its instances as a map or as a list. Only
/// the list supports `?merge-central-config`.
fn node(call: &Call<'_>, options: &ReadOptions, as_list: bool) -> Result<Query, Failure> {
    let name = node_name(call.argument("Missing node name")?)?;
    let central = if as_list {
        CentralConfig::of(call)
    } else {
        CentralConfig::Apart
    };
    let filter = filter(options)?;
    let datacenter = call.api.datacenter().clone();
    // Callboard has no cluster peering, so a request with `?peer=` finds no node.
    let is_local = options.peer.is_none();
    let of_node = Topic::Node(name.folded());
    // What may be the beginning of an id can come to mean any node.
    let may_be_id = (name.as_str().bytes()).all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let tables = vec![Topic::Nodes, Topic::Services];
    let wait_topics = central.topics(if may_be_id {
        tables.clone()
    } else {
        vec![of_node.clone()]
    });

    let query = Query::new(central.topics(tables), move |registry, access, pretty| {
        let node = registry
            .node(&name)
            .or_else(|| registry.node_by_id(name.as_str()));
        let node = node.filter(|node| is_local && can_read_node(access, node));

        let mut merger = central.merger(registry);
        let instances = node
            .into_iter()
            .flat_map(|node| registry.instances_on(&node.name));
        let services = instances
            .filter(|instance| {
                access.allows(Resource::Service, instance.service.as_str(), Level::Read)
            })
            .map(|instance| {
                let mut shown = NodeService::of(instance);
                merger.merge(&instance.kind, &mut shown.proxy);
                shown
            })
            .filter(|service| filter.matches(service));

        let node = node.map(|node| NodeShown::of(node, &datacenter));
        Answer::Json(if as_list {
            encode(
                &CatalogNodeServices {
                    node,
                    services: services.collect(),
                },
                pretty,
            )
        } else {
            let services = services
                .map(|service| (service.id.clone(), service))
                .collect();
            encode(&node.map(|node| CatalogNode { node, services }), pretty)
        })
    });

    // The query has the index of whole tables, but reads only the rows of one node.
    Ok(query
        .woken_by(move |_| wait_topics.clone())
        .large_if(move |registry| registry.is_large(&of_node)))
}
