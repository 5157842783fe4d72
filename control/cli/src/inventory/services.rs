//! The commands of `services` that show services and change instances.

use std::collections::BTreeMap;

use callboard_proto::api::health::HealthCheck;
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use clap::Subcommand;
use serde::de::IgnoredAny;

use super::decisions::{self, Expiry};
use super::history::{History, changes};
use super::instance::Which;
use super::listing::Listing;
use super::maintenance::Maintenance;
use super::model::{self, Entry, HEALTH, Node, unknown};
use super::rows::{self, INSTANCES, InstanceRow, SERVICES};
use super::states::States;
use crate::check_output::fill_outputs;
use crate::client::{ClientFlags, Target, decode};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ListFlag, time};

#[derive(Debug, Subcommand)]
pub(crate) enum Operation {
    /// List services with the number of their instances by status
    List(Listing),
    /// List the instances of a service, and why they are not healthy
    Get {
        /// Name of the service
        service: String,
        #[command(flatten)]
        listing: Listing,
    },
    /// Follow all services, or the instances of one
    Watch {
        /// Name of the service
        service: Option<String>,
        #[command(flatten)]
        listing: Listing,
    },
    /// Show the last changes of the instances and checks of a service
    History {
        /// Name of the service
        service: String,
        #[command(flatten)]
        history: History,
    },
    /// Start or end the maintenance of an instance
    #[command(alias = "maint")]
    Maintenance {
        #[command(flatten)]
        flags: Maintenance,
        #[command(flatten)]
        which: Which,
    },
    /// Take an instance out of use, wait, and deregister it unless its owner would register it
    /// again
    Drain {
        /// Time to wait for calls in flight
        #[arg(long, value_name = "TIME", default_value = "30s")]
        wait: String,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        expiry: Expiry,
        #[command(flatten)]
        which: Which,
    },
    /// Set the share of calls that an instance gets
    Weight {
        /// Weight while a check has the status warning [default: unchanged]
        #[arg(long, value_name = "WEIGHT")]
        warning: Option<u16>,
        /// Use the weights of the registration again
        #[arg(long, conflicts_with_all = ["weight", "warning", "forget_after"])]
        reset: bool,
        #[command(flatten)]
        expiry: Expiry,
        #[command(flatten)]
        which: Which,
        /// Weight from 1 to 65535; 2 gets twice the calls of 1
        #[arg(value_parser = weight, required_unless_present = "reset")]
        weight: Option<u16>,
    },
    /// List the maintenance, drains and weights that operators have set
    Decisions {
        #[command(flatten)]
        shape: ListFlag,
        #[command(flatten)]
        client: ClientFlags,
    },
}

fn weight(text: &str) -> Result<u16, &'static str> {
    match text.parse() {
        Ok(0) => Err(
            "a weight is at least 1\nhint: `callboard services maintenance` takes an instance out \
             of use",
        ),
        Ok(weight) => Ok(weight),
        Err(_) => Err("accepted: a whole number from 1 to 65535"),
    }
}

impl Entry {
    fn row(&self, states: &States) -> InstanceRow {
        let checks: Vec<&HealthCheck> = self.checks.iter().collect();
        rows::instance(
            &self.node.node,
            &self.node.address,
            &self.service,
            &checks,
            states,
        )
    }
}

/// Runs a subcommand of `services` that shows services, or changes the maintenance or the weight of
/// an instance.
pub(crate) async fn run(operation: Operation) -> CommandResult {
    match operation {
        Operation::List(listing) => {
            let api = listing.client.api()?;
            let nodes = Node::all(&api).await?;
            let rows = rows::services(&nodes, &States::read(&api).await?);
            SERVICES.print(&listing.select(rows), &listing.shape)
        }
        Operation::Get { service, listing } => get(&service, &listing).await,

        Operation::Watch {
            service: None,
            listing,
        } => {
            let rows =
                |nodes: &Vec<Node>, states: &States| listing.select(rows::services(nodes, states));
            SERVICES
                .watch(
                    &listing.client.api()?,
                    Target::new(model::NODES),
                    &listing.shape,
                    rows,
                )
                .await
        }
        Operation::Watch {
            service: Some(service),
            listing,
        } => {
            let rows = |entries: &Vec<Entry>, states: &States| {
                listing.select(entries.iter().map(|it| it.row(states)))
            };
            INSTANCES
                .watch(
                    &listing.client.api()?,
                    Target::of(HEALTH, &service),
                    &listing.shape,
                    rows,
                )
                .await
        }
        Operation::History { service, history } => {
            history.print(changes().parameter("service", service)).await
        }

        Operation::Maintenance { flags, which } => which.maintain(&flags).await.map(|()| 0),
        Operation::Drain {
            wait,
            consent,
            expiry,
            which,
        } => {
            let wait = time("-wait", &wait)?;
            which.drain(wait, &consent, &expiry).await.map(|()| 0)
        }
        Operation::Weight {
            weight: Some(weight),
            warning,
            expiry,
            which,
            ..
        } => which
            .find()
            .await?
            .set_weight(weight, warning, &expiry)
            .await
            .map(|()| 0),
        Operation::Weight {
            weight: None,
            which,
            ..
        } => which.reset_weight().await.map(|()| 0),
        Operation::Decisions { shape, client } => decisions::list(&client.api()?, &shape).await,
    }
}

async fn get(service: &str, listing: &Listing) -> CommandResult {
    let api = listing.client.api()?;
    let doing = "reading the service";
    let answer = api.get(doing, Target::of(HEALTH, service)).await?;
    let mut entries: Vec<Entry> = decode(doing, &answer)?;

    if entries.is_empty() && answer.header(FILTERED_BY_ACLS) == Some("true") {
        let text = format!("access control hides the instances of {service:?}");
        let hint = format!("the token needs service:read on {service:?}, and node:read");
        return Err(Failure::new(Kind::Denied, text).hint(hint));
    }
    if entries.is_empty() {
        let all: BTreeMap<String, IgnoredAny> = api
            .json("listing services", Target::new("/v1/catalog/services"))
            .await?;
        return Err(unknown(
            "service",
            service,
            all.into_keys(),
            "callboard services list",
        ));
    }

    fill_outputs(&api, entries.iter_mut().flat_map(|entry| &mut entry.checks)).await?;
    let states = States::read(&api).await?;
    INSTANCES.print(
        &listing.select(entries.iter().map(|it| it.row(&states))),
        &listing.shape,
    )
}
