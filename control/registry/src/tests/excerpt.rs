//! The part of the registry that a client agent receives.

use callboard_proto::acl::rows::SecretHash;

use super::*;
use crate::{AclTopic, Excerpt};

const SECRETS: [SecretHash; 3] = [SecretHash([0; 32]), SecretHash([1; 32]), SecretHash([2; 32])];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// The agent has the rows of its node, and a server that waits for a change of the excerpt is woken by each.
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
}
