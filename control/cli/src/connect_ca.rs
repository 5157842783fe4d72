//! `connect ca`: the CA of the service mesh.

use clap::{Args, Subcommand};
use serde_json::Value;

use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::input::{file_text, parse_json};
use crate::output::{print_json, print_line};

/// Manage the CA
#[derive(Debug, Args)]
pub(crate) struct Ca {
    #[command(subcommand)]
    command: CaCommand,
}

#[derive(Debug, Subcommand)]
enum CaCommand {
    /// Show the configuration
    GetConfig(GetConfig),
    /// Replace the configuration
    SetConfig(SetConfig),
}

#[derive(Debug, Args)]
struct GetConfig {
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct SetConfig {
    /// File with the configuration, JSON; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    config_file: String,
    /// Skip signing the new root with the old one
    #[arg(long)]
    force_without_cross_signing: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs a subcommand of `connect ca`.
pub(crate) async fn run(ca: Ca) -> CommandResult {
    let target = Target::new("/v1/connect/ca/configuration");
    match ca.command {
        CaCommand::GetConfig(flags) => {
            let found: Value = flags
                .client
                .api()?
                .json("Error querying CA configuration", target)
                .await?;
            print_json(&found)?;
        }

        CaCommand::SetConfig(flags) => {
            let mut body = parse_json(
                &format!("reading {}", flags.config_file),
                &file_text(&flags.config_file)?,
            )?;
            if !body.is_object() {
                return Err(Failure::usage(format!(
                    "{} contains no JSON object",
                    flags.config_file
                )));
            }
            if flags.force_without_cross_signing {
                body["ForceWithoutCrossSigning"] = Value::Bool(true);
            }

            flags
                .client
                .api()?
                .put_json("Error setting CA configuration", target, &body)
                .await?;
            print_line("Configuration updated!")?;
        }
    }
    Ok(0)
}
