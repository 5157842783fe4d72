//! Network coordinates of nodes, as they are reported.

use callboard_proto::NodeName;
use callboard_proto::coordinate::Coordinate;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The coordinate of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeCoordinate {
    /// The node.
    pub node: NodeName,
    /// Its network segment; empty for the default one.
    pub segment: Text,
    /// The coordinate.
    pub coordinate: Coordinate,
}
