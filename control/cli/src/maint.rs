//! `maint`: maintenance mode. Without a flag, lists what is in maintenance mode.

use std::collections::BTreeMap;

use callboard_proto::api::health::HealthCheck;
use callboard_proto::check::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use clap::Args;

use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::output::print_line;

/// Enable or disable maintenance mode of a node or an instance
#[derive(Debug, Args)]
pub(crate) struct Maint {
    /// Enable maintenance mode
    #[arg(long)]
    enable: bool,
    /// Disable maintenance mode
    #[arg(long)]
    disable: bool,
    /// Reason, shown in the check
    #[arg(long)]
    reason: Option<String>,
    /// Id of an instance [default: the node]
    #[arg(long)]
    service: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `maint`: enables or disables maintenance mode for the agent's node or one of its instances,
/// or lists what is in maintenance.
pub(crate) async fn run(maint: Maint) -> CommandResult {
    let api = maint.client.api()?;
    api.require_own_datacenter("maint").await?;
    let service = maint.service.as_deref().filter(|id| !id.is_empty());

    match (maint.enable, maint.disable) {
        (true, true) => {
            return Err(Failure::usage(
                "Only one of -enable or -disable may be provided",
            ));
        }
        (false, false) if maint.reason.is_some() || service.is_some() => {
            return Err(Failure::usage(
                "-reason and -service require -enable or -disable",
            ));
        }
        (false, true) if maint.reason.is_some() => {
            return Err(Failure::usage("Reason may only be provided with -enable"));
        }
        // Without a flag, the command lists what is in maintenance.
        (false, false) => {
            let checks = api
                .json("Error getting checks", Target::new("/v1/agent/checks"))
                .await?;
            return list(&checks);
        }
        _ => {}
    }

    let target = match service {
        Some(id) => Target::of("/v1/agent/service/maintenance/", id),
        None => Target::new("/v1/agent/maintenance"),
    };
    let target = target
        .parameter("enable", maint.enable)
        .maybe("reason", maint.reason.as_deref());
    let state = if maint.enable { "enabled" } else { "disabled" };
    api.put(&format!("Error setting maintenance to {state}"), target, "")
        .await?;

    match service {
        Some(id) => print_line(format!("Service maintenance is now {state} for {id:?}"))?,
        None => print_line(format!("Node maintenance is now {state}"))?,
    }
    Ok(0)
}

fn list(checks: &BTreeMap<String, HealthCheck>) -> CommandResult {
    for (id, check) in checks {
        if id == NODE_MAINTENANCE {
            print_line(format!(
                "Node:\n  Name:   {}\n  Reason: {}\n",
                check.node, check.notes
            ))?;
        } else if let Some(instance) = id.strip_prefix(SERVICE_MAINTENANCE) {
            print_line(format!(
                "Service:\n  ID:     {instance}\n  Reason: {}\n",
                check.notes
            ))?;
        }
    }
    Ok(0)
}
