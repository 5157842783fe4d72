//! The part of the registry that a client agent receives.

use callboard_proto::acl::rows::SecretHash;
use callboard_proto::api::check::CheckRequest;
use callboard_proto::api::decode::{Unknown, from_slice};

use super::*;
use crate::{AclTopic, Excerpt};

const SECRETS: [SecretHash; 3] = [
    SecretHash([0; 32]),
    SecretHash([1; 32]),
    SecretHash([2; 32]),
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// The agent has the rows of its node, and a server that waits for a change of the excerpt is
    /// woken by each.
    #[test]
    fn an_excerpt_is_a_registry_with_the_rows_of_the_node(history in history()) {
        let mut registry = Registry::default();
        let own = node_name(0);
        let mut before = Excerpt::default();
        for command in history {
            let mut changed = ChangedTopics::default();
            registry.apply(command.clone(), &mut changed);
            let excerpt = registry.excerpt(&own, &SECRETS);
            let acl = [AclTopic::Tokens, AclTopic::Policies, AclTopic::Roles].map(Topic::Acl);
            let coordinates = [Topic::Coordinates];
            let nodes = registry.nodes_for_agent(&own).into_iter().map(Topic::Node);
            let is_woken = nodes.chain(acl).chain(coordinates).any(|topic| is_changed(&changed, &topic));
            prop_assert!(excerpt == before || is_woken, "by {command:?}");
            let part = Registry::from(excerpt.clone());
            prop_assert_eq!(part.verify(), Ok(()));
            prop_assert_eq!(part.node(&own), registry.node(&own));
            prop_assert!(part.instances_on(&own).eq(registry.instances_on(&own)));
            prop_assert!(part.checks_on(&own).eq(registry.checks_on(&own)));
            let known = |registry: &Registry| SECRETS.map(|secret| registry.acl_token_of(&secret).map(|row| row.accessor.clone()));
            prop_assert_eq!(known(&part), known(&registry));
            before = excerpt;
        }
    }

    #[test]
    fn changes_lead_to_the_rows_of_a_whole_excerpt(history in history(), step in 1usize..5) {
        let mut registry = Registry::default();
        let mut part = Registry::default();
        let own = node_name(0);
        for commands in history.chunks(step) {
            for command in commands {
                registry.apply(command.clone(), &mut ChangedTopics::default());
            }
            let (changes, nodes) = registry.excerpt_changes(&own, &SECRETS, part.excerpt_version());
            prop_assert_eq!(nodes, registry.nodes_for_agent(&own));
            part = part.with_excerpt_changes(changes).expect("the agent followed this history");
            prop_assert_eq!(part.verify(), Ok(()));
            prop_assert_eq!(part.excerpt(&own, &SECRETS), registry.excerpt(&own, &SECRETS));
        }
    }

    #[test]
    fn changes_of_an_earlier_state_are_exact_or_refused(history in history(), cut: prop::sample::Index) {
        let mut registry = Registry::default();
        let own = node_name(0);
        let mut states = Vec::new();
        for command in history {
            registry.apply(command, &mut ChangedTopics::default());
            states.push(registry.clone());
        }
        let part = Registry::from(registry.excerpt(&own, &SECRETS));
        let restored = cut.get(&states);
        let (changes, _) = restored.excerpt_changes(&own, &SECRETS, part.excerpt_version());
        if let Some(part) = part.with_excerpt_changes(changes) {
            prop_assert_eq!(part.excerpt(&own, &SECRETS), restored.excerpt(&own, &SECRETS));
        }
    }
}

#[test]
fn an_agent_gets_no_probes_of_a_node_that_it_follows() {
    let mut registry = Registry::default();
    let own = node_name(0);
    let other = node_name(2);
    let alias = format!(r#"{{"Name": "alias", "AliasNode": "{other}"}}"#);
    let http =
        r#"{"Name": "web", "HTTP": "http://web", "Interval": "5s", "Header": {"Key": ["hidden"]}}"#;
    for (name, request) in [(own.clone(), &*alias), (other.clone(), http)] {
        let request: CheckRequest = from_slice(request.as_bytes(), Unknown::Ignore).unwrap();
        let checks = vec![
            request
                .validate(&name, InstanceId::none(), Some("c"), None)
                .unwrap(),
        ];
        let node = Node {
            name,
            ..Node::default()
        };
        let node_update = NodeUpdate::Ensure;
        let registration = Registration {
            node,
            node_update,
            instance: None,
            checks: NewCheckRow::all(checks),
            checks_replace: false,
        };
        apply(&mut registry, Command::Register(Box::new(registration)));
    }
    let (changes, _) = registry.excerpt_changes(&own, &[], Registry::default().excerpt_version());
    for part in [
        registry.excerpt(&own, &[]).into(),
        Registry::default().with_excerpt_changes(changes).unwrap(),
    ] {
        let has_probe = |node| {
            Registry::checks_on(&part, node)
                .map(|check| check.definition.is_some())
                .collect::<Vec<_>>()
        };
        assert_eq!([has_probe(&own), has_probe(&other)], [[true], [false]]);
    }
}
