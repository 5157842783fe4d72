//! `man`: writes a manual page for each command.

use std::path::PathBuf;

use clap::{Args, Command};

use crate::error::{CommandResult, Failure, Kind};

/// Write the manual pages of all commands into a directory
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// Directory; created if it does not exist
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Runs `man`.
pub(crate) fn run(Man { folder }: &Man, root: Command) -> CommandResult {
    let written =
        std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(root, folder));
    written.map_err(|error| {
        Failure::caused_by(
            Kind::Failed,
            format!("writing to {}", folder.display()),
            &error,
        )
    })?;
    Ok(0)
}
