//! `checks`: the health checks of all nodes.

use callboard_proto::api::health::HealthCheck;
use clap::{Args, Subcommand};

use super::history::{History, changes};
use super::listing::Listing;
use super::model::{Node, unknown};
use super::rows::{self, CHECKS, CheckRow};
use super::states::States;
use super::view::cell;
use crate::check_output::fill_outputs;
use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::output::{print_line, write};
use crate::terminal::{Cell, Terminal, Tone};

#[derive(Debug, Subcommand)]
pub(crate) enum Checks {
    /// List checks with their status and the first line of their output
    List(Selection),
    /// Show a check with its whole output
    Get {
        /// Id of the check
        check: String,
        #[command(flatten)]
        selection: Selection,
    },
    /// Follow the list of checks
    Watch(Selection),
    /// Show when checks changed their status, and their output at that time
    History {
        /// Id of the check [default: all]
        check: Option<String>,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        history: History,
    },
    /// Set a TTL check of the contacted agent to passing
    Pass(Report),
    /// Set a TTL check of the contacted agent to warning
    Warn(Report),
    /// Set a TTL check of the contacted agent to critical
    Fail(Report),
}

#[derive(Debug, Args)]
pub(crate) struct Scope {
    /// Show only checks of this service
    #[arg(long)]
    service: Option<String>,
    /// Show only checks on this node
    #[arg(long)]
    node: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    listing: Listing,
}

#[derive(Debug, Args)]
pub(crate) struct Report {
    /// Id of the check
    check: String,
    /// Output of the check
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs a subcommand of `checks`.
pub(crate) async fn run(checks: Checks) -> CommandResult {
    match checks {
        Checks::List(selection) => CHECKS.print(&selection.read().await?, &selection.listing.shape),
        Checks::Get { check, selection } => get(&check, &selection).await,
        Checks::Watch(selection) => {
            let Listing { shape, client, .. } = &selection.listing;
            let rows = |checks: &Vec<HealthCheck>, _: &States| selection.rows(checks);
            CHECKS
                .watch(&client.api()?, selection.target(), shape, rows)
                .await
        }
        Checks::History {
            check,
            scope: Scope { service, node },
            history,
        } => {
            let target = changes()
                .parameter("kind", "check")
                .maybe("check", check.as_deref());
            history
                .print(
                    target
                        .maybe("service", service.as_deref())
                        .maybe("node", node.as_deref()),
                )
                .await
        }
        Checks::Pass(report) => report.send("pass", "passing").await,
        Checks::Warn(report) => report.send("warn", "warning").await,
        Checks::Fail(report) => report.send("fail", "critical").await,
    }
}

impl Selection {
    fn target(&self) -> Target {
        match (&self.scope.service, &self.scope.node) {
            (Some(service), _) => Target::of("/v1/health/checks/", service),
            (None, Some(node)) => Target::of("/v1/health/node/", node),
            (None, None) => Target::new("/v1/health/state/any"),
        }
    }

    fn rows(&self, checks: &[HealthCheck]) -> Vec<CheckRow> {
        let node = self.scope.node.as_ref();
        let fits = |check: &&HealthCheck| {
            node.is_none_or(|node| node.eq_ignore_ascii_case(check.node.as_str()))
        };
        self.listing
            .select(checks.iter().filter(fits).map(rows::check))
    }

    async fn read(&self) -> Result<Vec<CheckRow>, Failure> {
        let api = self.listing.client.api()?;
        let mut checks: Vec<HealthCheck> = api.json("listing checks", self.target()).await?;
        fill_outputs(&api, checks.iter_mut()).await?;
        Ok(self.rows(&checks))
    }

    /// Reads the checks with one id. Without a scope, the list would have those of all nodes.
    async fn read_with_id(&self, id: &str) -> Result<Vec<CheckRow>, Failure> {
        let api = self.listing.client.api()?;
        let mut checks: Vec<HealthCheck> = match (&self.scope.service, &self.scope.node) {
            (None, None) => {
                let nodes = Node::with_id(&api, id).await?;
                nodes.into_iter().flat_map(|node| node.checks).collect()
            }
            _ => api.json("listing checks", self.target()).await?,
        };

        checks.retain(|check| check.id.as_str() == id);
        fill_outputs(&api, checks.iter_mut()).await?;
        Ok(self.rows(&checks))
    }
}

impl Report {
    async fn send(&self, verb: &str, status: &str) -> CommandResult {
        let target = Target::of(&format!("/v1/agent/check/{verb}/"), &self.check)
            .maybe("note", self.note.as_deref());
        let api = self.client.api()?;
        let doing = "updating the check";
        api.require_own_datacenter(doing).await?;
        api.put(doing, target, "").await?;
        print_line(format!("The status of {} is {status}", self.check))?;
        Ok(0)
    }
}

/// Prints the details and the output of the check with this id, once for each node that has one.
async fn get(id: &str, selection: &Selection) -> CommandResult {
    let found = selection.read_with_id(id).await?;
    if found.is_empty() {
        let ids = selection.read().await?.into_iter().map(|row| row.check);
        return Err(unknown("check", id, ids, "callboard checks list"));
    }

    if selection.listing.shape.is_data() {
        return CHECKS.print(&found, &selection.listing.shape);
    }

    for row in &found {
        write(Terminal::of_stdout().table(0, &details(row)).as_bytes())?;
        print_line(format!("\n{}\n", row.output.trim_end()))?;
    }
    Ok(0)
}

/// One line for each field that has a value, without the output.
fn details(row: &CheckRow) -> Vec<Vec<Cell>> {
    let fields = [
        ("Check", &row.check),
        ("Name", &row.name),
        ("Node", &row.node),
        ("Service", &row.service),
        ("Instance", &row.instance),
        ("Type", &row.kind),
        ("Interval", &row.interval),
        ("Timeout", &row.timeout),
        ("Notes", &row.notes),
    ];

    fields
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(title, value)| (title, cell(value)))
        .chain([("Status", row.status.cell())])
        .map(|(title, cell)| vec![Cell::new(Tone::Strong, title), cell])
        .collect()
}
