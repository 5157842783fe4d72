//! Classic bugs that the simulator must find. Compiled only with the feature `bugs`, and off until
//! a program calls [`Bug::switch_on`], which only the simulator does.

use std::sync::OnceLock;

/// A bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Entries are acknowledged without a sync.
    LostSync,
    /// A node that believes it leads serves reads without a barrier.
    StaleRead,
    /// A write whose response was lost is repeated although the log shows it.
    AppliedTwice,
    /// A checkpoint from the leader does not wake blocked readers.
    LostWakeUp,
    /// A new leader keeps the timers of sessions that it had as a follower.
    EarlyExpiry,
    /// A membership change counts as stored by servers that do not respond, so the next one begins
    /// too early.
    OverlappingChanges,
    /// The vote is not stored.
    ForgottenVote,
    /// A leader that is deposed during a write acknowledges it.
    DeposedAcknowledgement,
    /// A leader that wakes from a pause forwards the expiries of its timers to its successor.
    StaleExpiry,
}

static ON: OnceLock<Bug> = OnceLock::new();

impl Bug {
    /// Every bug.
    pub const ALL: [Self; 9] = [
        Self::LostSync,
        Self::StaleRead,
        Self::AppliedTwice,
        Self::LostWakeUp,
        Self::EarlyExpiry,
        Self::OverlappingChanges,
        Self::ForgottenVote,
        Self::DeposedAcknowledgement,
        Self::StaleExpiry,
    ];

    /// Enables this bug for the process, unless a bug is already enabled.
    pub fn switch_on(self) {
        ON.get_or_init(|| self);
    }

    /// Whether the process has this bug.
    #[must_use]
    pub fn is_on(self) -> bool {
        ON.get() == Some(&self)
    }
}
