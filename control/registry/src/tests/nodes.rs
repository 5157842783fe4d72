//! Node ids: a healthy node keeps its name, and a node that returns under another name is renamed.

use callboard_proto::check::SERF_HEALTH;

use super::*;

fn put(registry: &mut Registry, name: &str, id: &str, health: Option<CheckStatus>) -> Outcome {
    let node = Node {
        name: NodeName::parse(name).unwrap(),
        id: id.into(),
        address: "10.0.0.1".into(),
        ..Node::default()
    };
    let health = health.map(|status| check_of(node.name.clone(), SERF_HEALTH, status));
    let checks = health.into_iter().map(|check| NewCheck {
        check,
        status_given: true,
    });
    let instance = None;
    let node_update = NodeUpdate::Put;
    let checks = NewCheckRow::all(checks);
    let registration = Registration {
        node,
        node_update,
        instance,
        checks,
        checks_replace: false,
    };
    apply(registry, Command::Register(Box::new(registration)))
}

fn names(registry: &Registry) -> Vec<String> {
    registry
        .nodes()
        .map(|node| format!("{}={}", node.name, node.id))
        .collect()
}

#[test]
fn a_failed_node_can_return_under_another_name() {
    let mut registry = Registry::default();
    assert_eq!(
        put(&mut registry, "old", "a", Some(CheckStatus::Passing)),
        Outcome::Done
    );
    let refused = put(&mut registry, "new", "a", None);
    assert!(
        matches!(&refused, Outcome::Refused(Refusal::NameReserved { .. })),
        "{refused:?}"
    );
    assert_eq!(names(&registry), ["old=a"], "the node is healthy");
    assert_eq!(
        put(&mut registry, "old", "a", Some(CheckStatus::Critical)),
        Outcome::Done
    );
    assert_eq!(
        put(&mut registry, "new", "a", Some(CheckStatus::Passing)),
        Outcome::Done
    );
    assert_eq!(names(&registry), ["new=a"]);
    assert_eq!(
        registry.checks().count(),
        1,
        "its instances and checks were removed with the old name"
    );
    // Another node can take the name only after its owner has failed.
    let refused = put(&mut registry, "NEW", "b", None);
    assert!(
        matches!(&refused, Outcome::Refused(Refusal::NameReserved { .. })),
        "{refused:?}"
    );
    assert_eq!(
        put(&mut registry, "other", "", None),
        Outcome::Done,
        "nodes without an id are never treated as renamed"
    );
    assert_eq!(put(&mut registry, "third", "", None), Outcome::Done);
    assert_eq!(names(&registry), ["new=a", "other=", "third="]);
    assert_eq!(registry.verify(), Ok(()));
}
