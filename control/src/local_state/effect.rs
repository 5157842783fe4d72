//! What a command does to the registry with all entries of this node. Pure.

use super::entry::same_check;
use crate::registry::{ChangedTopics, Command, Outcome, Refusal, Registry};

/// The states around a command.
pub(super) struct Effect<'a> {
    pub(super) before: &'a Registry,
    pub(super) after: &'a Registry,
    /// The registry itself, if it has the command.
    pub(super) written: Option<&'a Registry>,
}

/// The state after a command.
pub(super) fn after(before: &Registry, command: &Command) -> Result<Registry, Refusal> {
    let mut after = before.clone();
    match after.apply(command.clone(), &mut ChangedTopics::default()) {
        Outcome::Refused(refusal) => Err(refusal),
        _ => Ok(after),
    }
}

/// Whether a command registers a new service with new checks, and `written` has exactly these rows for it. Then `written` can
/// stand for the result of [`after`], which would apply the command a second time.
pub(super) fn has_added(before: &Registry, command: &Command, written: &Registry) -> bool {
    let Command::Register(registration) = command else { return false };
    let (node, Some(instance)) = (&registration.node.name, &registration.instance) else { return false };
    let rows: Vec<_> = written.checks_of(node, &instance.id).collect();
    before.instance(node, instance.id.as_str()).is_none()
        && written.instance(node, instance.id.as_str()).is_some_and(|row| row.same_as(instance))
        && rows.len() == registration.checks.len()
        && registration.checks.iter().map(|new| &new.check).all(|check| {
            before.check(node, check.id.as_str()).is_none()
                && rows.iter().any(|row| row.id == check.id && same_check(check, row))
        })
}
