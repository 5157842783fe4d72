//! Operators' decisions last until they are ended, whatever owners register.

use callboard_proto::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use callboard_proto::instance::Weights;

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn id(text: &str) -> InstanceId {
    if text.is_empty() {
        InstanceId::none()
    } else {
        InstanceId::parse(text).unwrap()
    }
}

fn maintenance(node: NodeName, instance: &str, reason: &str) -> Check {
    let name = if instance.is_empty() {
        NODE_MAINTENANCE.to_owned()
    } else {
        format!("{SERVICE_MAINTENANCE}{instance}")
    };
    Check {
        instance: id(instance),
        notes: reason.into(),
        ..check_of(node, &name, CheckStatus::Critical)
    }
}

fn decide(node: NodeName, instance: &str, verb: DecisionVerb) -> Command {
    Command::Decide(DecisionCommand {
        node,
        instance: id(instance),
        verb,
    })
}

fn maintain(node: NodeName, instance: &str) -> Command {
    let check = Box::new(maintenance(node.clone(), instance, "decided").into());
    decide(
        node,
        instance,
        DecisionVerb::Maintain {
            check,
            forget_after: DAY,
        },
    )
}

fn weigh(node: NodeName, instance: &str, passing: u16, warning: Option<u16>) -> Command {
    decide(
        node,
        instance,
        DecisionVerb::Weigh {
            passing,
            warning,
            forget_after: DAY,
        },
    )
}

fn register_on(name: NodeName, instance: Option<Instance>, checks: Vec<Check>) -> Command {
    let checks: Vec<_> = checks
        .into_iter()
        .map(|check| NewCheck {
            check,
            status_given: true,
        })
        .collect();
    let node = Node {
        name,
        ..Node::default()
    };
    let node_update = NodeUpdate::Ensure;
    Command::Register(Box::new(Registration {
        node,
        node_update,
        instance: instance.map(Into::into),
        checks: NewCheckRow::all(checks),
        checks_replace: true,
    }))
}

/// Decisions, and other writes of maintenance checks.
pub(super) fn command() -> impl Strategy<Value = Command> {
    let instance = proptest::sample::select(vec!["", "i0", "i1", "i2"]);
    (0u8..6, instance, 0u8..11, status(), 1u16..3, 0u64..30).prop_map(
        |(node, instance, kind, status, weight, gone)| {
            let node = node_name(node);
            let check = Check {
                status,
                ..maintenance(node.clone(), instance, "registered")
            };
            match kind {
                0..3 => maintain(node, instance),
                3 | 4 => weigh(node, instance, weight, (kind == 4).then_some(weight)),
                5 => decide(node, instance, DecisionVerb::EndMaintenance),
                6 => decide(node, instance, DecisionVerb::ResetWeights),
                7 => decide(node, instance, DecisionVerb::Expire { gone: Index(gone) }),
                8 => register_on(node, None, vec![check]),
                9 => Command::UpdateCheck {
                    node,
                    id: check.id,
                    status,
                    output: Text::default(),
                    condition: None,
                },
                _ => Command::DeregisterCheck {
                    node,
                    id: check.id,
                    missing: Missing::Ignore,
                },
            }
        },
    )
}

fn host() -> NodeName {
    node_name(1)
}

fn register(service: &str, passing: u16) -> Command {
    let service = ServiceName::parse(service).unwrap();
    let weights = Weights {
        passing,
        warning: passing,
    };
    register_on(
        host(),
        Some(Instance {
            id: id("a"),
            service,
            weights,
            ..Instance::default()
        }),
        Vec::new(),
    )
}

fn deregister() -> Command {
    Command::DeregisterInstance {
        node: host(),
        id: id("a"),
        prune: Prune::EmptyNode,
        missing: Missing::Refuse,
    }
}

/// Applies each command, after which callers must see these weights and reasons of maintenance.
fn check_steps<const N: usize>(steps: [(Command, &str); N]) -> Registry {
    let mut registry = Registry::default();
    for (step, (command, expected)) in steps.into_iter().enumerate() {
        assert!(
            !matches!(apply(&mut registry, command), Outcome::Refused(_)),
            "step {step}"
        );
        registry = Registry::read_from(&mut bytes(&registry).as_slice()).unwrap();
        let weights = registry
            .instances_on(&host())
            .map(|row| format!("{}/{}", row.weights.passing, row.weights.warning));
        let shown: Vec<String> = weights
            .chain(registry.checks().map(|check| check.notes.to_string()))
            .collect();
        assert_eq!(shown.join(" "), expected, "step {step}");
    }
    registry
}

#[test]
fn maintenance_lasts_until_its_check_is_deregistered_by_id() {
    let check = maintenance(host(), "a", "registered");
    let passing = Check {
        status: CheckStatus::Passing,
        ..check.clone()
    };
    let registry = check_steps([
        (register("web", 1), "1/1"),
        (maintain(host(), "a"), "1/1 decided"),
        (register("web", 2), "2/2 decided"),
        (register_on(host(), None, vec![passing]), "2/2 decided"),
        (
            register_on(host(), None, vec![check.clone()]),
            "2/2 registered",
        ),
        (deregister(), ""),
        (register("web", 1), "1/1 decided"),
        (
            Command::DeregisterCheck {
                node: host(),
                id: check.id,
                missing: Missing::Refuse,
            },
            "1/1",
        ),
        (deregister(), ""),
        (register("web", 1), "1/1"),
    ]);
    assert_eq!(registry.decisions().count(), 0);
}

#[test]
fn a_weight_lasts_until_it_is_reset_to_the_latest_registration() {
    check_steps([
        (register("web", 1), "1/1"),
        (weigh(host(), "a", 5, None), "5/1"),
        (register("web", 2), "5/2"),
        (weigh(host(), "a", 6, Some(0)), "6/0"),
        (weigh(host(), "a", 7, None), "7/0"),
        (Command::DeregisterNode { node: host() }, ""),
        (register("web", 3), "7/0"),
        (decide(host(), "a", DecisionVerb::ResetWeights), "3/3"),
    ]);
}

#[test]
fn the_maintenance_of_a_node_returns_with_it() {
    let registry = check_steps([
        (register("web", 1), "1/1"),
        (maintain(host(), ""), "1/1 decided"),
        (deregister(), ""),
        (register("web", 1), "1/1 decided"),
    ]);
    assert_eq!(registry.decisions().count(), 1);
}

#[test]
fn decisions_do_not_affect_another_service_with_the_same_id() {
    check_steps([
        (register("web", 1), "1/1"),
        (maintain(host(), "a"), "1/1 decided"),
        (weigh(host(), "a", 5, None), "5/1 decided"),
        (register("db", 1), "1/1"),
        (register("WEB", 1), "5/1 decided"),
    ]);
}

#[test]
fn an_expiry_has_no_effect_after_a_return() {
    let expire = |gone| decide(host(), "a", DecisionVerb::Expire { gone: Index(gone) });
    check_steps([
        (register("web", 1), "1/1"),
        (maintain(host(), "a"), "1/1 decided"),
        (deregister(), ""),
        (register("web", 1), "1/1 decided"),
        (expire(3), "1/1 decided"),
        (deregister(), ""),
        (expire(3), ""),
        (register("web", 1), "1/1 decided"),
        (deregister(), ""),
        (expire(7), ""),
        (register("web", 1), "1/1"),
    ]);
}

#[test]
fn an_excerpt_keeps_decisions() {
    let registry = check_steps([
        (register("web", 1), "1/1"),
        (weigh(host(), "a", 5, None), "5/1"),
    ]);
    let excerpt = registry.excerpt(&host(), &[]);
    assert_eq!(Excerpt::decode(&excerpt.encode()), Ok(excerpt));
}
