//! Selects the rows of a response: names, tags, node metadata, permissions and filter expressions.

use std::sync::Arc;

use callboard_cluster::acl::Access;
pub(crate) use callboard_node::catalog::visible::{
    can_read_check, can_read_instance, can_read_node,
};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::filter::{Fields, Filter};
use callboard_proto::text::Text;
use callboard_proto::{Instance, Node, NodeName, ServiceName};
use callboard_registry::{InstanceRow, Registry, Topic};
use serde::Serialize;

use crate::query::{Query, Storable};
use crate::read::central_config::CentralConfig;
use crate::request::call::Call;
use crate::response::reply::Failure;

/// Whether a node has all metadata pairs.
pub(crate) fn has_meta(node: &Node, pairs: &[(String, String)]) -> bool {
    pairs
        .iter()
        .all(|(key, value)| node.meta.get(key).is_some_and(|found| **found == **value))
}

/// Sorts rows by distance from the node in `?near=`, if its coordinates are known.
pub(crate) fn sort_near<T>(
    registry: &Registry,
    options: &ReadOptions,
    rows: &mut [T],
    node: impl Fn(&T) -> &NodeName,
) {
    if let Some(near) = options
        .near
        .as_deref()
        .and_then(|near| NodeName::parse(near).ok())
    {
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
    ServiceName::parse(text)
        .map_err(|error| Failure::BadRequest(format!("Invalid service name: {error}")))
}

/// Parses a node name in a path.
pub(crate) fn node_name(text: &str) -> Result<NodeName, Failure> {
    NodeName::parse(text)
        .map_err(|error| Failure::BadRequest(format!("Invalid node name: {error}")))
}

/// What a read of one service selects.
pub(crate) struct ServiceSelection {
    pub(crate) name: ServiceName,
    /// Whether the mesh proxies of the service are wanted.
    pub(crate) connect: bool,
    pub(crate) central: CentralConfig,
    pub(crate) options: ReadOptions,
    pub(crate) datacenter: Text,
    tags: Vec<String>,
}

impl ServiceSelection {
    pub(crate) fn of(
        call: &Call<'_>,
        options: ReadOptions,
        connect: bool,
    ) -> Result<Arc<ServiceSelection>, Failure> {
        let name = service_name(call.argument("Missing service name")?)?;
        let tags = call
            .params
            .all("tag")
            .filter(|tag| !tag.is_empty())
            .map(str::to_owned)
            .collect();
        let datacenter = call
            .copy_of
            .as_ref()
            .unwrap_or(call.api.datacenter())
            .clone();
        Ok(Arc::new(ServiceSelection {
            name,
            connect,
            central: CentralConfig::of(call),
            options,
            datacenter,
            tags,
        }))
    }

    /// Tags are compared without regard to case.
    pub(crate) fn selects(&self, access: &Access, node: &Node, instance: &Instance) -> bool {
        can_read_instance(access, node, instance)
            && self.tags.iter().all(|wanted| {
                instance
                    .tags
                    .iter()
                    .any(|tag| tag.eq_ignore_ascii_case(wanted))
            })
            && has_meta(node, &self.options.node_meta)
    }

    pub(crate) fn rows<'a>(
        &'a self,
        registry: &'a Registry,
        access: &'a Access,
    ) -> impl Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)> {
        self.instances(registry)
            .filter(|(node, instance)| self.selects(access, node, instance))
    }

    /// The instances before tags, metadata and permissions select among them.
    fn instances<'a>(
        &'a self,
        registry: &'a Registry,
    ) -> Box<dyn Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)> + 'a> {
        if self.connect {
            Box::new(registry.mesh_service(&self.name))
        } else {
            Box::new(registry.service(&self.name))
        }
    }

    /// The query whose response `show` makes from these rows.
    pub(crate) fn query<T: Serialize>(
        &self,
        show: impl Fn(&Registry, &Access) -> T + Storable,
    ) -> Query {
        let rows = if self.connect {
            Topic::Mesh(self.name.folded())
        } else {
            Topic::Service(self.name.folded())
        };
        Query::json(self.central.topics(vec![rows.clone()]), show)
            .large_if(move |registry| registry.is_large(&rows))
            .shared()
            .cacheable()
    }
}
