//! Applies commands.

use crate::command::{Command, MeshWrite, Outcome};
use crate::state::{Change, Registry};
use crate::topic::ChangedTopics;

impl Registry {
    /// Applies one command of the log, and adds to `touched` the topics whose readers must wake. A
    /// command that changes nothing moves no index and reports no topic.
    pub fn apply(&mut self, command: Command, touched: &mut ChangedTopics) -> Outcome {
        let mut change = Change {
            at: self.index.next(),
            changed: false,
            touched,
        };

        // Some commands revoke a right, which linked datacenters must learn of, or affect the
        // routing between the versions of a service that is being released. Both are found at the
        // end, by comparing with the state that is captured here.
        let revocations = self.facts_at_stake(&command);
        let steering_before = self.before_steering();

        let outcome = match command {
            Command::Register(registration) => self.register(*registration, &mut change),
            Command::DeregisterNode { node } => self.deregister_node(&node, &mut change),
            Command::DeregisterInstance {
                node,
                id,
                prune,
                missing,
            } => self.deregister_instance(&node, &id, prune, missing, &mut change),
            Command::DeregisterCheck { node, id, missing } => {
                self.deregister_check(&node, &id, missing, &mut change)
            }
            Command::UpdateCheck {
                node,
                id,
                status,
                output,
                condition,
            } => self.update_check(&node, &id, status, output, condition, &mut change),
            Command::KvSet {
                key,
                value,
                flags,
                condition,
            } => self.kv_set(key, value, flags, condition, &mut change),
            Command::KvDelete { key, cas } => self.kv_delete(&key, cas, &mut change),
            Command::KvDeletePrefix { prefix } => self.kv_delete_prefix(&prefix, &mut change),
            Command::SessionCreate(session) => self.create_session(*session, &mut change),
            Command::ConfigSet { body, cas } => self.set_config(body, cas, &mut change),
            Command::ConfigDelete { kind, name, cas } => {
                self.delete_config(kind, &name, cas, &mut change)
            }
            Command::Connect(command) => self.connect(command, &mut change),
            Command::SessionDestroy { id } => self.end_session(&id, &mut change),
            Command::Acl(command) => self.write_acl(command, &mut change),
            Command::Query(command) => self.apply_query(command, &mut change),
            Command::Restore(command) => self.apply_restore(command, change.touched),
            Command::SetCoordinates(places) => self.set_coordinates(places, &mut change),
            Command::Txn(ops) => self.apply_txn(ops, &mut change),
            Command::Autopilot(command) => self.apply_autopilot(command, &mut change),
            Command::Decide(command) => self.decide(command, &mut change),
            Command::Replicate(command) => self.replicate(*command, &mut change),
            Command::Federate(command) => self.federate(command, &mut change),
            Command::Release(command) => self.apply_release(command, &mut change),
            Command::Bridge(command) => self.apply_bridge(command, &mut change),
            Command::Acme(command) => self.apply_acme(command, &mut change),
            Command::If(conditional) => self.apply_if(*conditional, None, change.touched),
            Command::Site(command) => self.apply_site(*command, None, change.touched),
            Command::Noted(command, note) => match *command {
                Command::Site(command) => self.apply_site(*command, Some(note), change.touched),
                Command::If(conditional) => self.apply_if(*conditional, Some(note), change.touched),
                command => {
                    // A note is applied after the inner command, because a new version in the
                    // history needs the raised index.
                    let before = self.before_write(&command);
                    let outcome = self.apply(command, change.touched);
                    self.apply_note(note, before, change.touched);
                    outcome
                }
            },
            Command::KeepAddresses(write) => {
                // Virtual addresses are freed only after the write, so that a service that loses
                // its last mesh instance and gains another keeps its address.
                self.mesh.defer_releases();
                let outcome = match write {
                    MeshWrite::Register(registration) => self.register(*registration, &mut change),
                    MeshWrite::Txn(ops) => self.apply_txn(ops, &mut change),
                    MeshWrite::Decide(command) => self.decide(*command, &mut change),
                };
                self.mesh.release_deferred();
                outcome
            }
        };

        // The index rises once, and last: all that follows from the command has the same index.
        if change.changed {
            if let Some(before) = steering_before {
                self.keep_steering(&before, &mut change);
            }
            self.record_facts(revocations);
            self.index = change.at;
        }
        outcome
    }
}
