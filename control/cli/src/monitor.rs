//! `monitor`: streams the log of an agent.

use bytes::Bytes;
use clap::Args;
use http::Method;

use crate::client::{ClientFlags, TIMEOUT, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::write;

/// Stream the log of an agent
#[derive(Debug, Args)]
pub(crate) struct Monitor {
    /// Lowest log level to show: trace, debug, info, warn or err
    #[arg(long, default_value = "info")]
    log_level: String,
    /// Print lines as JSON
    #[arg(long)]
    log_json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints the log until the agent stops or the command is interrupted.
pub(crate) async fn run(monitor: Monitor) -> CommandResult {
    let api = monitor.client.api()?;
    let target = Target::new("/v1/agent/monitor")
        .parameter("loglevel", &monitor.log_level)
        .flag("logjson", monitor.log_json);
    let target = api.full(target, true);
    let mut answer = api
        .client
        .raw()
        .request_streamed(Method::GET, &target, Bytes::new(), TIMEOUT)
        .await?;
    if !answer.status.is_success() {
        return Err(Failure::from_response(
            "Error starting monitor",
            &answer.whole().await?,
        ));
    }
    while let Some(piece) = answer.piece().await? {
        write(&piece)?;
    }
    Err(Failure::new(
        Kind::Failed,
        "Remote side ended the monitor! This usually means that the remote side has exited or \
         crashed",
    ))
}
