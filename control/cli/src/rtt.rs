//! `rtt`: estimates the round trip time between two nodes from their network coordinates.

use callboard_proto::api::coordinate::{CoordinateShown, DatacenterMap};
use callboard_proto::coordinate::Coordinate;
use clap::Args;

use crate::client::{Agent, Api, ClientFlags, Target};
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

/// Runs `rtt`: estimates the round trip between two nodes from their network coordinates. Nothing
/// is measured.
pub(crate) async fn run(rtt: Rtt) -> CommandResult {
    let api = rtt.client.api()?;
    let to = match (&rtt.to, rtt.wan) {
        (Some(to), _) => to.clone(),
        // The default is the agent itself. Between datacenters, a node is named NODE.DATACENTER.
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

    let known = coordinates(&api, rtt.wan).await?;
    let seconds = coordinate_of(&known, &rtt.from)?.distance(coordinate_of(&known, &to)?);

    let source = if rtt.wan { "WAN" } else { "LAN" };
    print_line(format!(
        "Estimated {} <-> {to} rtt: {:.3} ms (using {source} coordinates)",
        rtt.from,
        seconds * 1000.0
    ))?;
    Ok(0)
}

fn coordinate_of<'a>(
    known: &'a [(String, Coordinate)],
    name: &str,
) -> Result<&'a Coordinate, Failure> {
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
}

/// The coordinates by the name of the node, which is NODE.DATACENTER for `wan`.
async fn coordinates(api: &Api, wan: bool) -> Result<Vec<(String, Coordinate)>, Failure> {
    let doing = "Error getting coordinates";
    if !wan {
        let rows: Vec<CoordinateShown> =
            api.json(doing, Target::new("/v1/coordinate/nodes")).await?;
        let rows = rows.into_iter();
        return Ok(rows.map(|row| (row.node.to_string(), row.coord)).collect());
    }

    let maps: Vec<DatacenterMap> = api
        .json(doing, Target::new("/v1/coordinate/datacenters"))
        .await?;
    let mut known = Vec::new();
    for map in maps {
        for row in map.coordinates {
            known.push((format!("{}.{}", row.node, map.datacenter), row.coord));
        }
    }
    Ok(known)
}
