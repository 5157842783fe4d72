//! `connect`: the service mesh.

use clap::{Args, Subcommand};

use crate::error::CommandResult;
use crate::{connect_ca, envoy};

/// Manage the service mesh
#[derive(Debug, Args)]
pub(crate) struct Connect {
    #[command(subcommand)]
    command: ConnectCommand,
}

#[derive(Debug, Subcommand)]
enum ConnectCommand {
    /// Manage the CA
    Ca(Box<connect_ca::Ca>),
    // No doc comment: it would replace the longer help on the command's arguments.
    Envoy(Box<envoy::Envoy>),
}

/// Runs a subcommand of `connect`.
pub(crate) async fn run(connect: Connect) -> CommandResult {
    match connect.command {
        ConnectCommand::Ca(ca) => connect_ca::run(*ca).await,
        ConnectCommand::Envoy(envoy) => envoy::run(*envoy).await,
    }
}
