//! `data-dir`: converts or truncates the log of a stopped node.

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
    /// Convert the log so that Callboard 0.3.0 can read it
    Downgrade(Folder),
    /// Truncate a damaged log at the first damaged record; a single server loses those writes
    Truncate {
        #[command(flatten)]
        folder: Folder,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Debug, Args)]
struct Folder {
    /// Path of the data directory
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

/// Runs a subcommand of `data-dir`. The node must be stopped.
pub(crate) fn run(arguments: &DataDir) -> CommandResult {
    let failed =
        |error| Failure::caused_by(Kind::Failed, "Error changing the data directory", &error);
    let outcome = match &arguments.command {
        DataDirCommand::Downgrade(Folder { folder }) => {
            check_owner(folder)?;
            if offline::downgrade(folder).map_err(failed)? {
                "Converted the log for Callboard 0.3.0"
            } else {
                "Nothing to convert: Callboard 0.3.0 can use this directory"
            }
        }

        DataDirCommand::Truncate {
            folder: Folder { folder },
            consent,
        } => {
            check_owner(folder)?;
            consent.require(&format!(
                "Discard the log in {} from its first damage on?",
                folder.display()
            ))?;
            if offline::truncate(folder).map_err(failed)? {
                "Removed the damaged part of the log"
            } else {
                "Found no damage in the log"
            }
        }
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
