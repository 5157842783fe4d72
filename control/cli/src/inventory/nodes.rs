//! `nodes`: the nodes of the catalog, with or without an agent.

use callboard_proto::CheckStatus;
use clap::Subcommand;
use serde_json::json;

use super::decisions;
use super::history::{History, changes};
use super::listing::Listing;
use super::maintenance::{Maintenance, Subject, end_for_deregistered};
use super::model::{self, Node};
use super::rows::{self, CHECKS, INSTANCES, NODES};
use super::states::States;
use crate::check_output::fill_outputs;
use crate::client::{Api, ClientFlags, Target};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

#[derive(Debug, Subcommand)]
pub(crate) enum Nodes {
    /// List nodes with their status
    List(Listing),
    /// Show a node with its instances and checks
    Get {
        /// Name of the node
        node: String,
        #[command(flatten)]
        listing: Listing,
    },
    /// Follow the list of nodes
    Watch(Listing),
    /// Show the last changes on a node
    History {
        /// Name of the node
        node: String,
        #[command(flatten)]
        history: History,
    },
    /// Start or end the maintenance of a node and all its instances
    #[command(aliases = ["maint", "drain"])]
    Maintenance {
        /// Name of the node
        node: String,
        #[command(flatten)]
        flags: Maintenance,
        #[command(flatten)]
        client: ClientFlags,
    },
    /// Remove a node without an agent, with its instances and checks
    Remove {
        /// Name of the node
        node: String,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        client: ClientFlags,
    },
}

/// Runs a subcommand of `nodes`.
pub(crate) async fn run(nodes: Nodes) -> CommandResult {
    match nodes {
        Nodes::List(listing) => {
            let nodes = Node::all(&listing.client.api()?).await?;
            NODES.print(
                &listing.select(nodes.iter().map(rows::node)),
                &listing.shape,
            )
        }
        Nodes::Get { node, listing } => get(&node, &listing).await,
        Nodes::Watch(listing) => {
            let rows = |nodes: &Vec<Node>, _: &States| listing.select(nodes.iter().map(rows::node));
            NODES
                .watch(
                    &listing.client.api()?,
                    Target::new(model::NODES),
                    &listing.shape,
                    rows,
                )
                .await
        }
        Nodes::History { node, history } => history.print(changes().parameter("node", node)).await,
        Nodes::Maintenance {
            node,
            flags,
            client,
        } => maintain(&client.api()?, &node, &flags).await.map(|()| 0),
        Nodes::Remove {
            node,
            consent,
            client,
        } => remove(&client.api()?, &node, &consent).await,
    }
}

async fn get(name: &str, listing: &Listing) -> CommandResult {
    let api = listing.client.api()?;
    let shape = &listing.shape;
    let mut node = Node::named(&api, name).await?;
    fill_outputs(&api, node.checks.iter_mut()).await?;

    let states = States::read(&api).await?;
    let rows = node.services.iter().map(|instance| {
        let checks = node.checks_of(&instance.id);
        rows::instance(&node.name, &node.address, instance, &checks, &states)
    });
    let instances = listing.select(rows);
    let checks = listing.select(node.checks.iter().map(rows::check));
    if shape.is_data() {
        let all = json!({"Node": rows::node(&node), "Instances": instances, "Checks": checks});
        return shape
            .print(&all, instances.iter().map(INSTANCES.name))
            .map(|()| 0);
    }

    NODES.print(&[rows::node(&node)], shape)?;
    print_line("")?;
    INSTANCES.print(&instances, shape)?;
    print_line("")?;
    CHECKS.print(&checks, shape)
}

async fn maintain(api: &Api, name: &str, maintenance: &Maintenance) -> Result<(), Failure> {
    let node = match Node::named(api, name).await {
        Err(failure) if maintenance.disable && failure.kind == Kind::NotFound => {
            let decided = decisions::of_deregistered(api, "").await?;
            let decision = decided
                .iter()
                .find(|row| row.node.eq_ignore_ascii_case(name))
                .ok_or(failure)?;
            return end_for_deregistered(api, &decision.node, "").await;
        }
        found => found?,
    };
    let is_local = node.is_contacted(api).await?;
    maintenance
        .set(&Subject {
            api,
            node: &node,
            instance: "",
            is_local,
        })
        .await
}

async fn remove(api: &Api, name: &str, consent: &Consent) -> CommandResult {
    let node = Node::named(api, name).await?;
    let name = &node.name;
    if let Some(check) = node.agent_check() {
        let failure = Failure::new(
            Kind::Conflict,
            format!("{name} is a member of the cluster, and would come back"),
        );
        return Err(failure.hint(match check.status {
            CheckStatus::Passing => format!("run `callboard leave` on {name}"),
            _ => format!("`callboard force-leave -prune {name}` removes a failed member"),
        }));
    }

    consent.require(&format!(
        "Remove {name} with all its instances ({})?",
        node.services.len()
    ))?;
    api.put_json(
        "removing the node",
        Target::new("/v1/catalog/deregister"),
        &json!({"Node": name}),
    )
    .await?;
    print_line(format!("{name} is removed"))?;
    Ok(0)
}
