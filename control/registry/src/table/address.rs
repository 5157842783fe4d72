//! An index from IP addresses to nodes, for reverse lookups in DNS.

use std::net::IpAddr;

use callboard_proto::NodeName;
use imbl::OrdMap;

/// How many rows of each node have each IP address. The instances of a host mostly have one address,
/// so they share an entry. A row with a host name, or without an address, is left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AddressIndex(OrdMap<(IpAddr, NodeName), usize>);

impl AddressIndex {
    /// Counts a row of the node with this folded name.
    pub(crate) fn add(&mut self, node: &NodeName, address: &str) {
        if let Ok(address) = address.parse() {
            *self.0.entry((address, node.clone())).or_default() += 1;
        }
    }

    pub(crate) fn remove(&mut self, node: &NodeName, address: &str) {
        let Ok(address) = address.parse() else {
            return;
        };

        let key = (address, node.clone());
        match self.0.get_mut(&key) {
            Some(rows) if *rows > 1 => *rows -= 1,
            _ => drop(self.0.remove(&key)),
        }
    }

    /// Notes that a row is written. `former` is its address so far, unless it is new.
    pub(crate) fn replace(&mut self, node: &NodeName, former: Option<&str>, address: &str) {
        if former == Some(address) {
            return;
        }
        if let Some(former) = former {
            self.remove(node, former);
        }
        self.add(node, address);
    }

    /// The folded names of the nodes that have a row with an address, in their order.
    pub(crate) fn nodes_with(&self, address: IpAddr) -> impl Iterator<Item = &NodeName> {
        let from = self.0.range((address, NodeName::none())..);
        from.map_while(move |((other, node), _)| (*other == address).then_some(node))
    }
}

impl<'a> FromIterator<(&'a NodeName, &'a str)> for AddressIndex {
    fn from_iter<T: IntoIterator<Item = (&'a NodeName, &'a str)>>(rows: T) -> Self {
        let mut index = Self::default();
        for (node, address) in rows {
            index.add(node, address);
        }
        index
    }
}
