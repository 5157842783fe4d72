//! `join`, `leave`, `force-leave` and `reload`.

use std::time::Duration;

use bytes::Bytes;
use callboard_common::kubernetes::Departure;
use clap::Args;
use http::Method;

use crate::client::{ClientFlags, Target, success};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{print_error, print_line};
use crate::pod_hook;

/// The timeout of `leave`, which waits until the other nodes know.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(120);

/// Make an agent join a cluster
#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Join servers of other datacenters
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Address of a member, for example 10.0.0.5 or 10.0.0.5:8301; may be repeated
    #[arg(required = true)]
    addresses: Vec<String>,
}

/// Make an agent leave the cluster and stop
///
/// A server first gives up its vote. It stays if too few of the other voters respond.
#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// In a pod: leave only if its StatefulSet was scaled down and goes on without it. Otherwise
    /// wait while the other servers have no majority without it
    #[arg(long)]
    if_scaled_down: bool,
    /// Stop a server even if it cannot give up its vote; writes may stop until it returns
    #[arg(long, conflicts_with = "if_scaled_down")]
    force: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Remove a failed node from the cluster
#[derive(Debug, Args)]
pub(crate) struct ForceLeave {
    /// Remove it from the member list at once
    #[arg(long)]
    prune: bool,
    /// The node is a server of another datacenter
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Name of the node
    node: String,
}

/// Make an agent reload its configuration
#[derive(Debug, Args)]
pub(crate) struct Reload {
    #[command(flatten)]
    client: ClientFlags,
}

/// Joins every address; succeeds if at least one does.
pub(crate) async fn join(join: Join) -> CommandResult {
    let api = join.client.api()?;
    let mut joined = 0;
    let mut last = None;
    for address in &join.addresses {
        let target = Target::of("/v1/agent/join/", address).parameter_if("wan", "1", join.wan);
        match api
            .put(&format!("Error joining address '{address}'"), target, "")
            .await
        {
            Ok(_) => joined += 1,
            Err(failure) => {
                print_error(&failure);
                last = Some(failure.kind);
            }
        }
    }

    if joined == 0 {
        return Err(Failure::new(
            last.unwrap_or(Kind::Failed),
            "Failed to join any nodes.",
        ));
    }
    print_line(format!(
        "Successfully joined cluster by contacting {joined} nodes."
    ))?;
    Ok(0)
}

/// Runs `leave`.
pub(crate) async fn leave(leave: Leave) -> CommandResult {
    let api = leave.client.api()?;
    api.require_own_datacenter("leave").await?;
    if leave.if_scaled_down {
        let pod = &api.agent("Error reading the node's name").await?.node_name;
        if pod_hook::wait_until_spared(&api, pod).await? != Departure::ScaledAway {
            return print_line(format!("{pod} will return, and stays a member")).map(|()| 0);
        }
    }

    let response = loop {
        let target = Target::new("/v1/agent/leave").flag("force", leave.force);
        let response = api
            .ask(Method::PUT, target, Bytes::new(), LEAVE_TIMEOUT)
            .await?;
        match success("Error leaving", response) {
            // The kubelet ends the hook after the grace period.
            Err(refusal) if leave.if_scaled_down && refusal.kind == Kind::Conflict => {
                tokio::time::sleep(pod_hook::POLL).await;
            }
            result => break result?,
        }
    };

    // A server that keeps its vote says so.
    match String::from_utf8_lossy(&response.body).trim() {
        "" => print_line("Graceful leave complete")?,
        caveat => print_line(caveat)?,
    }
    Ok(0)
}

/// Runs `force-leave`.
pub(crate) async fn force_leave(leave: ForceLeave) -> CommandResult {
    let target = Target::of("/v1/agent/force-leave/", &leave.node)
        .flag("prune", leave.prune)
        .parameter_if("wan", "1", leave.wan);
    let api = leave.client.api()?;
    api.require_own_datacenter("force-leave").await?;
    api.put("Error force leaving", target, "").await?;
    Ok(0)
}

/// Runs `reload`.
pub(crate) async fn reload(reload: Reload) -> CommandResult {
    reload
        .client
        .api()?
        .put("Error reloading", Target::new("/v1/agent/reload"), "")
        .await?;
    print_line("Configuration reload triggered")?;
    Ok(0)
}
