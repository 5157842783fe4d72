//! Starts and ends the maintenance of a node or an instance anywhere in the cluster.
//!
//! It is stored as an operator's decision. Consul's routes end a maintenance that was started with
//! them.

use clap::Args;

use super::decisions::{self, DecisionKind, Expiry};
use super::model::Node;
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::output::{print_line, print_note};

/// The flags for maintenance.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Maintenance {
    /// End the maintenance or the drain
    #[arg(long, conflicts_with = "forget_after")]
    pub(super) disable: bool,
    /// Reason, shown with the status
    #[arg(long, conflicts_with = "disable")]
    reason: Option<String>,
    #[command(flatten)]
    expiry: Expiry,
}

/// A registered node or instance.
pub(super) struct Subject<'a> {
    pub(super) api: &'a Api,
    pub(super) node: &'a Node,
    /// Empty for the node itself.
    pub(super) instance: &'a str,
    /// Whether the contacted agent owns the registration, and thus any maintenance started through
    /// Consul's routes.
    pub(super) is_local: bool,
}

impl Maintenance {
    /// Starts or ends the maintenance, according to the flags.
    pub(super) async fn set(&self, subject: &Subject<'_>) -> Result<(), Failure> {
        if self.disable {
            return subject.end().await;
        }
        subject
            .start(
                self.reason.as_deref().unwrap_or("no reason given"),
                &self.expiry,
            )
            .await
    }
}

/// Ends the maintenance of an instance that is not registered, or of such a node if `instance` is
/// empty.
pub(super) async fn end_for_deregistered(
    api: &Api,
    node: &str,
    instance: &str,
) -> Result<(), Failure> {
    let name = if instance.is_empty() { node } else { instance };
    decisions::end(
        api,
        &format!("ending the maintenance of {name}"),
        DecisionKind::Maintenance.target(node, instance),
    )
    .await?;
    print_line(format!("The maintenance of {name} has ended"))
}

impl Subject<'_> {
    /// Starts the maintenance.
    pub(super) async fn start(&self, reason: &str, expiry: &Expiry) -> Result<(), Failure> {
        let api = self.api;
        let name = self.name();
        let doing = format!("starting the maintenance of {name}");
        let target = self.decision().parameter("reason", reason);
        decisions::make(api, &doing, target, expiry).await?;
        print_line(format!("{name} is in maintenance and gets no new calls"))
    }

    async fn end(&self) -> Result<(), Failure> {
        let api = self.api;
        let name = self.name();
        let node = &self.node.name;
        let doing = format!("ending the maintenance of {name}");
        if !decisions::end(api, &doing, self.decision()).await? {
            api.require_own_datacenter("ending a maintenance that is no decision")
                .await?;
            api.put(&doing, self.consul_route().parameter("node", node), "")
                .await?;
            if !self.is_local && self.node.agent_check().is_some() {
                print_note(format!(
                    "Maintenance that `callboard maint` started on {node} must be ended there"
                ));
            }
        }
        if self.is_local {
            api.put(&doing, self.consul_route(), "").await?;
        }
        print_line(format!("The maintenance of {name} has ended"))
    }

    fn name(&self) -> &str {
        if self.instance.is_empty() {
            &self.node.name
        } else {
            self.instance
        }
    }

    fn decision(&self) -> Target {
        DecisionKind::Maintenance.target(&self.node.name, self.instance)
    }

    fn consul_route(&self) -> Target {
        let target = match self.instance {
            "" => Target::new("/v1/agent/maintenance"),
            id => Target::of("/v1/agent/service/maintenance/", id),
        };
        target.parameter("enable", false)
    }
}
