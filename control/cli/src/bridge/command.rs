//! The arguments of `bridge` and its subcommands.

use std::net::SocketAddr;

use clap::{Args, Subcommand};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::report::{Report, Round, serve_metrics};
use super::request::{self, Request};
use super::side::Side;
use crate::client::{ClientFlags, SourceFlags};
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::output::{print_line, print_note};

#[derive(Debug, Subcommand)]
pub(crate) enum Bridge {
    /// Run the bridge: mirror hosts both ways, and copy all other data from the leading side
    Consul(Box<Consul>),
    /// Show the progress, conflicts and refused rows of the running bridge
    Status(ClientFlags),
    /// Keep the instances of a host visible while its agent is replaced
    Move {
        #[command(flatten)]
        client: ClientFlags,
        /// Name of the node
        node: String,
    },
    /// Resolve all conflicts by discarding the writes on the following side
    Overwrite(ClientFlags),
    /// Reverse the direction in which keys, tokens and rules are copied
    Cutover {
        /// Side that leads from now on
        #[arg(long, value_enum, default_value = "callboard", value_name = "SIDE")]
        to: Side,
        /// Proceed despite refused rows and conflicts; the rows of the new leader win
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        client: ClientFlags,
    },
    /// Take over the nodes without an agent, remove the bridge's rows and end it
    Finish(ClientFlags),
}

#[derive(Debug, Args)]
pub(crate) struct Consul {
    #[command(flatten)]
    from: SourceFlags,
    /// Serve Prometheus metrics at this address, such as 127.0.0.1:9510
    #[arg(long, value_name = "IP:PORT")]
    metrics_addr: Option<SocketAddr>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `bridge`.
pub(crate) async fn run(bridge: Bridge) -> CommandResult {
    let (client, request) = match bridge {
        Bridge::Consul(consul) => return start(*consul).await,
        Bridge::Status(client) => (client, Request::Status),
        Bridge::Move { client, node } => (client, Request::Move(node)),
        Bridge::Overwrite(client) => (client, Request::Overwrite),
        Bridge::Cutover { to, force, client } => (client, Request::Cutover { to, force }),
        Bridge::Finish(client) => (client, Request::Finish),
    };
    match (request::send(&client.api()?.current(), &request).await?, request) {
        (Ok(text), _) => print_line(text).map(|()| 0),
        (Err(text), Request::Status | Request::Overwrite) => print_line(text).map(|()| PROBLEMS_FOUND),
        (Err(text), _) => Err(Failure::new(Kind::Conflict, text)),
    }
}

async fn start(consul: Consul) -> CommandResult {
    let apis = [consul.from.api("bridge consul")?, consul.client.api()?.current()];
    if !apis.iter().all(|api| matches!(api.client.servers(), [agent] if !agent.is_unix())) {
        let text = "the bridge needs one TCP address for each side, at which that agent can also reach itself";
        return Err(Failure::usage(text).hint("for redundancy, run a second bridge with other agents"));
    }
    let (report, reports) = watch::channel(Report { leader: None, catalog: Round::new(), data: Round::new() });
    if let Some(address) = consul.metrics_addr {
        let failed = |error| Failure::caused_by(Kind::Failed, format!("listening on {address}"), &error);
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        print_note(format!("Metrics are at http://{}/metrics", listener.local_addr().map_err(failed)?));
        tokio::spawn(serve_metrics(listener, reports));
    }
    super::run::run(&apis, &report).await.map(|()| 0)
}
