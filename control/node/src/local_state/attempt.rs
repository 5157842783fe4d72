//! A write that is under way. If the agent is killed meanwhile, the registry may have the write
//! although its end was not stored here: the attempt tells which entries to compare after the next
//! start. Pure.

use callboard_proto::Index;
use callboard_registry::Command;
use serde::{Deserialize, Serialize};

use super::entry::{Key, Writer};
use super::local_write::LocalWrite;

/// Identifies an attempt, also among those of earlier runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct AttemptId(u64);

impl AttemptId {
    pub(super) fn random() -> AttemptId {
        AttemptId(fastrand::u64(..))
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) keys: Vec<Key>,
    /// Whether the write deregisters the entries.
    pub(super) removes: bool,
    pub(super) writer: Writer,
    /// In place of keys: it registers the services that are created after this index. Only stored
    /// journals have it, for a burst of registrations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) after: Option<Index>,
}

impl Attempt {
    /// The attempt for a command; `None` for a status update, because the registry always has the
    /// newest status.
    pub(super) fn of(command: &Command, writer: &Writer) -> Option<Attempt> {
        let (keys, removes) = match LocalWrite::of(command)? {
            LocalWrite::Register(registration) => {
                // The checks of the registered service are part of its entry.
                let service = registration.instance.as_ref().map(|instance| &instance.id);
                let other_checks = registration
                    .checks
                    .iter()
                    .map(|new| &new.check)
                    .filter(|check| service != Some(&check.instance))
                    .map(|check| Key::Check(check.id.clone()));
                let service = service.cloned().map(Key::Service);
                (service.into_iter().chain(other_checks).collect(), false)
            }
            LocalWrite::DeregisterService(id) => (vec![Key::Service(id.clone())], true),
            LocalWrite::DeregisterCheck(id) => (vec![Key::Check(id.clone())], true),
            LocalWrite::UpdateCheck(_) => return None,
        };

        Some(Attempt {
            keys,
            removes,
            writer: writer.clone(),
            after: None,
        })
    }
}
