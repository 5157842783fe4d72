//! Writes and reads the network coordinates of nodes.
//!
//! Only existing nodes have a coordinate; it is removed with its node. Coordinates of unknown nodes
//! are ignored, because the reporting nodes do not know the catalog.

use std::sync::Arc;

use callboard_proto::{Index, NodeName};

use crate::command::{NodeCoordinate, Outcome};
use crate::ensure::ensure;
use crate::state::{Change, Registry};
use crate::topic::Topic;

impl Registry {
    pub(crate) fn set_coordinates(
        &mut self,
        places: Vec<NodeCoordinate>,
        change: &mut Change<'_>,
    ) -> Outcome {
        for place in places {
            let key = place.node.folded();
            let known = self.coordinates.rows.get(&key);
            let Some(node) = self.nodes.get(&key) else {
                continue;
            };
            let place = NodeCoordinate {
                node: node.name.clone(),
                ..place
            };
            if known.is_none_or(|known| **known != place) {
                self.coordinates.rows.insert(key, Arc::new(place));
                self.coordinates.changed = change.touch(Topic::Coordinates);
            }
        }
        Outcome::Done
    }

    /// Removes the coordinate of a node.
    pub(crate) fn remove_coordinate(&mut self, key: &NodeName, change: &mut Change<'_>) {
        if self.coordinates.rows.remove(key).is_some() {
            self.coordinates.changed = change.touch(Topic::Coordinates);
        }
    }
}

impl Registry {
    /// All coordinates, by node.
    pub fn coordinates(&self) -> impl Iterator<Item = &Arc<NodeCoordinate>> {
        self.coordinates.rows.values()
    }

    /// The coordinate of a node, if known.
    #[must_use]
    pub fn coordinate_of(&self, node: &NodeName) -> Option<&Arc<NodeCoordinate>> {
        self.coordinates.rows.get(&node.folded())
    }

    /// Sorts rows by the distance of their nodes from a node: its own rows first, rows of nodes
    /// without a coordinate last. Rows with the same distance keep their order, as do all rows
    /// if the node itself has no coordinate.
    pub fn sort_near<T>(&self, from: &NodeName, rows: &mut [T], node: impl Fn(&T) -> &NodeName) {
        let from = from.folded();
        let Some(here) = self.coordinates.rows.get(&from) else {
            return;
        };
        rows.sort_by_cached_key(|row| {
            let node = node(row).folded();
            match self.coordinates.rows.get(&node) {
                Some(_) if node == from => (0, 0),
                // The bits of positive numbers have the same order as the numbers.
                Some(there) => (1, here.coordinate.distance(&there.coordinate).to_bits()),
                None => (2, 0),
            }
        });
    }

    /// The index of the last change or removal of any coordinate.
    #[must_use]
    pub fn coordinates_index(&self) -> Index {
        self.coordinates.changed
    }

    /// Every coordinate belongs to a node.
    pub(crate) fn verify_coordinates(&self) -> Result<(), String> {
        ensure!(
            self.coordinates.changed <= self.index,
            "places are past the index"
        );
        for (key, place) in &self.coordinates.rows {
            ensure!(
                *key == place.node.folded(),
                "the place of {} stands under {key}",
                place.node
            );
            ensure!(
                self.nodes.contains_key(key),
                "a place of the unknown node {key}"
            );
        }
        Ok(())
    }
}
