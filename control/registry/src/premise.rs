//! Judges the premises of conditional writes.

use callboard_proto::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use callboard_proto::{Index, InstanceId, NodeName};

use crate::command::{Command, Conditional, Note, Outcome, Premise};
use crate::state::Registry;
use crate::topic::ChangedTopics;

impl Registry {
    /// Whether a premise is true of this state.
    #[must_use]
    pub fn holds(&self, premise: &Premise) -> bool {
        let is = |found: Option<Index>, seen: &Index| found.unwrap_or_default() == *seen;
        match premise {
            Premise::Policy(id, seen) => is(self.acl_policy(id).map(|row| row.modified), seen),
            Premise::Role(id, seen) => is(self.acl_role(id).map(|row| row.modified), seen),
            Premise::Token(id, seen) => is(self.acl_token(id).map(|row| row.modified), seen),
            Premise::Tree(prefix, seen) => self
                .kv_under(prefix)
                .map(|entry| entry.modified)
                .chain(self.tombstones.under(prefix))
                .all(|index| index <= *seen),
            Premise::Locks(session, seen) => self
                .locked_by(session)
                .all(|key| self.kv_changed(key) <= *seen),
            Premise::Node(node, seen) => self.node_changed(node) <= *seen,
            Premise::Instance(node, id, seen) => self.instance_changed(node, id) <= *seen,
        }
    }

    fn node_changed(&self, node: &NodeName) -> Index {
        let own = self.node(node).map(|row| row.modified);
        own.into_iter()
            .chain(self.instances_on(node).map(|row| row.modified))
            .chain(self.checks_on(node).map(|row| row.created))
            .chain(self.sessions_on(node).map(|row| row.created))
            .fold(self.instance_changed(node, &InstanceId::none()), Index::max)
    }

    fn instance_changed(&self, node: &NodeName, id: &InstanceId) -> Index {
        let maintenance = if id.is_none() {
            self.check(node, NODE_MAINTENANCE)
        } else {
            self.check(node, &format!("{SERVICE_MAINTENANCE}{id}"))
        };
        let registered = self.instance(node, id.as_str()).map(|row| row.modified);
        registered
            .max(maintenance.map(|row| row.modified))
            .unwrap_or_default()
    }

    /// Applies a write and its note, or neither.
    pub(crate) fn apply_if(
        &mut self,
        Conditional { premise, write }: Conditional,
        note: Option<Note>,
        touched: &mut ChangedTopics,
    ) -> Outcome {
        if !self.holds(&premise) {
            return Outcome::Conflict;
        }
        let command = Command::from(write).keeping_addresses();
        self.apply(command.with_note(note), touched)
    }
}
