//! `catalog`: datacenters, nodes and services.

use clap::{Args, Subcommand};
use serde_json::Value;

use crate::client::{ClientFlags, Target, rows};
use crate::error::{CommandResult, Failure};
use crate::flags::ListFlag;
use crate::output::{cells, pairs, print_line, print_note, table, text, write};

/// List datacenters, nodes and services
#[derive(Debug, Args)]
pub(crate) struct Catalog {
    #[command(subcommand)]
    command: CatalogCommand,
}

#[derive(Debug, Subcommand)]
enum CatalogCommand {
    /// List datacenters
    Datacenters(Datacenters),
    /// List nodes
    Nodes(Nodes),
    /// List services
    Services(Services),
}

#[derive(Debug, Args)]
struct Datacenters {
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Nodes {
    /// List only nodes with an instance of this service
    #[arg(long)]
    service: Option<String>,
    /// List only nodes with this metadata, for example rack=r7; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    node_meta: Vec<String>,
    /// Sort by distance from this node
    #[arg(long, value_name = "NODE")]
    near: Option<String>,
    /// Include tagged addresses and metadata
    #[arg(long)]
    detailed: bool,
    /// List only nodes that match this expression, for example 'Meta.rack == r7'
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Services {
    /// List only services on this node
    #[arg(long)]
    node: Option<String>,
    /// Include the tags
    #[arg(long)]
    tags: bool,
    /// List only services on nodes with this metadata, for example rack=r7; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    node_meta: Vec<String>,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs a subcommand of `catalog`.
pub(crate) async fn run(catalog: Catalog) -> CommandResult {
    match catalog.command {
        CatalogCommand::Datacenters(datacenters) => {
            let target = Target::new("/v1/catalog/datacenters");
            let found: Vec<String> = datacenters
                .client
                .api()?
                .json("Error listing datacenters", target)
                .await?;
            if datacenters.shape.is_data() {
                datacenters.shape.print(&found, &found)?;
            } else {
                found.iter().try_for_each(print_line)?;
            }
        }
        CatalogCommand::Nodes(flags) => nodes(flags).await?,
        CatalogCommand::Services(flags) => services(flags).await?,
    }
    Ok(0)
}

/// Adds metadata pairs, which the API separates with a colon.
fn with_meta(mut target: Target, pairs: &[String]) -> Result<Target, Failure> {
    for pair in pairs {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(Failure::usage(format!(
                "-node-meta {pair:?} is invalid; accepted: KEY=VALUE"
            )));
        };
        target = target.parameter("node-meta", format!("{key}:{value}"));
    }
    Ok(target)
}

async fn nodes(flags: Nodes) -> Result<(), Failure> {
    let target = match &flags.service {
        Some(service) => Target::of("/v1/catalog/service/", service),
        None => Target::new("/v1/catalog/nodes"),
    };
    let target = with_meta(target, &flags.node_meta)?
        .maybe("near", flags.near.as_deref())
        .maybe("filter", flags.filter.as_deref());
    let mut found = rows(
        flags
            .client
            .api()?
            .json("Error listing nodes", target)
            .await?,
    );
    // A node can have several instances.
    let mut seen = std::collections::HashSet::new();
    found.retain(|row| seen.insert(text(row, "Node")));
    if flags.near.is_none() {
        found.sort_by_key(|row| text(row, "Node"));
    }
    if flags.shape.is_data() {
        return flags
            .shape
            .print(&found, found.iter().map(|row| text(row, "Node")));
    }
    if found.is_empty() {
        print_note("No nodes match the given query - try expanding your search");
        return Ok(());
    }
    let detailed = flags.detailed || flags.shape.is_wide();
    let meta = if flags.service.is_some() {
        "NodeMeta"
    } else {
        "Meta"
    };
    let line = |row: &Value| {
        let id = text(row, "ID");
        let begin = |id: &str| {
            vec![
                text(row, "Node"),
                id.to_owned(),
                text(row, "Address"),
                text(row, "Datacenter"),
            ]
        };
        if detailed {
            [
                begin(&id),
                vec![pairs(&row["TaggedAddresses"]), pairs(&row[meta])],
            ]
            .concat()
        } else {
            begin(id.split('-').next().unwrap_or_default())
        }
    };
    let head = if detailed {
        cells(["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"])
    } else {
        cells(["Node", "ID", "Address", "DC"])
    };
    write(table(&[vec![head], found.iter().map(line).collect()].concat()).as_bytes())
}

async fn services(flags: Services) -> Result<(), Failure> {
    let api = flags.client.api()?;
    let doing = "Error listing services";
    let mut found: Vec<(String, Vec<String>)> = Vec::new();
    let tags = |list: &Value| {
        rows(list.clone())
            .iter()
            .filter_map(|tag| tag.as_str().map(str::to_owned))
            .collect()
    };
    match &flags.node {
        None => {
            let target = with_meta(Target::new("/v1/catalog/services"), &flags.node_meta)?;
            let all: Value = api.json(doing, target).await?;
            found.extend(
                all.as_object()
                    .into_iter()
                    .flatten()
                    .map(|(name, list)| (name.clone(), tags(list))),
            );
        }
        Some(node) => {
            let target = with_meta(Target::of("/v1/catalog/node/", node), &flags.node_meta)?;
            let all: Value = api.json(doing, target).await?;
            for row in all["Services"]
                .as_object()
                .into_iter()
                .flat_map(|rows| rows.values())
            {
                let name = text(row, "Service");
                let more: Vec<String> = tags(&row["Tags"]);
                match found.iter_mut().find(|(known, _)| *known == name) {
                    Some((_, known)) => known.extend(more),
                    None => found.push((name, more)),
                }
            }
        }
    }
    for (_, tags) in &mut found {
        tags.sort();
        tags.dedup();
    }
    found.sort();
    if flags.shape.is_data() {
        let found: std::collections::BTreeMap<_, _> = found.into_iter().collect();
        return flags.shape.print(&found, found.keys());
    }
    if found.is_empty() {
        print_note("No services match the given query - try expanding your search");
        return Ok(());
    }
    if !flags.tags && !flags.shape.is_wide() {
        return found.iter().try_for_each(|(name, _)| print_line(name));
    }
    let lines: Vec<Vec<String>> = found
        .into_iter()
        .map(|(name, tags)| cells([name, tags.join(",")]))
        .collect();
    write(table(&lines).as_bytes())
}
