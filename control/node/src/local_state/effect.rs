//! Computes the effect of a command on a registry that contains all entries of this node. Pure.

use callboard_proto::Check;
use callboard_registry::{ChangedTopics, Command, Outcome, Refusal, Registry};

use super::entry::{Registered, Writer, is_of_agent, same_check};

/// The states before and after a command.
pub(super) struct Effect<'a> {
    pub(super) before: &'a Registry,
    pub(super) after: &'a Registry,
    /// The real registry, if it has the command and no earlier write can still change it.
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

/// The rows of a command that registers a new service with new checks, if `written` has exactly
/// these for it. Then `written` can stand for the result of [`after`], which would apply the
/// command a second time.
pub(super) fn added(
    before: &Registry,
    command: &Command,
    written: &Registry,
) -> Option<Registered> {
    let Command::Register(registration) = command else {
        return None;
    };
    let node = &registration.node.name;
    let instance = registration.instance.as_ref()?;
    if before.instance(node, instance.id.as_str()).is_some() {
        return None;
    }

    // Another write may have changed the rows since the command was applied.
    let row = written
        .registration(node, &instance.id)
        .filter(|row| row.same_as(instance))?;
    let mut checks: Vec<_> = written.checks_of(node, &instance.id).cloned().collect();
    let is_new_and_written = |check: &Check| {
        before.check(node, check.id.as_str()).is_none()
            && checks
                .iter()
                .any(|row| row.id == check.id && same_check(check, row))
    };
    let has_same_checks = checks.len() == registration.checks.len()
        && registration
            .checks
            .iter()
            .all(|new| is_new_and_written(&new.check));
    if !has_same_checks {
        return None;
    }

    checks.retain(|check| is_of_agent(check));
    checks.shrink_to_fit();
    Some(Registered {
        instance: Some(row.clone()),
        checks,
        newer: Default::default(),
        writer: Writer::Client,
    })
}
