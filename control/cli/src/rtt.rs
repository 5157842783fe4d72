//! `rtt`: estimates the round trip time between two nodes from their network coordinates.

use callboard_proto::api::coordinate::{CoordinateShown, DatacenterMap};
use callboard_proto::coordinate::Coordinate;
use clap::Args;

use crate::client::{Agent, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// Estimate the round trip time between two nodes
#[derive(Debug, Args)]
pub(crate) struct Rtt {
    /// Use the wide-area coordinates of servers, named NODE.DATACENTER
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Name of a node
    from: String,
    /// Name of another node [default: the agent's node]
    to: Option<String>,
}

/// Runs `rtt`.
pub(crate) async fn run(rtt: Rtt) -> CommandResult {
    let api = rtt.client.api()?;
    let to = match (&rtt.to, rtt.wan) {
        (Some(to), _) => to.clone(),
        (None, wan) => {
            let Agent {
                node_name: node,
                datacenter,
            } = api.agent("Error looking up agent info").await?;
            if wan {
                format!("{node}.{datacenter}")
            } else {
                node
            }
        }
    };
    let doing = "Error getting coordinates";
    let mut known: Vec<(String, Coordinate)> = Vec::new();
    if rtt.wan {
        let areas: Vec<DatacenterMap> = api
            .json(doing, Target::new("/v1/coordinate/datacenters"))
            .await?;
        for DatacenterMap {
            datacenter,
            coordinates,
            ..
        } in areas
        {
            known.extend(
                coordinates
                    .into_iter()
                    .map(|row| (format!("{}.{datacenter}", row.node), row.coord)),
            );
        }
    } else {
        let found: Vec<CoordinateShown> =
            api.json(doing, Target::new("/v1/coordinate/nodes")).await?;
        known.extend(
            found
                .into_iter()
                .map(|row| (row.node.to_string(), row.coord)),
        );
    }
    let of = |name: &str| {
        let found = known
            .iter()
            .find(|(node, _)| node.eq_ignore_ascii_case(name))
            .map(|(_, coordinate)| coordinate);
        found.ok_or_else(|| {
            Failure::new(
                Kind::NotFound,
                format!("Could not find a coordinate for node {name:?}"),
            )
        })
    };
    let seconds = of(&rtt.from)?.distance(of(&to)?);
    let source = if rtt.wan { "WAN" } else { "LAN" };
    print_line(format!(
        "Estimated {} <-> {to} rtt: {:.3} ms (using {source} coordinates)",
        rtt.from,
        seconds * 1000.0
    ))?;
    Ok(0)
}
