//! `kv history`, `kv rollback` and `kv purge`.

use clap::{Args, Subcommand};

use super::keys::without_leading_slash;
use crate::client::ClientFlags;
use crate::error::{CommandResult, Failure};
use crate::history::{History, Listing, Purging};

#[derive(Debug, Subcommand)]
pub(super) enum VersionCommand {
    /// List the versions of a key, with time and token
    History {
        #[command(flatten)]
        listing: Listing,
        #[command(flatten)]
        client: ClientFlags,
        /// Key; with -deleted, a prefix
        #[arg(required_unless_present = "deleted")]
        key: Option<String>,
    },
    /// Restore an earlier value of a key, a deleted key or a deleted tree
    Rollback {
        /// The version to restore; with -recurse, the deletion to undo [default: undo the last
        /// change]
        #[arg(long, value_name = "VERSION")]
        version: Option<u64>,
        /// Restore the deleted keys with this prefix; existing keys stay as they are
        #[arg(long)]
        recurse: bool,
        #[command(flatten)]
        key: Key,
    },
    /// Delete the old versions of a key permanently
    Purge {
        /// Purge all keys with this prefix
        #[arg(long)]
        recurse: bool,
        #[command(flatten)]
        which: Purging,
        #[command(flatten)]
        key: Key,
    },
}

#[derive(Debug, Args)]
pub(super) struct Key {
    #[command(flatten)]
    client: ClientFlags,
    /// Key or prefix
    key: String,
}

impl Key {
    fn history(&self) -> Result<History, Failure> {
        Ok(History::of_key(
            self.client.api()?,
            without_leading_slash(&self.key),
        ))
    }
}

pub(super) async fn run(command: VersionCommand) -> CommandResult {
    match command {
        VersionCommand::History {
            listing,
            client,
            key,
        } => {
            Key {
                client,
                key: key.unwrap_or_default(),
            }
            .history()?
            .show(&listing)
            .await
        }
        VersionCommand::Rollback {
            version,
            recurse,
            key,
        } => key.history()?.roll_back(version, recurse).await,
        VersionCommand::Purge {
            recurse,
            which,
            key,
        } => key.history()?.purge(recurse, &which).await,
    }
}
