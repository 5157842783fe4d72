//! The messages by which a client agent has a server find the rows for a name. Pure, so that a fuzz
//! target can include them.

use std::collections::HashSet;
use std::net::IpAddr;

use callboard_proto::dns::{
    InstanceRow, Lookup, LookupResult, NodeRow, Order, RecordType, ServiceTtl,
};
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

/// Follows a [`Question`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ForeignLookup {
    /// What is looked up in the other datacenter that the question names.
    pub(super) lookup: Option<Lookup>,
    pub(super) translates_addresses: bool,
}

/// Where rows were found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FoundIn {
    #[default]
    Here,
    Datacenter(String),
    /// The datacenter cannot be reached, and there is no copy.
    Unreachable,
}

/// The rows that a server found; see [`LookupResult`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "its variants are those of `LookupResult`")]
pub enum FoundRows {
    Nothing,
    Node(FoundNode),
    Instances {
        rows: Vec<FoundInstance>,
        order: Order,
        ttl: u32,
    },
    Servers(Vec<FoundNode>),
    Address(IpAddr),
    Names {
        nodes: Vec<Text>,
        services: Vec<Text>,
    },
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

/// The response of a server.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RowsByType {
    main: FoundRows,
    /// The rows for A and for AAAA questions, where tagged addresses make them differ.
    tagged: [Option<FoundRows>; 2],
    pub(super) place: FoundIn,
}

impl RowsByType {
    pub(super) fn new(find: impl Fn(RecordType) -> FoundRows) -> RowsByType {
        let main = find(RecordType::Any);
        let tagged = [RecordType::A, RecordType::Aaaa]
            .map(|kind| Some(find(kind)).filter(|rows| *rows != main));
        RowsByType {
            main,
            tagged,
            place: FoundIn::Here,
        }
    }

    pub(super) fn found_in(self, place: FoundIn) -> RowsByType {
        RowsByType { place, ..self }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(&self.main, FoundRows::Instances { rows, .. } if rows.is_empty())
            || self.main == FoundRows::Nothing
    }

    /// Unites instances of several datacenters. SRV records then name their addresses, because node
    /// names may repeat.
    pub(super) fn united(parts: &[RowsByType]) -> RowsByType {
        RowsByType::new(|kind| {
            let mut all = Vec::new();
            let mut common_ttl = 0;
            for part in parts {
                if let FoundRows::Instances { rows, ttl, .. } = part.rows(kind) {
                    all.extend_from_slice(rows);
                    common_ttl = *ttl;
                }
            }
            // Without the address of its node, a record cannot refer to the node by name.
            for row in &mut all {
                let of_node = std::mem::take(&mut row.node.address);
                if row.address.is_empty() {
                    row.address = of_node;
                }
            }
            FoundRows::Instances {
                rows: all,
                order: Order::Shuffled,
                ttl: common_ttl,
            }
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> postcard::Result<RowsByType> {
        postcard::from_bytes(bytes)
    }

    pub(super) fn of(&self, record_type: RecordType) -> LookupResult<'_> {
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
        let (
            FoundRows::Instances { rows, .. },
            FoundRows::Instances {
                rows: listed,
                order,
                ttl,
            },
        ) = (self, later)
        else {
            return FoundRows::Nothing;
        };

        let own: HashSet<_> = rows
            .iter()
            .map(|row| (&row.node.name, &row.address, row.port))
            .collect();
        let rows = listed
            .iter()
            .filter(|row| own.contains(&(&row.node.name, &row.address, row.port)));
        FoundRows::Instances {
            rows: rows.cloned().collect(),
            order: *order,
            ttl: *ttl,
        }
    }

    /// Borrows the rows as a [`LookupResult`].
    pub(super) fn as_found(&self) -> LookupResult<'_> {
        match self {
            FoundRows::Nothing => LookupResult::Nothing,
            FoundRows::Node(node) => LookupResult::Node(node.as_row()),
            FoundRows::Instances { rows, order, ttl } => LookupResult::Instances {
                rows: rows.iter().map(FoundInstance::as_row).collect(),
                order: *order,
                ttl: *ttl,
            },
            FoundRows::Servers(nodes) => {
                LookupResult::Servers(nodes.iter().map(FoundNode::as_row).collect())
            }
            FoundRows::Address(address) => LookupResult::Address(*address),
            FoundRows::Names { nodes, services } => LookupResult::Names {
                nodes: nodes.iter().map(|name| &**name).collect(),
                services: services.iter().map(|name| &**name).collect(),
            },
        }
    }
}

impl From<LookupResult<'_>> for FoundRows {
    fn from(found: LookupResult<'_>) -> FoundRows {
        match found {
            LookupResult::Nothing => FoundRows::Nothing,
            LookupResult::Node(node) => FoundRows::Node(node.into()),
            LookupResult::Instances { rows, order, ttl } => FoundRows::Instances {
                rows: rows.into_iter().map(FoundInstance::from).collect(),
                order,
                ttl,
            },
            LookupResult::Servers(nodes) => {
                FoundRows::Servers(nodes.into_iter().map(FoundNode::from).collect())
            }
            LookupResult::Address(address) => FoundRows::Address(address),
            LookupResult::Names { nodes, services } => FoundRows::Names {
                nodes: nodes.into_iter().map(Text::from).collect(),
                services: services.into_iter().map(Text::from).collect(),
            },
        }
    }
}

impl FoundNode {
    fn as_row(&self) -> NodeRow<'_> {
        NodeRow {
            name: &self.name,
            address: &self.address,
            meta: &self.meta,
        }
    }
}

impl From<NodeRow<'_>> for FoundNode {
    fn from(row: NodeRow<'_>) -> FoundNode {
        FoundNode {
            name: row.name.into(),
            address: row.address.into(),
            meta: row.meta.clone(),
        }
    }
}

impl FoundInstance {
    fn as_row(&self) -> InstanceRow<'_> {
        let FoundInstance {
            node,
            address,
            port,
            weight,
        } = self;
        InstanceRow {
            node: node.as_row(),
            address,
            port: *port,
            weight: *weight,
        }
    }
}

impl From<InstanceRow<'_>> for FoundInstance {
    fn from(row: InstanceRow<'_>) -> FoundInstance {
        let InstanceRow {
            node,
            address,
            port,
            weight,
        } = row;
        FoundInstance {
            node: node.into(),
            address: address.into(),
            port,
            weight,
        }
    }
}
