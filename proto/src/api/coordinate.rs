//! `/v1/coordinate/…`: network coordinates of nodes.

use serde::{Deserialize, Serialize};

use crate::coordinate::Coordinate;
use crate::json::null_as_empty;
use crate::name::NodeName;
use crate::text::Text;

/// The network area of all datacenters.
pub const AREA_WAN: &str = "wan";

/// The coordinate of a node, in a response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CoordinateShown {
    /// The node.
    pub node: NodeName,
    /// Its network segment; empty for the default one.
    #[serde(default)]
    pub segment: Text,
    /// Its coordinate.
    pub coord: Coordinate,
}

/// The servers of a datacenter with their coordinates, in the response of `GET
/// /v1/coordinate/datacenters`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct DatacenterMap {
    /// The datacenter.
    pub datacenter: Text,
    /// The network area; always [`AREA_WAN`].
    #[serde(rename = "AreaID")]
    pub area_id: Text,
    /// Its servers.
    #[serde(deserialize_with = "null_as_empty")]
    pub coordinates: Vec<CoordinateShown>,
}

/// The body of `PUT /v1/coordinate/update`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CoordinateUpdate {
    /// The node.
    pub node: NodeName,
    /// Its network segment.
    #[serde(default)]
    pub segment: Text,
    /// Its coordinate.
    pub coord: Coordinate,
    /// The datacenter; empty for the local one.
    #[serde(default)]
    pub datacenter: Text,
}
