//! Starts and ends the maintenance of a node or an instance anywhere in the cluster.

use clap::Args;

use super::model::Node;
use crate::cli::client::{Api, Target};
use crate::cli::error::Failure;
use crate::cli::output::{print_line, print_note};

/// The flags for maintenance.
#[derive(Debug, Args)]
#[group(skip)]
pub(in crate::cli) struct Maintenance {
    /// End the maintenance
    #[arg(long)]
    pub(super) disable: bool,
    /// Reason, shown with the status
    #[arg(long, conflicts_with = "disable")]
    pub(super) reason: Option<String>,
}

impl Maintenance {
    /// Sends the request. `is_local`: the contacted agent keeps the subject registered, and so keeps its maintenance, too.
    pub(super) async fn set(
        &self,
        api: &Api,
        target: Target,
        subject: &str,
        node: &Node,
        is_local: bool,
    ) -> Result<(), Failure> {
        let doing = format!("changing the maintenance of {subject}");
        let reason = self.reason.as_deref().unwrap_or("no reason given");
        let target = target.parameter("enable", !self.disable).parameter_if("reason", reason, !self.disable);
        if is_local {
            api.put(&doing, target.clone(), "").await?;
        }
        // Maintenance that was started from another node is only in the registry.
        if !is_local || self.disable {
            api.put(&doing, target.parameter("node", &node.name), "").await?;
        }
        if !self.disable {
            return print_line(format!("{subject} is in maintenance and gets no new calls"));
        }
        if !is_local && node.agent_check().is_some() {
            print_note(format!("Maintenance that was started at the agent on {} must be ended there", node.name));
        }
        print_line(format!("The maintenance of {subject} has ended"))
    }
}
