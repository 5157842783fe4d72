//! Removes the node of a member from the catalog: the member left, or another one has its name.
//!
//! Services that applications keep registered on the node stay, because they do not depend on its
//! agent. The node then stays too, without the identity of the member.

use callboard_proto::text::Text;
use callboard_proto::{InstanceId, Node, NodeName};
use callboard_registry::{Command, Missing, NodeUpdate, Outcome, Prune, Registration, Registry};
use tracing::info;

use crate::error::Error;
use crate::gossip::MemberInfo;
use crate::leader_term::LeaderTerm;

impl LeaderTerm {
    /// Removes the node that has the id of `member` under another name: the member was renamed
    /// while it was stopped. That node would keep the id reserved, and its services passing.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn deregister_former_name(&self, member: &MemberInfo) -> Result<(), Error> {
        let registry = self.registry();
        let members = self.gossip().members();
        let former = registry
            .nodes_with_id(&member.node_id)
            .filter(|node| !node.name.as_str().eq_ignore_ascii_case(&member.name));
        for node in former.collect::<Vec<_>>() {
            // Two running hosts that were given one `node_id` must not remove each other in turn.
            let holder = members.get(node.name.as_str()).filter(|it| it.is_up());
            if holder.is_some_and(|it| it.info.raft_id != member.raft_id) {
                continue;
            }
            info!(node = %node.name, member = member.name, "deregistering the former name of a member");
            self.deregister_member(&node.name).await?;
        }
        Ok(())
    }

    /// Removes a node with everything that its agent keeps registered.
    ///
    /// # Errors
    /// See [`Error`]. A part may be removed; the node then still has the identity of the member.
    pub(crate) async fn deregister_member(&self, node: &NodeName) -> Result<(), Error> {
        let Removal { first, last } = removal(&self.registry(), node);
        for outcome in self.propose_all(&first).await? {
            if let Outcome::Refused(refusal) = outcome {
                return Err(refusal.into());
            }
        }
        self.propose(last).await
    }
}

/// The commands of a removal.
struct Removal {
    /// Commands that may be applied in any order.
    first: Vec<Command>,
    /// The command that follows all others.
    last: Command,
}

/// Plans the commands that remove a member's node from the catalog. If applications have registered
/// rows on the node that they keep up themselves, only the rows of the agent go.
fn removal(registry: &Registry, name: &NodeName) -> Removal {
    // The rows of applications do not depend on the agent, so they outlast it.
    let (instances_stay, instances_go): (Vec<_>, Vec<_>) = registry
        .instances_on(name)
        .partition(|instance| instance.is_of_application());
    // Maintenance mode is a check without a definition, and ends with the agent. A check that
    // stands for an operator's decision is left out of both lists, because deregistering it would
    // end the decision.
    let (checks_stay, checks_go): (Vec<_>, Vec<_>) = registry
        .checks_of(name, &InstanceId::none())
        .filter(|check| !registry.is_decided(name, &check.id))
        .partition(|check| check.is_of_application() && check.definition.is_some());

    // If nothing stays, one command removes the node with all its rows.
    let known = registry
        .node(name)
        .filter(|_| !instances_stay.is_empty() || !checks_stay.is_empty());
    let Some(known) = known else {
        return Removal {
            first: Vec::new(),
            last: Command::DeregisterNode { node: name.clone() },
        };
    };

    let node = || name.clone();
    let missing = Missing::Ignore;
    let instances = instances_go.into_iter().map(|instance| {
        let id = instance.id.clone();
        Command::DeregisterInstance {
            node: node(),
            id,
            prune: Prune::Keep,
            missing,
        }
    });
    let checks = checks_go.into_iter().map(|check| Command::DeregisterCheck {
        node: node(),
        id: check.id.clone(),
        missing,
    });

    // The node loses the id of the member last: while it has it, the leader repeats the removal.
    let last = Command::Register(Box::new(Registration {
        node: Node {
            id: Text::default(),
            ..Node::clone(known)
        },
        node_update: NodeUpdate::Put,
        instance: None,
        checks: Vec::new(),
        checks_replace: false,
    }));
    Removal {
        first: instances.chain(checks).collect(),
        last,
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::agent::ServiceRequest;
    use callboard_proto::api::check::CheckRequest;
    use callboard_proto::duration::GoDuration;

    use super::*;
    use crate::identity::alive_check;
    use callboard_registry::ChangedTopics;

    fn apply(registry: &mut Registry, command: Command) {
        let outcome = registry.apply(command, &mut ChangedTopics::default());
        assert_eq!(outcome, Outcome::Done);
    }

    fn register(registry: &mut Registry, name: &str, of_application: bool) {
        let node = Node {
            name: NodeName::parse("host").unwrap(),
            id: "id".into(),
            ..Node::default()
        };
        let check = CheckRequest {
            ttl: GoDuration(1_000_000_000),
            ..CheckRequest::default()
        };
        let request = ServiceRequest {
            name: name.to_owned(),
            check: Some(check.clone()),
            ..ServiceRequest::default()
        };
        let (instance, mut checks) = request.validate(&node.name).unwrap();
        let id = format!("{name}-node");
        checks.push(
            CheckRequest { id, ..check }
                .validate(&node.name, InstanceId::none(), None, Some("n"))
                .unwrap(),
        );
        checks.push(alive_check(&node.name).fields);
        let instance = Some(instance);
        let node_update = NodeUpdate::Ensure;
        let mut registration = Registration {
            node,
            node_update,
            instance: instance.map(Into::into),
            checks: callboard_registry::NewCheckRow::all(checks),
            checks_replace: false,
        };
        if of_application {
            registration.set_of_application();
        }
        apply(registry, Command::Register(Box::new(registration)));
    }

    /// The identity of the node, and the ids of the services and checks that are left.
    fn after_removal(mut registry: Registry) -> Option<(String, String)> {
        let name = NodeName::parse("host").unwrap();
        let Removal { first, last } = removal(&registry, &name);
        first
            .into_iter()
            .chain([last])
            .for_each(|command| apply(&mut registry, command));
        let services = registry.instances_on(&name).map(|row| row.id.to_string());
        let checks = registry.checks_on(&name).map(|row| row.id.to_string());
        let left = services.chain(checks).collect::<Vec<_>>().join(" ");
        registry.node(&name).map(|node| (node.id.to_string(), left))
    }

    #[test]
    fn a_node_leaves_with_its_agent_unless_an_application_is_on_it() {
        let mut registry = Registry::default();
        register(&mut registry, "web", false);
        assert_eq!(after_removal(registry.clone()), None);
        register(&mut registry, "app", true);
        assert_eq!(
            after_removal(registry),
            Some((String::new(), "app app-node service:app".to_owned()))
        );
    }
}
