//! Rows with the addresses at which other datacenters reach them (`translate_wan_addrs`).

use callboard_proto::Node;
use callboard_proto::text::Map;
use callboard_registry::InstanceRow;

/// The node with its tagged address `wan`, if it has one, instead of its own addresses.
#[must_use]
pub fn node_for_wan(node: &Node) -> Node {
    match node
        .tagged_addresses
        .get("wan")
        .filter(|address| !address.is_empty())
    {
        Some(address) => Node {
            address: address.clone(),
            tagged_addresses: Map::new(),
            ..node.clone()
        },
        None => node.clone(),
    }
}

/// The instance with its tagged address `wan`, if it has one, instead of its own addresses.
#[must_use]
pub fn instance_for_wan(instance: &InstanceRow) -> InstanceRow {
    let mut shown = instance.clone();
    if let Some(wan) = instance.tagged_addresses.get("wan") {
        if !wan.address.is_empty() {
            shown.address = wan.address.clone();
            shown.tagged_addresses = Map::new();
        }
        shown.port = if wan.port == 0 {
            instance.port
        } else {
            wan.port
        };
    }
    shown
}
