//! `operator datacenter`: the state of links, and the choice of the primary.

use std::time::Duration;

use callboard_common::responses::datacenters::{DatacenterReport, LinkState, Promotion};
use callboard_common::text::age::age;
use clap::{Args, Subcommand};
use http::Method;

use crate::client::{Api, ClientFlags, Target, decode, success};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure};
use crate::flags::ListFlag;
use crate::output::{cells, print_line, print_note, table, write};

const ROUTE: &str = "/v1/operator/datacenters";
/// The titles of [`columns`].
pub(crate) const HEAD: [&str; 6] = [
    "DATACENTER",
    "ROLE",
    "LINK",
    "ROUND TRIP",
    "COPIES",
    "REPLICATION",
];
/// The timeout of a change, for which a server may wait for the primary twice.
const TIMEOUT: Duration = Duration::from_secs(150);

#[derive(Debug, Args)]
pub(crate) struct Datacenter {
    #[command(subcommand)]
    command: DatacenterCommand,
}

#[derive(Debug, Subcommand)]
enum DatacenterCommand {
    /// List the datacenters with the state of links, copies and replication
    List(List),
    /// Make this datacenter the primary
    Promote(Promote),
    /// Check that this datacenter can replicate the primary
    Follow(Follow),
    /// End all links with a datacenter, and keep it out
    Expel(Named),
    /// Let an expelled datacenter link again
    Admit(Named),
}

#[derive(Debug, Args)]
struct Named {
    #[command(flatten)]
    client: ClientFlags,
    /// Name of the datacenter
    name: String,
}

#[derive(Debug, Args)]
struct List {
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Promote {
    /// Also if the present primary does not hand over; its last writes are lost, except
    /// revocations
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Follow {
    /// Replace the policies, roles, global tokens and config entries of this datacenter by those
    /// of the primary
    #[arg(long)]
    discard: bool,
    /// Follow this datacenter from now on
    #[arg(long, value_name = "NAME")]
    primary: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs a subcommand of `operator datacenter`.
pub(crate) async fn run(datacenter: Datacenter) -> CommandResult {
    match datacenter.command {
        DatacenterCommand::List(flags) => list(flags).await,
        DatacenterCommand::Promote(flags) => promote(flags).await,

        DatacenterCommand::Follow(flags) => {
            let target = Target::new("/v1/operator/datacenters/follow")
                .flag("discard", flags.discard)
                .maybe("primary", flags.primary.as_deref());
            let done = "The datacenter follows the primary";
            change(&flags.client, target, "following the primary", done).await
        }

        DatacenterCommand::Expel(Named { client, name }) => {
            let target = Target::of("/v1/operator/datacenters/expel/", &name);
            let done = "The datacenter is expelled; it still knows the tokens and the mesh's root \
                        key that it had";
            change(&client, target, "expelling the datacenter", done).await
        }
        DatacenterCommand::Admit(Named { client, name }) => {
            let target = Target::of("/v1/operator/datacenters/admit/", &name);
            let done = "The datacenter is admitted";
            change(&client, target, "admitting the datacenter", done).await
        }
    }
}

/// Sends a request without a body. `doing` begins the message of an error, and `done` is printed
/// on success.
async fn change(client: &ClientFlags, target: Target, doing: &str, done: &str) -> CommandResult {
    let response = client.api()?.ask(Method::PUT, target, "", TIMEOUT).await?;
    success(doing, response)?;
    print_line(done)?;
    Ok(0)
}

async fn promote(flags: Promote) -> CommandResult {
    let api = flags.client.api()?;
    let datacenters: Vec<DatacenterReport> = api
        .json("listing the datacenters", Target::new(ROUTE))
        .await?;
    let warnings = promotion_warnings(&datacenters, flags.force);
    for warning in &warnings {
        print_note(format!("warning: {warning}"));
    }
    if flags.force && !warnings.is_empty() {
        flags.consent.on_terminal("Promote this datacenter?")?;
    }

    let doing = "promoting the datacenter";
    let target = Target::new("/v1/operator/datacenters/promote").flag("force", flags.force);
    let response = success(doing, api.ask(Method::PUT, target, "", TIMEOUT).await?)?;

    let promotion: Promotion = decode(doing, &response)?;
    if let Some(reason) = promotion.handover_error {
        print_note(format!("warning: promoted by force, because {reason}"));
    }
    print_line("The datacenter is the primary")?;
    Ok(0)
}

/// Returns warnings about what a promotion of the local datacenter to primary means for the other
/// secondaries: those that cannot be reached, and those whose newer entries would be lost.
fn promotion_warnings(datacenters: &[DatacenterReport], force: bool) -> Vec<String> {
    let is_up = |row: &DatacenterReport| {
        row.link
            .as_ref()
            .is_some_and(|link| link.state == LinkState::Up)
    };
    let primary = datacenters.iter().find(|row| row.primary);
    // This datacenter is the primary already, so nothing changes for the others.
    if primary.is_some_and(|primary| primary.local) {
        return Vec::new();
    }
    // A primary that hands over brings this datacenter up to date first.
    let may_lose_entries = force || !primary.is_some_and(is_up);

    let mut warnings = Vec::new();
    for row in datacenters {
        if row.local || row.primary || row.expelled {
            continue;
        }
        let name = &row.name;
        let is_ahead = row.following.as_ref().is_some_and(|state| state.ahead);
        if is_ahead && may_lose_entries {
            warnings.push(format!(
                "{name} has newer entries of the primary, which are lost unless the primary hands \
                 over; promote {name} instead to keep them"
            ));
        } else if !is_up(row) {
            let consequence = if may_lose_entries {
                "if it has newer entries of the primary, they are lost"
            } else {
                "it follows the new primary when it is back"
            };
            warnings.push(format!(
                "{name} cannot be reached or has no leader; {consequence}"
            ));
        }
    }
    warnings
}

async fn list(List { shape, client }: List) -> CommandResult {
    let found: Vec<DatacenterReport> = client
        .api()?
        .json("listing the datacenters", Target::new(ROUTE))
        .await?;
    if shape.is_data() {
        shape.print(&found, found.iter().map(|row| &row.name))?;
        return Ok(0);
    }
    let mut lines = vec![cells(HEAD.into_iter().chain(["ERROR"]))];
    for row in &found {
        let error = row.link.as_ref().and_then(|link| link.error.clone());
        let error = error
            .or_else(|| row.replication.as_ref()?.error.clone())
            .or_else(|| row.following.as_ref()?.error.clone());
        lines.push(cells(columns(row).into_iter().chain([or_dash(error)])));
    }
    write(table(&lines).as_bytes())?;
    Ok(0)
}

/// Formats a datacenter as a row of a table: its name, its role, the state and round trip of the
/// link to it, the number of its services that are copied here, and the state of replication.
pub(crate) fn columns(row: &DatacenterReport) -> [String; 6] {
    let role = if row.expelled {
        "expelled"
    } else if row.primary {
        "primary"
    } else {
        "secondary"
    };
    let link = match row.link.as_ref().map(|link| &link.state) {
        Some(LinkState::Up) => "up",
        Some(LinkState::Leaderless) => "leaderless",
        Some(LinkState::Connecting) => "connecting",
        Some(LinkState::Down) => "down",
        None if row.local => "local",
        None => "-",
    };

    let round_trip = row.link.as_ref().and_then(|link| link.round_trip_seconds);
    let round_trip = round_trip.map(|seconds| format!("{:.1}ms", seconds * 1000.0));
    let copies = row.copies.as_ref().map(|copies| match copies.stale {
        0 => copies.services.to_string(),
        stale => format!(
            "{} ({stale} stale, {})",
            copies.services,
            age(copies.age_seconds)
        ),
    });

    [
        row.name.clone(),
        role.to_owned(),
        link.to_owned(),
        or_dash(round_trip),
        or_dash(copies),
        or_dash(replication_text(row)),
    ]
}

/// How well this datacenter replicates that of the row, or else how well that one follows.
fn replication_text(row: &DatacenterReport) -> Option<String> {
    if let Some(replication) = &row.replication {
        return Some(match (replication.lag_seconds, &replication.error) {
            (None, _) => "starting".to_owned(),
            (Some(_), None) => "current".to_owned(),
            (Some(lag), Some(_)) => format!("{} behind", age(lag)),
        });
    }

    let has_stopped = row.following.as_ref()?.error.is_some();
    Some(if has_stopped { "stopped" } else { "current" }.to_owned())
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

impl Api {
    /// The datacenter that `-datacenter` names, if it is not that of the agent.
    pub(crate) async fn remote_datacenter(&self) -> Result<Option<String>, Failure> {
        let query = self.full(Target::new("/"), false);
        let Some(named) = query
            .strip_prefix("/?dc=")
            .filter(|named| !named.is_empty())
        else {
            return Ok(None);
        };
        let known: Vec<String> = self
            .json(
                "listing the datacenters",
                Target::new("/v1/catalog/datacenters"),
            )
            .await?;
        // The agent's own is the first.
        Ok(known
            .first()
            .is_none_or(|own| !own.eq_ignore_ascii_case(named))
            .then(|| named.to_owned()))
    }

    /// Refuses another datacenter for work that needs the routes of the agent or a session on its
    /// node.
    pub(crate) async fn require_own_datacenter(&self, doing: &str) -> Result<(), Failure> {
        let Some(remote) = self.remote_datacenter().await? else {
            return Ok(());
        };
        let failure = Failure::usage(format!("{doing} works only in the datacenter of the agent"));
        Err(failure.hint(format!("name an agent of {remote} with -http-addr")))
    }
}
