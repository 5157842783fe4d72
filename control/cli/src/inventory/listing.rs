//! The flags of the commands that list and watch rows.

use clap::Args;
use serde_json::Value;

use super::rows::STATUSES;
use crate::client::ClientFlags;
use crate::flags::ListFlag;

/// Selects rows, their format and the agent.
#[derive(Debug, Args)]
pub(crate) struct Listing {
    /// Show only rows with this status; several are separated by commas
    #[arg(long, value_parser = STATUSES, value_delimiter = ',')]
    status: Vec<String>,
    #[command(flatten)]
    pub(super) shape: ListFlag,
    #[command(flatten)]
    pub(super) client: ClientFlags,
}

impl Listing {
    /// The rows that the flags select.
    pub(super) fn select(&self, rows: impl IntoIterator<Item = Value>) -> Vec<Value> {
        let fits = |row: &Value| {
            self.status.is_empty() || self.status.iter().any(|status| row["Status"] == *status)
        };
        rows.into_iter().filter(fits).collect()
    }
}
