//! Selects the rows of a response: names, tags, node metadata, permissions and filter expressions.

use std::sync::Arc;

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::{Fields, Filter};
use callboard_proto::{Check, Index, Instance, Node, NodeName, ServiceName};
use callboard_registry::{Registry, Topic};

use crate::reply::Failure;
use crate::request::Call;

/// The tags that an instance must have.
pub(crate) fn tags(call: &Call<'_>) -> Vec<String> {
    call.params.all("tag").filter(|tag| !tag.is_empty()).map(str::to_owned).collect()
}

/// Whether an instance has all tags, ignoring case.
pub(crate) fn has_tags(instance: &Instance, tags: &[String]) -> bool {
    tags.iter().all(|wanted| instance.tags.iter().any(|tag| tag.eq_ignore_ascii_case(wanted)))
}

/// Whether a node has all metadata pairs.
pub(crate) fn has_meta(node: &Node, pairs: &[(String, String)]) -> bool {
    pairs.iter().all(|(key, value)| node.meta.get(key).is_some_and(|found| **found == **value))
}

/// Whether the caller may see a node.
pub(crate) fn can_read_node(access: &Access, node: &Node) -> bool {
    access.allows(Resource::Node, node.name.as_str(), Level::Read)
}

/// Whether the caller may see an instance and its node.
pub(crate) fn can_read_instance(access: &Access, node: &Node, instance: &Instance) -> bool {
    can_read_node(access, node) && access.allows(Resource::Service, instance.service.as_str(), Level::Read)
}

/// Whether the caller may see a check: its node, and its service if it has one.
pub(crate) fn can_read_check(access: &Access, check: &Check) -> bool {
    access.allows(Resource::Node, check.node.as_str(), Level::Read)
        && (check.instance.is_none() || access.allows(Resource::Service, check.service.as_str(), Level::Read))
}

/// Sorts rows by distance from the node in `?near=`, if its coordinates are known.
pub(crate) fn sort_near<T>(registry: &Registry, options: &ReadOptions, rows: &mut [T], node: impl Fn(&T) -> &NodeName) {
    if let Some(near) = options.near.as_deref().and_then(|near| NodeName::parse(near).ok()) {
        registry.sort_near(&near, rows, node);
    }
}

/// Parses the filter of a read.
pub(crate) fn filter<R: Fields>(options: &ReadOptions) -> Result<Arc<Filter<R>>, Failure> {
    let filter = match &options.filter {
        // There are no peers, so nothing is imported from one.
        _ if options.peer.is_some() => Filter::none(),
        None => Filter::all(),
        Some(text) => Filter::parse(text)?,
    };
    Ok(Arc::new(filter))
}

/// Parses a service name in a path.
pub(crate) fn service_name(text: &str) -> Result<ServiceName, Failure> {
    ServiceName::parse(text).map_err(|error| Failure::BadRequest(format!("Invalid service name: {error}")))
}

/// Parses a node name in a path.
pub(crate) fn node_name(text: &str) -> Result<NodeName, Failure> {
    NodeName::parse(text).map_err(|error| Failure::BadRequest(format!("Invalid node name: {error}")))
}

/// The topics that can change the rows of a service, or with `connect` those of its mesh proxies.
pub(crate) fn service_topics(name: &ServiceName, connect: bool) -> Vec<Topic> {
    let mut topics = vec![Topic::Service(name.folded())];
    if connect {
        // Proxies of a service are instances of other services.
        topics.extend([Topic::Services, Topic::Checks]);
    }
    topics
}

/// The index of the rows of a service, or of its mesh proxies.
pub(crate) fn service_index(registry: &Registry, name: &ServiceName, connect: bool) -> Index {
    if connect { registry.mesh_index(name) } else { registry.service_index(name) }
}

/// The rows of a service, or of its mesh proxies.
pub(crate) fn service_rows<'a>(
    registry: &'a Registry,
    name: &'a ServiceName,
    connect: bool,
) -> Box<dyn Iterator<Item = (&'a Arc<Node>, &'a Arc<Instance>)> + 'a> {
    if connect { Box::new(registry.mesh_service(name)) } else { Box::new(registry.service(name)) }
}
