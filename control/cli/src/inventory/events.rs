//! `events`: recent changes in the cluster.

use clap::{Args, Subcommand};

use super::history::{History, changes};
use crate::client::Target;
use crate::error::CommandResult;

#[derive(Debug, Subcommand)]
pub(crate) enum Events {
    /// Show the last changes of services, nodes, checks, keys and the leader
    List(Selection),
    /// Show the last changes, and then each new one
    Tail(Selection),
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Show only changes of this kind; may be repeated
    #[arg(
        long,
        value_parser = ["service", "instance", "node", "check", "key", "leader", "registry"]
    )]
    kind: Vec<String>,
    /// Show only changes of this service
    #[arg(long)]
    service: Option<String>,
    /// Show only changes on this node
    #[arg(long)]
    node: Option<String>,
    /// Show the user events that `callboard event` fires instead
    #[arg(long, conflicts_with_all = ["kind", "service", "node"])]
    user: bool,
    #[command(flatten)]
    history: History,
}

impl Selection {
    fn target(&self) -> Target {
        if self.user {
            return Target::new("/v1/event/list");
        }
        let target = changes()
            .maybe("service", self.service.as_deref())
            .maybe("node", self.node.as_deref());
        self.kind
            .iter()
            .fold(target, |target, kind| target.parameter("kind", kind))
    }
}

/// Runs a subcommand of `events`.
pub(crate) async fn run(events: Events) -> CommandResult {
    match events {
        Events::List(selection) => selection.history.print(selection.target()).await,
        Events::Tail(selection) => selection.history.tail(selection.target()).await,
    }
}
