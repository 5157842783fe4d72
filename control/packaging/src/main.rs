//! Packs the control node and the sidecar, as static binaries that run on every distribution.
//!
//! `debian` and `artifacts` are the commands. `compiler` builds the binaries, `licences` collects
//! what they link, `layout` makes a Debian package, and `image` and `archive` pack the same files
//! in other forms. This program depends on no other crate of the workspace, and takes manual pages
//! and completion scripts from the binaries themselves.

mod archive;
mod artifacts;
mod compiler;
mod debian;
mod destination;
mod image;
mod image_context;
mod layout;
mod licences;
mod package;
mod programs;
mod system;
mod target;
mod training;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Pack the control node and the sidecar
#[derive(Debug, Parser)]
// Each command is reached through the Cargo alias of its name.
#[command(bin_name = "cargo")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Maintainer of the packages; the default address receives no mail
    #[arg(
        long,
        global = true,
        value_name = "NAME <ADDRESS>",
        default_value = "The Callboard contributors <packages@callboard.invalid>"
    )]
    maintainer: String,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Build callboard.deb and callboard-sidecar.deb with static binaries
    Debian(debian::Arguments),
    /// Build the archives, packages and images for amd64 and arm64, the chart and checksums
    Artifacts(artifacts::Arguments),
}

#[expect(clippy::print_stdout, reason = "the result of the command")]
fn main() -> Result<()> {
    let Arguments {
        command,
        maintainer,
    } = Arguments::parse();
    let files = match command {
        Command::Debian(arguments) => debian::run(arguments, &maintainer)?,
        Command::Artifacts(arguments) => artifacts::run(&arguments, &maintainer)?,
    };

    for file in files {
        println!("{}", file.display());
    }
    Ok(())
}
