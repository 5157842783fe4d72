//! The demo (`cargo demo`): a control node, five instances and a sidecar under constant load. One
//! instance is killed, one returns 500, one hangs, another one joins, a bad version is released,
//! and failed calls are counted.
//!
//! This file parses the command line. `scenario` defines the sequence of events, and `deployment`
//! manages the processes. `load` makes the calls, `tally` counts them, and `meter` counts their
//! attempts at the instances. `kill_observer` follows the killed instance, `fault` the broken ones,
//! and `screen` prints.

mod caller_kind;
mod deployment;
mod fault;
mod instance;
mod kill_observer;
mod load;
mod meter;
mod programs;
mod scenario;
mod screen;
mod tally;

use std::process::ExitCode;
use std::time::Duration;

use callboard_proto::duration::GoDuration;
use clap::{Parser, Subcommand};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::deployment::Deployment;

/// An error that ends the demo.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Run a control node, five instances of a service and a sidecar, and call the service through the
/// SDK and through the sidecar. One instance is killed, one returns 500 for a while, one hangs for
/// a while, and another one joins. Then the release of a bad version aborts itself. Exits with 0 if
/// no call failed after its retries.
#[derive(Debug, Parser)]
#[command(name = "demo")]
struct Flags {
    /// How long to make calls, for example 30s, plus up to 30s for traffic to return [default:
    /// until Ctrl-C]
    #[arg(long = "for", value_name = "TIME", value_parser = time)]
    run_for: Option<Duration>,
    /// Number of SDK callers, and of sidecar callers
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=256))]
    callers: u32,
    /// Interval between two calls of a caller
    #[arg(long, value_name = "TIME", default_value = "25ms", value_parser = time)]
    every: Duration,
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// Run an instance of the service (started by the demo itself)
    #[command(hide = true)]
    Instance {
        /// Id of the instance
        id: String,
    },
}

fn main() -> ExitCode {
    match run(&Flags::parse()) {
        Ok(code) => code,
        Err(error) => {
            screen::print_error(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn run(flags: &Flags) -> Result<ExitCode, Error> {
    Runtime::new()?.block_on(run_role(flags))
}

/// Runs the demo, or one of the instances that the demo starts.
async fn run_role(flags: &Flags) -> Result<ExitCode, Error> {
    if let Some(Role::Instance { id }) = &flags.role {
        instance::run(id).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut deployment = Deployment::new(programs::build()?)?;
    let outcome = demo(&mut deployment, flags).await;

    // The logs are in the deployment's directory, which is removed when it stops.
    if outcome.is_err() {
        deployment.show_logs();
    }
    deployment.stop().await;

    Ok(if outcome? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Starts the processes and runs the scenario. Returns whether no call failed.
async fn demo(deployment: &mut Deployment, flags: &Flags) -> Result<bool, Error> {
    let handles = tokio::select! {
        started = deployment.start() => started?,
        () = stop_signal() => return Err("stopped before the first call".into()),
    };
    scenario::run(deployment, handles, flags, stop_signal()).await
}

/// Waits for Ctrl-C or SIGTERM.
async fn stop_signal() {
    let terminated = async {
        match signal(SignalKind::terminate()) {
            Ok(mut terminate) => drop(terminate.recv().await),
            // Without a handler, SIGTERM ends the process at once.
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        () = terminated => {}
    }
}

/// Parses a positive duration, in the notation of the configuration.
fn time(text: &str) -> Result<Duration, Error> {
    let time = GoDuration::parse(text)?;
    Ok(time.positive().ok_or("must be more than 0")?)
}
