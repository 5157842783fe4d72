//! The flags of the commands that list and watch rows.

use clap::Args;

use super::status::{Status, WithStatus};
use crate::client::ClientFlags;
use crate::flags::ListFlag;

/// Selects rows, their format and the agent.
#[derive(Debug, Args)]
pub(crate) struct Listing {
    /// Show only rows with this status; several are separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    status: Vec<Status>,
    #[command(flatten)]
    pub(super) shape: ListFlag,
    #[command(flatten)]
    pub(super) client: ClientFlags,
}

impl Listing {
    /// The rows that the flags select.
    pub(super) fn select<R: WithStatus>(&self, rows: impl IntoIterator<Item = R>) -> Vec<R> {
        let fits =
            |row: &R| self.status.is_empty() || self.status.iter().any(|it| row.has_status(*it));
        rows.into_iter().filter(fits).collect()
    }
}
