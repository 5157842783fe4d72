//! Which writes go on when the disk is full, and what is left to store afterwards. Pure.
//!
//! A registration is refused before it has any effect. Whatever takes instances out of use
//! succeeds, and is stored in the reserve of the journal or, failing that, as soon as there is
//! space.

use std::collections::BTreeSet;

use callboard_registry::{Command, NodeUpdate};

use super::attempt::AttemptId;
use super::entry::Key;

/// Whether a command is refused when the disk is full.
pub(super) fn needs_space(command: &Command) -> bool {
    let Command::Register(registration) = command else {
        return false;
    };
    match registration.instance {
        // Only the proxy of a service that was just accepted leaves the node as it is.
        Some(_) => registration.node_update != NodeUpdate::Skip,
        None => registration
            .checks
            .iter()
            .any(|new| &*new.check.kind != "maintenance"),
    }
}

/// Changes that are in effect and not on disk.
#[derive(Default)]
pub(super) struct Unstored {
    pub(super) keys: BTreeSet<Key>,
    /// The writes that caused them. Until their end is stored, a restart takes their results from
    /// the registry.
    pub(super) ended: Vec<AttemptId>,
}

impl Unstored {
    /// Adds changes. Returns whether they are the first.
    pub(super) fn add(&mut self, keys: &[Key], ended: &[AttemptId]) -> bool {
        let are_first = self.keys.is_empty();
        self.keys.extend(keys.iter().cloned());
        self.ended.extend(ended);
        are_first
    }
}
