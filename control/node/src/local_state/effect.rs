//! Computes the effect of a command on a registry that contains all entries of this node. Pure.

use callboard_registry::{ChangedTopics, CheckRow, Command, Outcome, Refusal, Registry};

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

/// Returns the entry for the agent's local state after a command has registered a new service, by
/// taking the service and its checks from the real registry.
///
/// This is a shortcut for the most common write. In general, the effect of a command is found with
/// [`after`], which applies it a second time, to a clone of the registry.
///
/// `before` is the state before the command, and `latest` the real registry after it. Returns
/// `None` unless the service and all its checks are new, and `latest` has them as the command gave
/// them.
pub(super) fn added(before: &Registry, command: &Command, latest: &Registry) -> Option<Registered> {
    let Command::Register(registration) = command else {
        return None;
    };
    let node = &registration.node.name;
    let instance = registration.instance.as_ref()?;
    if before.instance(node, instance.id.as_str()).is_some() {
        return None;
    }

    // Another write may have changed the service or its checks since the command was applied, so
    // both are compared with the command.
    let row = latest
        .registration(node, &instance.id)
        .filter(|row| row.same_as(instance))?;
    let mut checks: Vec<_> = latest.checks_of(node, &instance.id).cloned().collect();
    let is_new_and_written = |check: &CheckRow| {
        before.check(node, check.id.as_str()).is_none()
            && checks
                .iter()
                .any(|row| row.id == check.id && same_check(check, row))
    };
    let has_same_checks = checks.len() == registration.checks.len()
        && registration
            .checks
            .iter()
            .all(|new| is_new_and_written(&new.clone().into_check()));
    if !has_same_checks {
        return None;
    }

    // The local state holds only the checks that were registered with this agent.
    checks.retain(|check| is_of_agent(check));
    checks.shrink_to_fit();
    Some(Registered {
        instance: Some(row.clone()),
        checks,
        newer: Default::default(),
        // A placeholder: the caller sets the writer of the command.
        writer: Writer::Client,
    })
}
