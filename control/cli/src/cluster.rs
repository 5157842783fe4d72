//! `join`, `leave`, `force-leave` and `reload`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard_node::login::kubernetes::{Departure, Kubernetes};
use clap::Args;
use http::Method;

use crate::client::{Api, ClientFlags, Target, success};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{print_error, print_line};

/// The timeout of `leave`, which waits until the other nodes know.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a pod that the other servers need asks whether they still do.
const NEEDED_POLL: Duration = Duration::from_secs(2);
/// How long that pod goes on without an answer. An uninstalled chart has taken its rights away.
const NEEDED_WITHOUT_ANSWER: Duration = Duration::from_secs(30);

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
#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// In a pod: leave only if its StatefulSet was scaled down and goes on without it. Otherwise
    /// wait while the other servers have no majority without it
    #[arg(long)]
    if_scaled_down: bool,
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
    let target = Target::new("/v1/agent/leave");
    let api = leave.client.api()?;
    api.require_own_datacenter("leave").await?;
    if leave.if_scaled_down {
        let pod = &api.agent("Error reading the node's name").await?.node_name;
        let Departure::ScaledAway { ordinal } = wait_until_spared(pod).await? else {
            return print_line(format!("{pod} will return, and stays a member")).map(|()| 0);
        };
        wait_for_turn(&api, ordinal).await;
    }

    let answer = api
        .ask(Method::PUT, target, Bytes::new(), LEAVE_TIMEOUT)
        .await?;
    success("Error leaving", answer)?;
    print_line("Graceful leave complete")?;
    Ok(0)
}

/// Holds the `preStop` hook of a server, and with it SIGTERM, while its stop would cost the others
/// their majority. The rolling update of a StatefulSet does not wait for a pod that is down, and
/// ignores the disruption budget.
async fn wait_until_spared(pod: &str) -> Result<Departure, Failure> {
    let mut last_needed: Option<Instant> = None;
    loop {
        // A new client each time, because the kubelet rotates the token.
        match async { Kubernetes::own()?.departure(pod).await }.await {
            Ok(Departure::BreaksMajority) => last_needed = Some(Instant::now()),
            Ok(departure) => return Ok(departure),
            Err(_) if last_needed.is_some_and(|at| at.elapsed() < NEEDED_WITHOUT_ANSWER) => {}
            Err(error) => return Err(Failure::caused_by(Kind::Failed, "Error leaving", &error)),
        }
        tokio::time::sleep(NEEDED_POLL).await;
    }
}

/// Holds the hook of a server that is scaled away until those with higher ordinals have lost their
/// votes. They all get their hooks together, and a leave goes on without the leader's confirmation.
/// So they could all stop as voters, and the rest would never have a quorum again.
async fn wait_for_turn(api: &Api, ordinal: u64) {
    // An error is waited out too. The kubelet ends the hook after the grace period.
    while !has_turn(api, ordinal).await.unwrap_or(false) {
        tokio::time::sleep(NEEDED_POLL).await;
    }
}

async fn has_turn(api: &Api, ordinal: u64) -> Result<bool, Failure> {
    const DOING: &str = "Error reading the voters";
    let voters: Vec<String> = api.json(DOING, Target::new("/v1/status/peers")).await?;
    let leader: String = api.json(DOING, Target::new("/v1/status/leader")).await?;

    // Only a leader can take the vote away. A server that has never joined has none.
    let is_last = voters.len() as u64 <= ordinal + 1;
    Ok(is_last && (!leader.is_empty() || voters.is_empty()))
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
