//! The demo (`cargo demo`): a control node, five instances and a sidecar under constant load. One
//! instance is killed, one returns 500, one hangs, another one joins, a bad version is released,
//! and failed calls are counted.
//!
//! This file parses the command line; `play` defines the sequence of events, `stage` manages the
//! processes, `load` makes the calls, `tally` counts them, `meter` counts their attempts at the
//! instances, `dead` observes the killed instance, `fault` the broken ones, and `screen` prints.

mod dead;
mod fault;
mod instance;
mod load;
mod meter;
mod play;
mod programs;
mod screen;
mod stage;
mod tally;

use std::process::ExitCode;
use std::time::Duration;

use callboard_proto::duration::GoDuration;
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use crate::stage::Stage;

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
    let flags = Flags::parse();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error.into()),
    };
    let outcome = match &flags.role {
        Some(Role::Instance { id }) => runtime.block_on(instance::run(id)).map(|()| true),
        None => runtime.block_on(demo(&flags)),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => failed(&error),
    }
}

/// Runs the demo. Returns whether no call failed.
async fn demo(flags: &Flags) -> Result<bool, Error> {
    let programs = programs::build()?;
    let mut stage = Stage::new(programs)?;
    let opened = tokio::select! {
        opened = stage.open() => opened,
        () = told() => Err("stopped before the first call".into()),
    };
    let outcome = match opened {
        Ok(()) => play::run(&mut stage, flags, told()).await,
        Err(error) => Err(error),
    };
    if outcome.is_err() {
        stage.show_logs();
    }
    stage.close().await;
    outcome
}

/// Waits for Ctrl-C or SIGTERM.
async fn told() {
    let terminated = async {
        match signal(SignalKind::terminate()) {
            Ok(mut terminate) => drop(terminate.recv().await),
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        () = terminated => {}
    }
}

fn failed(error: &Error) -> ExitCode {
    screen::print_error(&format!("error: {error}"));
    ExitCode::FAILURE
}

/// Parses a positive duration, in the notation of the configuration.
fn time(text: &str) -> Result<Duration, String> {
    let time = GoDuration::parse(text).map_err(|error| error.to_string())?;
    time.positive()
        .ok_or_else(|| "must be more than 0".to_owned())
}
