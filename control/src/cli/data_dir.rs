//! `data-dir`: truncates the log of a stopped node.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use callboard_cli::{CommandResult, Consent, Failure, Kind, print_line};
use callboard_consensus::offline;
use clap::{Args, Subcommand};

/// Work on the data directory of a stopped node
#[derive(Debug, Args)]
pub(crate) struct DataDir {
    #[command(subcommand)]
    command: DataDirCommand,
}

#[derive(Debug, Subcommand)]
enum DataDirCommand {
    /// Truncate a damaged log at the first damaged record; a single server loses those writes
    Truncate {
        /// Path of the data directory
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs a subcommand of `data-dir`. The node must be stopped.
pub(crate) fn run(arguments: &DataDir) -> CommandResult {
    let DataDirCommand::Truncate { folder, consent } = &arguments.command;
    check_owner(folder)?;
    consent.require(&format!(
        "Discard the log in {} from its first damage on?",
        folder.display()
    ))?;

    let had_damage = offline::truncate(folder).map_err(|error| {
        Failure::caused_by(Kind::Failed, "Error changing the data directory", &error)
    })?;
    let outcome = if had_damage {
        "Removed the damaged part of the log"
    } else {
        "Found no damage in the log"
    };
    print_line(outcome)?;
    Ok(0)
}

/// Requires the directory's owner, because the node could not read files that another user creates.
fn check_owner(folder: &Path) -> Result<(), Failure> {
    let missing = |error| {
        Failure::caused_by(
            Kind::NotFound,
            format!("{} is not a data directory", folder.display()),
            &error,
        )
    };
    let owner = std::fs::metadata(folder.join("lock"))
        .map_err(missing)?
        .uid();
    if owner == rustix::process::geteuid().as_raw() {
        return Ok(());
    }

    let failure = Failure::new(
        Kind::Denied,
        format!("{} belongs to user {owner}", folder.display()),
    );
    Err(failure.hint(format!(
        "run the command as that user: sudo -u '#{owner}' callboard data-dir ..."
    )))
}
