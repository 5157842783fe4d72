//! Decides which script checks this node runs.
//!
//! A check of another source is run only if the settings allow every source, whichever node took
//! its registration. The scripts of this node's own configuration files are known by their
//! definitions.

use std::collections::HashMap;

use callboard_proto::definition::Probe;
use callboard_proto::{Check, CheckDefinition, CheckId};
use parking_lot::RwLock;
use tokio::sync::Notify;

/// The script checks that this node runs.
#[derive(Debug)]
pub(super) struct Scripts {
    /// Whether scripts of every source are allowed.
    any: bool,
    /// The scripts of the configuration files.
    own: RwLock<HashMap<CheckId, CheckDefinition>>,
    changed: Notify,
}

impl Scripts {
    pub(super) fn new(any: bool) -> Scripts {
        Scripts {
            any,
            own: RwLock::default(),
            changed: Notify::new(),
        }
    }

    /// Whether this node may run a check. Checks without a script always pass.
    pub(super) fn allows(&self, check: &Check) -> bool {
        match check.definition.as_deref() {
            Some(definition) if is_script(definition) => self.any || self.is_own(check),
            _ => true,
        }
    }

    /// Whether a check is one of the configuration files, whose scripts get this process's whole
    /// environment.
    pub(super) fn is_own(&self, check: &Check) -> bool {
        check
            .definition
            .as_deref()
            .is_some_and(|definition| self.own.read().get(&check.id) == Some(definition))
    }

    /// Replaces the scripts of the configuration files.
    pub(super) fn set_own<'a>(&self, checks: impl Iterator<Item = &'a Check>) {
        let definitions =
            checks.filter_map(|check| Some((check.id.clone(), check.definition.as_deref()?)));
        let own: HashMap<CheckId, CheckDefinition> = definitions
            .filter(|(_, definition)| is_script(definition))
            .map(|(id, definition)| (id, definition.clone()))
            .collect();
        let before = std::mem::replace(&mut *self.own.write(), own);
        if before != *self.own.read() {
            self.changed.notify_one();
        }
    }

    /// Waits until the scripts of the configuration files have changed.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

fn is_script(definition: &CheckDefinition) -> bool {
    matches!(definition.probe, Probe::Script { .. })
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::check::CheckRequest;
    use callboard_proto::{InstanceId, NodeName};

    use super::*;

    fn check(id: &str, program: &str) -> Check {
        let interval = callboard_proto::duration::GoDuration(10_000_000_000);
        let request = CheckRequest {
            name: id.into(),
            args: vec![program.into()],
            interval,
            ..CheckRequest::default()
        };
        request
            .validate(
                &NodeName::parse("n1").unwrap(),
                InstanceId::none(),
                None,
                None,
            )
            .unwrap()
            .check
    }

    #[test]
    fn scripts_of_other_sources_need_the_setting_for_every_source() {
        let own = check("disk", "df");
        let scripts = Scripts::new(false);
        assert!(!scripts.allows(&own));
        scripts.set_own([&own].into_iter());
        assert!(scripts.allows(&own));
        assert!(
            !scripts.allows(&check("disk", "rm")),
            "another program under the same id"
        );
        assert!(!scripts.allows(&check("other", "df")));
        assert!(Scripts::new(true).allows(&check("other", "df")));
    }
}
