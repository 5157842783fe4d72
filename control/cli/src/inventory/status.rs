//! The status that the commands show for a service, an instance, a node or a check.

use callboard_proto::CheckStatus;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::check::AggregatedStatus;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::terminal::{Cell, Tone};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Passing,
    Warning,
    Critical,
    Maintenance,
    /// The row has left a watched list.
    #[value(skip)]
    Removed,
}

/// A row that `-status` can select, and that a watch can show as removed.
pub(super) trait WithStatus {
    /// Whether calls have a say in it, which change without a change of the catalog.
    const FOLLOWS_CALLS: bool = false;

    /// Whether `-status` selects it. A row with a state also has the status of its checks, or a
    /// script that lists the passing addresses would lose them all while some calls fail.
    fn has_status(&self, wanted: Status) -> bool;
    fn mark_removed(&mut self);
}

impl Status {
    /// The aggregate status of the checks.
    pub(super) fn of(checks: &[&HealthCheck]) -> Status {
        let statuses = checks.iter().map(|check| (check.id.as_str(), check.status));
        match AggregatedStatus::of(statuses) {
            AggregatedStatus::Status(CheckStatus::Passing) => Status::Passing,
            AggregatedStatus::Status(CheckStatus::Warning) => Status::Warning,
            AggregatedStatus::Status(CheckStatus::Critical) => Status::Critical,
            AggregatedStatus::Maintenance => Status::Maintenance,
        }
    }

    /// Whether an instance with this status gets calls.
    pub(super) fn is_usable(self) -> bool {
        matches!(self, Status::Passing | Status::Warning)
    }

    pub(super) fn cell(self) -> Cell {
        match self {
            Status::Passing => Cell::new(Tone::Good, "passing"),
            Status::Warning => Cell::new(Tone::Warning, "warning"),
            Status::Critical => Cell::new(Tone::Bad, "critical"),
            Status::Maintenance => Cell::new(Tone::Warning, "maintenance"),
            Status::Removed => Cell::new(Tone::Plain, "removed"),
        }
    }
}
