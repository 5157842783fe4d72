//! `catalog`: datacenters, nodes and services.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use clap::{Args, Subcommand};
use serde::Deserialize;

use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::flags::ListFlag;
use crate::output::{cells, joined_pairs, print_line, print_note, table, write};
use crate::responses::{NodeInstances, WithJson, or_default};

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

/// A row of the list of nodes, or the node in a row of a service.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodeRow {
    node: String,
    #[serde(rename = "ID")]
    id: String,
    address: String,
    datacenter: String,
    #[serde(deserialize_with = "or_default")]
    tagged_addresses: BTreeMap<String, String>,
    #[serde(alias = "NodeMeta", deserialize_with = "or_default")]
    meta: BTreeMap<String, String>,
}

impl NodeRow {
    /// The columns of the table. The short form has only the first group of the id.
    fn cells(&self, detailed: bool) -> Vec<String> {
        let id = if detailed {
            &self.id
        } else {
            self.id.split('-').next().unwrap_or_default()
        };
        let mut line = cells([&self.node, id, &self.address, &self.datacenter]);
        if detailed {
            line.extend([
                joined_pairs(&self.tagged_addresses),
                joined_pairs(&self.meta),
            ]);
        }
        line
    }
}

/// Lists all nodes, or with `-service` those that have an instance of it.
async fn nodes(flags: Nodes) -> Result<(), Failure> {
    let target = match &flags.service {
        Some(service) => Target::of("/v1/catalog/service/", service),
        None => Target::new("/v1/catalog/nodes"),
    };
    let target = with_meta(target, &flags.node_meta)?
        .maybe("near", flags.near.as_deref())
        .maybe("filter", flags.filter.as_deref());
    let api = flags.client.api()?;
    let mut found: Vec<WithJson<NodeRow>> = api.list("Error listing nodes", target).await?;

    // A node can have several instances.
    let mut seen = HashSet::new();
    found.retain(|row| seen.insert(row.node.clone()));
    // With -near, the server has sorted by distance.
    if flags.near.is_none() {
        found.sort_by(|one, other| one.node.cmp(&other.node));
    }

    if flags.shape.is_data() {
        return flags.shape.print(&found, found.iter().map(|row| &row.node));
    }
    if found.is_empty() {
        print_note("No nodes match the given query - try expanding your search");
        return Ok(());
    }

    let detailed = flags.detailed || flags.shape.is_wide();
    let mut lines = vec![cells(["Node", "ID", "Address", "DC"])];
    if detailed {
        lines[0].extend(cells(["TaggedAddresses", "Meta"]));
    }
    lines.extend(found.iter().map(|row| row.cells(detailed)));
    write(table(&lines).as_bytes())
}

async fn services(flags: Services) -> Result<(), Failure> {
    let found = tags_by_service(&flags.client.api()?, &flags).await?;
    if flags.shape.is_data() {
        return flags.shape.print(&found, found.keys());
    }
    if found.is_empty() {
        print_note("No services match the given query - try expanding your search");
        return Ok(());
    }
    if !flags.tags && !flags.shape.is_wide() {
        return found.keys().try_for_each(print_line);
    }

    let lines: Vec<Vec<String>> = found
        .into_iter()
        .map(|(name, tags)| cells([name, Vec::from_iter(tags).join(",")]))
        .collect();
    write(table(&lines).as_bytes())
}

/// The services that the flags select, each with the tags of all its instances.
async fn tags_by_service(
    api: &Api,
    flags: &Services,
) -> Result<BTreeMap<String, BTreeSet<String>>, Failure> {
    let doing = "Error listing services";
    let Some(node) = &flags.node else {
        let target = with_meta(Target::new("/v1/catalog/services"), &flags.node_meta)?;
        let all: Option<BTreeMap<String, Option<BTreeSet<String>>>> =
            api.json(doing, target).await?;
        let all = all.into_iter().flatten();
        return Ok(all
            .map(|(name, tags)| (name, tags.unwrap_or_default()))
            .collect());
    };

    let target = with_meta(Target::of("/v1/catalog/node/", node), &flags.node_meta)?;
    let node: Option<NodeInstances> = api.json(doing, target).await?;
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for instance in node.unwrap_or_default().services.into_values() {
        found
            .entry(instance.service)
            .or_default()
            .extend(instance.tags);
    }
    Ok(found)
}
