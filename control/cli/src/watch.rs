//! `watch`: reports changes of the registry, once on standard output or repeatedly to a command.
//!
//! Failures are retried with increasing pauses; an invalid query ends the command.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use callboard_common::child_process;
use callboard_common::watch::{Found, Progress, Query, QueryError, ROUND_MIN, Type, pause};
use clap::Args;
use http::{Method, StatusCode};
use tokio::io::AsyncWriteExt as _;
use tokio::signal::unix::SignalKind;
use tokio::time::Instant;

use crate::client::{Api, ClientFlags, Target};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ShellFlag, listen};
use crate::output::{print_error, print_json, print_note};

/// The timeout of a blocking query without a wait time: five minutes and a sixteenth, plus some
/// time for the response.
const TIMEOUT: Duration = Duration::from_secs(330);

/// Watch for changes, and print them or run a command
#[derive(Debug, Args)]
pub(crate) struct Watch {
    #[command(flatten)]
    query: Query,
    #[command(flatten)]
    shell: ShellFlag,
    #[command(flatten)]
    client: ClientFlags,
    /// Command to run at each change. It receives JSON on standard input, and the index as
    /// CONSUL_INDEX
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    program: Vec<String>,
}

/// Runs `watch` until it has its result, or until a signal ends it, which is a success as with
/// Consul.
pub(crate) async fn run(watch: Watch) -> CommandResult {
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    tokio::select! {
        ended = follow(watch) => ended,
        _ = terminate.recv() => Ok(0),
        _ = interrupt.recv() => Ok(0),
    }
}

/// Repeats the blocking query, and runs the command for each change. Without a command, prints the
/// first result and ends.
async fn follow(watch: Watch) -> CommandResult {
    let target = watch.query.target().map_err(|error| match error {
        QueryError::Missing(name) => Failure::usage(format!("this watch type requires -{name}")),
        QueryError::ServiceAndState => Failure::usage(error.to_string()),
    })?;
    if let Some(name) = watch.query.unused() {
        print_note(format!("-{name} has no effect with this watch type"));
    }
    let by_shell = watch.shell.by_shell()?;
    let api = watch.client.api()?;

    let mut progress = Progress::new(watch.query.kind);
    let mut failures = 0;
    loop {
        // A round takes at least this long, so that frequent changes do not cause a busy loop.
        let next = Instant::now() + ROUND_MIN;
        match poll(&api, watch.query.kind, &target, progress.index()).await {
            Ok(found) => {
                failures = 0;
                if let Some(found) = progress.advance(found) {
                    if watch.program.is_empty() {
                        print_json(&found.value)?;
                        return Ok(0);
                    }
                    run_handler(&watch.program, by_shell, &found).await?;
                }
                tokio::time::sleep_until(next).await;
            }
            Err(failure) if is_final(&failure) => return Err(failure),
            Err(failure) => {
                failures += 1;
                print_error(&failure);
                print_note(format!("retrying in {:?}", pause(failures)));
                tokio::time::sleep(pause(failures)).await;
            }
        }
    }
}

/// Whether a retry cannot help: the query is invalid or not permitted.
fn is_final(failure: &Failure) -> bool {
    matches!(failure.kind, Kind::Usage | Kind::Denied | Kind::NotFound)
}

async fn poll(api: &Api, kind: Type, target: &Target, index: u64) -> Result<Found, Failure> {
    let target = target
        .clone()
        .parameter_if("index", &index.to_string(), index > 0);
    let answer = api.ask(Method::GET, target, Bytes::new(), TIMEOUT).await?;
    let doing = "Error watching";
    if answer.status == StatusCode::BAD_REQUEST {
        let mut failure = Failure::from_response(doing, &answer);
        failure.kind = Kind::Usage;
        return Err(failure);
    }
    if !kind.is_result(answer.status) {
        return Err(Failure::from_response(doing, &answer));
    }
    let found = kind.decode(answer.status, &answer.headers, &answer.body);
    found.map_err(|error| {
        Failure::caused_by(
            Kind::Failed,
            format!("{doing}: unexpected response"),
            &error,
        )
    })
}

/// Runs the command with the result. A failure ends the watch. A running command is not interrupted
/// when the watch stops.
async fn run_handler(program: &[String], by_shell: bool, found: &Found) -> Result<(), Failure> {
    let failed = |error: &dyn std::error::Error| {
        Failure::caused_by(Kind::Failed, "Error executing handler", error)
    };
    let mut command = child_process::command(program, by_shell)?;
    command
        .env("CONSUL_INDEX", found.index.to_string())
        .stdin(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failed(&error))?;
    if let Some(mut input) = child.stdin.take() {
        // A command that does not read its input is no error.
        let _ = input.write_all(found.line().as_bytes()).await;
    }
    let status = child.wait().await.map_err(|error| failed(&error))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(
            Kind::Failed,
            format!("Error executing handler: {status}"),
        ))
    }
}
