//! `bridge`: runs the bridge to Consul, and sends commands to it.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use callboard_cli::{
    ClientFlags, CommandResult, Failure, Kind, PROBLEMS_FOUND, SourceFlags, listen, print_line,
    print_note,
};
use callboard_migrate::bridge::{self, Report, Request};
use callboard_proto::bridge::{Phase, Side};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;

use super::remote::{failure, remote};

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
    /// Make the other side the home of keys, locks, tokens and rules
    Cutover {
        /// Side that leads from now on
        #[arg(long, value_parser = side(), default_value = "callboard", value_name = "SIDE")]
        to: Side,
        /// Proceed despite refused rows and conflicts; the rows of the new leader win
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        client: ClientFlags,
    },
    /// Take over the nodes without an agent, remove the bridge's rows and end it
    Finish(End),
    /// Give the move up: remove the bridge's rows from Consul, and end it
    Abort(End),
    /// Go on with a move that was restored from a snapshot, and contact Consul again
    Resume(ClientFlags),
    /// Forget a move that has ended or was restored, so that a bridge may begin another
    Reset(ClientFlags),
}

fn side() -> impl TypedValueParser<Value = Side> {
    PossibleValuesParser::new(["consul", "callboard"]).map(|name| {
        if name == "consul" {
            Side::Consul
        } else {
            Side::Callboard
        }
    })
}

#[derive(Debug, Args)]
pub(crate) struct End {
    /// Proceed although services or writes are left behind, or agents cannot be reached
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl End {
    async fn run(self, phase: Phase) -> CommandResult {
        let callboard = remote(self.client.api()?.current());
        let ended = bridge::end(&callboard, phase, self.force, |line| print_note(line));
        print_line(Box::pin(ended).await.map_err(failure)?).map(|()| 0)
    }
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
        Bridge::Finish(end) => return end.run(Phase::Finished).await,
        Bridge::Abort(end) => return end.run(Phase::GivenUp).await,
        Bridge::Resume(client) => {
            let text = bridge::resume(&remote(client.api()?.current()))
                .await
                .map_err(failure)?;
            return print_line(text).map(|()| 0);
        }
        Bridge::Reset(client) => {
            bridge::reset(&remote(client.api()?.current()))
                .await
                .map_err(failure)?;
            return print_line("The next bridge begins a new move, with Consul leading")
                .map(|()| 0);
        }
    };

    // The running bridge carries these out. An inner error is its own refusal, or its report of
    // conflicts.
    let outcome = bridge::send(&remote(client.api()?.current()), &request)
        .await
        .map_err(failure)?;
    match (outcome, request) {
        (Ok(text), _) => print_line(text).map(|()| 0),
        (Err(text), Request::Status | Request::Overwrite) => {
            print_line(text).map(|()| PROBLEMS_FOUND)
        }
        (Err(text), _) => Err(Failure::new(Kind::Conflict, text)),
    }
}

async fn start(consul: Consul) -> CommandResult {
    let tls = consul.from.connection()?;
    let from = remote(consul.from.api("bridge consul")?);
    let to = remote(consul.client.api()?.current());
    let (report, reports) = watch::channel(Report::new(|line| print_note(line)));
    if let Some(address) = consul.metrics_addr {
        let failed =
            |error| Failure::caused_by(Kind::Failed, format!("listening on {address}"), &error);
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        print_note(format!(
            "Metrics are at http://{}/metrics",
            listener.local_addr().map_err(failed)?
        ));
        tokio::spawn(serve_metrics(listener, reports));
    }

    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let stop = futures_util::future::select(Box::pin(interrupt.recv()), Box::pin(terminate.recv()));
    bridge::run(from, tls, &to, &report, stop)
        .await
        .map_err(failure)?;
    Ok(0)
}

/// Responds to every request with the metrics, in the text format of Prometheus.
async fn serve_metrics(listener: TcpListener, report: watch::Receiver<Report>) -> Infallible {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                print_note(format!(
                    "accepting a connection for metrics failed; retrying: {error}"
                ));
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };

        let report = report.clone();
        let service = service_fn(move |_| {
            let response = http::Response::builder().header(
                http::header::CONTENT_TYPE,
                callboard_proto::prometheus::CONTENT_TYPE,
            );
            std::future::ready(response.body(report.borrow().metrics()))
        });
        tokio::spawn(
            http1::Builder::new()
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service),
        );
    }
}
