//! Finds nodes and instances by their IP address.

use std::net::IpAddr;
use std::sync::Arc;

use callboard_proto::Node;

use crate::ensure::ensure;
use crate::row::InstanceRow;
use crate::state::Registry;
use crate::table::AddressIndex;

impl Registry {
    /// The nodes with this address, by name.
    pub fn nodes_at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Node>> {
        let names = self.node_addresses.nodes_with(address);
        names.filter_map(|name| self.nodes.get(name))
    }

    /// The instances that have this address as their own, with their nodes.
    pub fn instances_at(
        &self,
        address: IpAddr,
    ) -> impl Iterator<Item = (&Arc<Node>, &Arc<InstanceRow>)> {
        let names = self.instance_addresses.nodes_with(address);
        let nodes = names.filter_map(|name| self.nodes.get(name));
        nodes
            .flat_map(|node| self.instances_on(&node.name).map(move |row| (node, row)))
            .filter(move |(_, row)| row.address.parse() == Ok(address))
    }

    /// Builds the indexes of the addresses of all nodes, and of all instances.
    pub(crate) fn index_addresses(&self) -> (AddressIndex, AddressIndex) {
        let nodes = self.nodes.iter().map(|(name, row)| (name, &*row.address));
        let instances = self.instances.iter();
        let instances = instances.map(|((node, _), row)| (node, &*row.address));
        (nodes.collect(), instances.collect())
    }

    pub(crate) fn verify_addresses(&self) -> Result<(), String> {
        let (of_nodes, of_instances) = self.index_addresses();
        ensure!(
            of_nodes == self.node_addresses,
            "a node is not found by its address"
        );
        ensure!(
            of_instances == self.instance_addresses,
            "an instance is not found by its address"
        );
        Ok(())
    }
}
