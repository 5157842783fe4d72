//! Network coordinates: only registered nodes have one, and lists are sorted by distance.

use callboard_proto::coordinate::{Coordinate, DIMENSIONS};

use super::*;

fn at(x: f64) -> Coordinate {
    let mut point = [0.0; DIMENSIONS];
    point[0] = x;
    Coordinate::new(point, 1.0, 0.0, 0.001).unwrap()
}

/// The coordinate of one of a few nodes.
pub(super) fn row() -> impl Strategy<Value = NodeCoordinate> {
    (0u8..6, 0u8..3).prop_map(|(n, x)| NodeCoordinate {
        node: node_name(n),
        segment: Text::default(),
        coordinate: at(f64::from(x)),
    })
}

fn with_nodes(count: u8) -> Registry {
    let mut registry = Registry::default();
    for n in 0..count {
        let node = Node {
            name: node_name(2 * n),
            address: "10.0.0.1".into(),
            ..Node::default()
        };
        let node_update = NodeUpdate::Put;
        let instance = None;
        let registration = Registration {
            node,
            node_update,
            instance,
            checks: Vec::new(),
            checks_replace: false,
        };
        apply(&mut registry, Command::Register(Box::new(registration)));
    }
    registry
}

fn set_coordinate(registry: &mut Registry, n: u8, x: f64) {
    let row = NodeCoordinate {
        node: node_name(n),
        segment: Text::default(),
        coordinate: at(x),
    };
    assert_eq!(
        apply(registry, Command::SetCoordinates(vec![row])),
        Outcome::Done
    );
}

#[test]
fn a_coordinate_requires_its_node_and_is_removed_with_it() {
    let mut registry = with_nodes(1);
    set_coordinate(&mut registry, 2, 1.0);
    assert_eq!(
        registry.coordinates_index(),
        Index::ZERO,
        "the node is not registered"
    );
    // Node names are compared without case, and the registered spelling is kept.
    set_coordinate(&mut registry, 1, 1.0);
    assert_eq!(
        registry.coordinate_of(&node_name(0)).unwrap().node,
        node_name(0)
    );
    let index = registry.coordinates_index();
    assert_eq!(index, registry.index());
    set_coordinate(&mut registry, 0, 1.0);
    assert_eq!(
        registry.coordinates_index(),
        index,
        "an identical write changes nothing"
    );
    apply(
        &mut registry,
        Command::DeregisterNode { node: node_name(0) },
    );
    assert_eq!(registry.coordinates().count(), 0);
    assert!(registry.coordinates_index() > index);
}

#[test]
fn rows_are_sorted_by_distance() {
    let mut registry = with_nodes(5);
    for (n, x) in [(0, 0.0), (2, 3.0), (4, 1.0), (8, 2.0)] {
        set_coordinate(&mut registry, n, x);
    }
    let order = |from: u8| {
        let mut rows: Vec<NodeName> = [6, 2, 0, 8, 4].map(node_name).into();
        registry.sort_near(&node_name(from), &mut rows, |row| row);
        rows
    };
    assert_eq!(order(0), [0, 4, 8, 2, 6].map(node_name));
    assert_eq!(order(1), order(0), "node names are compared without case");
    assert_eq!(order(2), [2, 8, 4, 0, 6].map(node_name));
    // The one node has no coordinate, and the other is not registered.
    assert_eq!(order(6), [6, 2, 0, 8, 4].map(node_name));
    assert_eq!(order(20), order(6));
}

#[test]
fn checkpoints_contain_coordinates() {
    let mut registry = with_nodes(1);
    set_coordinate(&mut registry, 0, 1.0);
    let read = Registry::read_from(&mut bytes(&registry).as_slice()).unwrap();
    assert_eq!(
        read.coordinate_of(&node_name(0)),
        registry.coordinate_of(&node_name(0))
    );
    assert_eq!(bytes(&read), bytes(&registry));
}
