//! The messages by which a client agent has a server find the rows for a name. Pure, so that a fuzz target can include them.

use std::collections::HashSet;
use std::net::IpAddr;

use callboard_proto::dns::{Found, InstanceRow, Lookup, NodeRow, Order, RecordType, ServiceTtl};
use callboard_proto::text::{Meta, Text};
use serde::{Deserialize, Serialize};

/// The lookup of a client agent, with the settings that the selection of rows depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub(super) lookup: Lookup,
    pub(super) only_passing: bool,
    pub(super) service_ttl: ServiceTtl,
    /// The address of the client.
    pub(super) client: IpAddr,
}

/// The rows that a server found; see [`Found`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum FoundRows {
    Nothing,
    Node(FoundNode),
    Instances { rows: Vec<FoundInstance>, order: Order, ttl: u32 },
    Servers(Vec<FoundNode>),
    Address(IpAddr),
    Names { nodes: Vec<Text>, services: Vec<Text> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FoundNode {
    name: Text,
    address: Text,
    meta: Meta,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FoundInstance {
    node: FoundNode,
    address: Text,
    port: u16,
    weight: u16,
}

/// The response of a server. Earlier releases write and read only its first field.
#[derive(Debug, Serialize)]
pub(super) struct RowsByType {
    main: FoundRows,
    /// The rows for A and for AAAA questions, where tagged addresses make them differ.
    tagged: [Option<FoundRows>; 2],
}

impl RowsByType {
    pub(super) fn new(find: impl Fn(RecordType) -> FoundRows) -> RowsByType {
        let main = find(RecordType::Any);
        let tagged = [RecordType::A, RecordType::Aaaa].map(|kind| Some(find(kind)).filter(|rows| *rows != main));
        RowsByType { main, tagged }
    }

    pub(super) fn decode(bytes: &[u8]) -> postcard::Result<RowsByType> {
        let (main, rest) = postcard::take_from_bytes(bytes)?;
        Ok(RowsByType { main, tagged: if rest.is_empty() { [None, None] } else { postcard::from_bytes(rest)? } })
    }

    pub(super) fn of(&self, record_type: RecordType) -> Found<'_> {
        self.rows(record_type).as_found()
    }

    /// See [`FoundRows::still_in`].
    pub(super) fn still_in(&self, later: &RowsByType) -> RowsByType {
        RowsByType::new(|kind| self.rows(kind).still_in(later.rows(kind)))
    }

    fn rows(&self, record_type: RecordType) -> &FoundRows {
        match (record_type, &self.tagged) {
            (RecordType::A, [Some(rows), _]) | (RecordType::Aaaa, [_, Some(rows)]) => rows,
            _ => &self.main,
        }
    }
}

impl FoundRows {
    /// These instances, as far as a later response for their whole service still lists them.
    pub(super) fn still_in(&self, later: &FoundRows) -> FoundRows {
        let (FoundRows::Instances { rows, .. }, FoundRows::Instances { rows: listed, order, ttl }) = (self, later)
        else {
            return FoundRows::Nothing;
        };
        let own: HashSet<_> = rows.iter().map(|row| (&row.node.name, &row.address, row.port)).collect();
        let rows = listed.iter().filter(|row| own.contains(&(&row.node.name, &row.address, row.port)));
        FoundRows::Instances { rows: rows.cloned().collect(), order: *order, ttl: *ttl }
    }

    /// Borrows the rows as a [`Found`].
    pub(super) fn as_found(&self) -> Found<'_> {
        match self {
            FoundRows::Nothing => Found::Nothing,
            FoundRows::Node(node) => Found::Node(node.as_row()),
            FoundRows::Instances { rows, order, ttl } => {
                Found::Instances { rows: rows.iter().map(FoundInstance::as_row).collect(), order: *order, ttl: *ttl }
            }
            FoundRows::Servers(nodes) => Found::Servers(nodes.iter().map(FoundNode::as_row).collect()),
            FoundRows::Address(address) => Found::Address(*address),
            FoundRows::Names { nodes, services } => Found::Names {
                nodes: nodes.iter().map(|name| &**name).collect(),
                services: services.iter().map(|name| &**name).collect(),
            },
        }
    }
}

impl From<Found<'_>> for FoundRows {
    fn from(found: Found<'_>) -> FoundRows {
        match found {
            Found::Nothing => FoundRows::Nothing,
            Found::Node(node) => FoundRows::Node(node.into()),
            Found::Instances { rows, order, ttl } => {
                FoundRows::Instances { rows: rows.into_iter().map(FoundInstance::from).collect(), order, ttl }
            }
            Found::Servers(nodes) => FoundRows::Servers(nodes.into_iter().map(FoundNode::from).collect()),
            Found::Address(address) => FoundRows::Address(address),
            Found::Names { nodes, services } => FoundRows::Names {
                nodes: nodes.into_iter().map(Text::from).collect(),
                services: services.into_iter().map(Text::from).collect(),
            },
        }
    }
}

impl FoundNode {
    fn as_row(&self) -> NodeRow<'_> {
        NodeRow { name: &self.name, address: &self.address, meta: &self.meta }
    }
}

impl From<NodeRow<'_>> for FoundNode {
    fn from(row: NodeRow<'_>) -> FoundNode {
        FoundNode { name: row.name.into(), address: row.address.into(), meta: row.meta.clone() }
    }
}

impl FoundInstance {
    fn as_row(&self) -> InstanceRow<'_> {
        let FoundInstance { node, address, port, weight } = self;
        InstanceRow { node: node.as_row(), address, port: *port, weight: *weight }
    }
}

impl From<InstanceRow<'_>> for FoundInstance {
    fn from(row: InstanceRow<'_>) -> FoundInstance {
        let InstanceRow { node, address, port, weight } = row;
        FoundInstance { node: node.into(), address: address.into(), port, weight }
    }
}
