//! The status of alias checks, from the checks that their token may read. Pure.
//!
//! An alias check shows the output of other checks to every reader of its own service. So it reads
//! with the permissions of the token that registered it. Without a recorded token (a check of a
//! configuration file, or registered without access control) it follows the status of its target,
//! and shows only what the node's own token may read.

use std::collections::HashSet;

use callboard_cluster::acl::{Access, of_check};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::definition::Probe;
use callboard_proto::{Check, CheckStatus, InstanceId, NodeName};
use callboard_registry::Registry;

use super::alias_output::{self, Aliased};

/// Stands for the name and the output of a check that the token may not read.
const HIDDEN_NAME: &str = "(hidden)";
const HIDDEN_OUTPUT: &str = "the token of this check may not read it";

/// The permissions of an alias check.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) access: Access,
    /// Whether a target that the token may not read counts as missing.
    pub(super) has_token: bool,
}

impl Reader {
    fn reads(&self, check: &Check) -> bool {
        let (resource, name) = of_check(check);
        self.access.may(resource, name, Level::Read)
    }

    /// Whether the target of the check exists for its token.
    fn finds(&self, registry: &Registry, (node, instance): (&NodeName, &InstanceId)) -> bool {
        !self.has_token
            || match registry.instance(node, instance.as_str()) {
                Some(instance) => {
                    self.access
                        .may(Resource::Service, instance.service.as_str(), Level::Read)
                }
                None => self.access.may(Resource::Node, node.as_str(), Level::Read),
            }
    }
}

/// The status and output of an alias check, derived from its target; `None` if the check is not an
/// alias.
///
/// An alias among the checks of the target counts as the checks that it follows itself. So aliases
/// in a ring neither keep one another critical for ever nor quote one another without end.
pub(super) fn alias_status(
    registry: &Registry,
    alias: &Check,
    reader: &Reader,
) -> Option<(CheckStatus, String)> {
    // A target that the token may not read looks like one that does not exist.
    let first @ (node, instance) = target(alias)?;
    if !reader.finds(registry, first) {
        return Some(if instance.is_none() {
            alias_output::follow([])
        } else {
            alias_output::missing(instance.as_str(), node.as_str())
        });
    }

    // Follows aliases to the checks that have a status of their own. A check is `shown` only if it
    // and every alias on the way to it are readable.
    let mut targets = vec![(first, true)];
    let mut seen = HashSet::new();
    let mut found: Vec<(&Check, bool)> = Vec::new();
    while let Some(((node, instance), shown)) = targets.pop() {
        if !seen.insert((node.folded(), instance.clone())) {
            continue;
        }
        if !instance.is_none() && registry.instance(node, instance.as_str()).is_none() {
            return Some(if shown {
                alias_output::missing(instance.as_str(), node.as_str())
            } else {
                alias_output::follow([Aliased {
                    name: HIDDEN_NAME,
                    status: CheckStatus::Critical,
                    output: HIDDEN_OUTPUT,
                }])
            });
        }

        // An instance is only as healthy as its node, so the checks of both count.
        let of_node = registry.checks_of(node, &InstanceId::none());
        let of_instance = (!instance.is_none()).then(|| registry.checks_of(node, instance));
        let checks = of_instance.into_iter().flatten().chain(of_node);
        // A *hold* is the check by which a guarded release keeps calls from an instance. An alias
        // ignores it: the release holds proxies back by itself, and must see whether they would be
        // healthy otherwise.
        for check in checks.filter(|check| !check.is_hold()) {
            let shown = shown && reader.reads(check);
            match target(check) {
                Some(next) => targets.push((next, shown)),
                None => found.push((check, shown)),
            }
        }
    }

    // The status of an unreadable check counts, but its texts stay hidden.
    Some(alias_output::follow(found.into_iter().map(
        |(check, shown)| {
            let (name, output) = if shown {
                (&*check.name, &*check.output)
            } else {
                (HIDDEN_NAME, HIDDEN_OUTPUT)
            };
            Aliased {
                name,
                status: check.status,
                output,
            }
        },
    )))
}

/// The node and instance that an alias check follows; `None` for other checks.
fn target(check: &Check) -> Option<(&NodeName, &InstanceId)> {
    match &check.definition.as_deref()?.probe {
        Probe::Alias { node, instance } if node.is_none() => Some((&check.node, instance)),
        Probe::Alias { node, instance } => Some((node, instance)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::acl::Fallback;
    use callboard_proto::api::agent::ServiceRequest;
    use callboard_proto::api::decode::{Unknown, from_slice};

    use super::*;
    use callboard_cluster::acl::{Acl, AclSettings};
    use callboard_registry::{ChangedTopics, Command, NodeUpdate, Registration};

    fn register(registry: &mut Registry, body: &str) {
        let name = NodeName::parse("n1").unwrap();
        let request: ServiceRequest = from_slice(body.as_bytes(), Unknown::Refuse).unwrap();
        let (instance, checks) = request.validate(&name).unwrap();
        let node = callboard_proto::Node {
            name,
            address: "10.0.0.1".into(),
            ..callboard_proto::Node::default()
        };
        let node_update = NodeUpdate::Ensure;
        let registration = Registration {
            node,
            node_update,
            instance: Some(instance.into()),
            checks: callboard_registry::NewCheckRow::all(checks),
            checks_replace: false,
        };
        registry.apply(
            Command::Register(Box::new(registration)),
            &mut ChangedTopics::default(),
        );
    }

    fn says(registry: &Registry, id: &str, reader: &Reader) -> (CheckStatus, String) {
        alias_status(
            registry,
            registry.check(&NodeName::parse("n1").unwrap(), id).unwrap(),
            reader,
        )
        .unwrap()
    }

    fn unrestricted() -> Reader {
        Reader {
            access: Access::unrestricted(),
            has_token: false,
        }
    }

    #[test]
    fn aliases_in_a_ring_follow_the_other_checks_of_the_ring() {
        let mut registry = Registry::default();
        let says = |registry: &Registry, id: &str| says(registry, id, &unrestricted());
        register(
            &mut registry,
            r#"{"name":"a","checks":[{"CheckID":"to-b","alias_service":"b"}]}"#,
        );
        assert_eq!(
            says(&registry, "to-b").1,
            "Service b could not be found on node n1"
        );
        register(
            &mut registry,
            r#"{"name":"b","checks":[{"CheckID":"to-a","alias_service":"a"}]}"#,
        );
        assert_eq!(
            says(&registry, "to-b"),
            (CheckStatus::Passing, "No checks found.".to_owned())
        );
        register(
            &mut registry,
            r#"{"name":"b","checks":[{"CheckID":"own","name":"own","ttl":"9s","status":"warning"},{"CheckID":"to-a","alias_service":"a"}]}"#,
        );
        assert_eq!(
            says(&registry, "to-b"),
            (
                CheckStatus::Warning,
                "Aliased check \"own\" failing: ".to_owned()
            )
        );
        assert_eq!(says(&registry, "to-a"), says(&registry, "to-b"));
    }

    #[test]
    fn an_alias_shows_only_what_its_token_may_read() {
        let mut registry = Registry::default();
        register(
            &mut registry,
            r#"{"name":"a","checks":[{"CheckID":"to-b","alias_service":"b"}]}"#,
        );
        register(
            &mut registry,
            r#"{"name":"b","checks":[{"name":"own","ttl":"9s","status":"warning"}]}"#,
        );
        let settings = AclSettings {
            enabled: true,
            fallback: Fallback::Deny,
            ..AclSettings::default()
        };
        let acl = Acl::new(settings).unwrap();
        let reader = |has_token| Reader {
            access: acl.access(&registry, None).unwrap(),
            has_token,
        };
        let missing = (
            CheckStatus::Critical,
            "Service b could not be found on node n1".to_owned(),
        );
        assert_eq!(
            says(&registry, "to-b", &reader(true)),
            missing,
            "like an instance that does not exist"
        );
        let hidden = "Aliased check \"(hidden)\" failing: the token of this check may not read it"
            .to_owned();
        assert_eq!(
            says(&registry, "to-b", &reader(false)),
            (CheckStatus::Warning, hidden)
        );
    }
}
