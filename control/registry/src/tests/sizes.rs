//! Which topics count as large.

use super::*;

#[test]
fn a_service_is_large_from_256_instances_on() {
    let service = ServiceName::parse("Web").unwrap();
    let topic = Topic::Service(service.folded());
    let mut registry = Registry::default();

    for number in 0..256 {
        assert!(!registry.is_large(&topic), "{number} instances");

        let instance = Instance {
            id: InstanceId::parse(&format!("web-{number}")).unwrap(),
            service: service.clone(),
            ..Instance::default()
        };
        let registration = Registration {
            node: Node {
                name: node_name(0),
                ..Node::default()
            },
            node_update: NodeUpdate::Put,
            instance: Some(instance.into()),
            checks: Vec::new(),
            checks_replace: false,
        };
        let outcome = apply(&mut registry, Command::Register(Box::new(registration)));
        assert_eq!(outcome, Outcome::Done);
    }
    assert!(registry.is_large(&topic));
}
