//! The commands of the registry that concern the local state. Pure.

use callboard_proto::{CheckId, InstanceId};
use callboard_registry::{Command, Registration};

/// A command that changes a service or a check of an agent.
#[derive(Clone, Copy)]
pub(super) enum LocalWrite<'a> {
    Register(&'a Registration),
    DeregisterService(&'a InstanceId),
    DeregisterCheck(&'a CheckId),
    UpdateCheck(&'a CheckId),
}

impl<'a> LocalWrite<'a> {
    /// `None` for a command that no client writes through the local state.
    pub(super) fn of(command: &'a Command) -> Option<Self> {
        match command {
            Command::Register(registration) => Some(Self::Register(registration)),
            Command::DeregisterInstance { id, .. } => Some(Self::DeregisterService(id)),
            Command::DeregisterCheck { id, .. } => Some(Self::DeregisterCheck(id)),
            Command::UpdateCheck { id, .. } => Some(Self::UpdateCheck(id)),
            Command::DeregisterNode { .. }
            | Command::KvSet { .. }
            | Command::KvDelete { .. }
            | Command::KvDeletePrefix { .. }
            | Command::ConfigSet { .. }
            | Command::ConfigDelete { .. }
            | Command::Connect(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy { .. }
            | Command::Acl(_)
            | Command::Txn(_)
            | Command::Query(_)
            | Command::Restore(_)
            | Command::Autopilot(_)
            | Command::SetCoordinates(_)
            | Command::Decide(_)
            | Command::KeepAddresses(_)
            | Command::Replicate(_)
            | Command::Federate(_)
            | Command::Release(_)
            | Command::Bridge(_)
            | Command::Acme(_)
            | Command::Site(_)
            | Command::If(_)
            | Command::Noted(..) => None,
        }
    }
}
