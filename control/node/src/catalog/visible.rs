//! Which rows of the catalog a caller may see.

use callboard_cluster::acl::Access;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::{Check, Instance, Node};

/// Whether the caller may see a node.
#[must_use]
pub fn can_read_node(access: &Access, node: &Node) -> bool {
    access.allows(Resource::Node, node.name.as_str(), Level::Read)
}

/// Whether the caller may see an instance and its node.
#[must_use]
pub fn can_read_instance(access: &Access, node: &Node, instance: &Instance) -> bool {
    // The first missing permission is named, and that for the service concerns all its instances.
    access.allows(Resource::Service, instance.service.as_str(), Level::Read)
        && can_read_node(access, node)
}

/// Whether the caller may see a check: its node, and its service if it has one.
#[must_use]
pub fn can_read_check(access: &Access, check: &Check) -> bool {
    access.allows(Resource::Node, check.node.as_str(), Level::Read)
        && (check.instance.is_none()
            || access.allows(Resource::Service, check.service.as_str(), Level::Read))
}
