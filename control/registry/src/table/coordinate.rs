//! The table of network coordinates.

use std::sync::Arc;

use callboard_proto::{Index, NodeName};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::command::NodeCoordinate;

/// All coordinates.
#[derive(Debug, Clone, Default)]
pub(crate) struct CoordinateTable {
    /// By folded name of the node.
    pub(crate) rows: OrdMap<NodeName, Arc<NodeCoordinate>>,
    /// The index of the last change or removal.
    pub(crate) changed: Index,
}

/// The table in a checkpoint.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct CoordinateRows {
    pub(crate) rows: Vec<Arc<NodeCoordinate>>,
    pub(crate) changed: Index,
}

impl CoordinateTable {
    pub(crate) fn rows(&self) -> CoordinateRows {
        CoordinateRows {
            rows: self.rows.values().cloned().collect(),
            changed: self.changed,
        }
    }

    pub(crate) fn from_rows(from: CoordinateRows) -> CoordinateTable {
        let rows = from
            .rows
            .into_iter()
            .map(|place| (place.node.folded(), place))
            .collect();
        CoordinateTable {
            rows,
            changed: from.changed,
        }
    }
}
