//! The handler of a watch in the agent: it runs a program or sends an HTTP request.

use std::time::Duration;

use callboard::internal::check::probe;
use callboard::server::check::Context;
use callboard_common::child_process::{self, ChildProcess, ProgramError};
use callboard_common::text::printable::one_line;
use callboard_common::watch::Found;
use callboard_proto::CheckStatus;
use callboard_proto::api::meta::INDEX;
use callboard_proto::definition::{CheckDefinition, HttpProbe, Limits, Probe, Thresholds};
use tokio_util::sync::CancellationToken;

/// How much of a handler's output is logged, in bytes.
const OUTPUT_MAX: usize = 4096;

/// Receives each change as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handler {
    /// A program, which reads the change from standard input.
    Program {
        /// The program and its arguments, or a line for the shell.
        words: Vec<String>,
        /// Whether the shell runs the words.
        by_shell: bool,
    },
    /// An HTTP request with the change as its body.
    Http {
        /// The request without its body.
        request: HttpProbe,
        /// The time limit of a request.
        timeout: Duration,
    },
}

/// Why a handler failed.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// The program could not be run.
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// The exit status or the response, with the output.
    #[error("{0}")]
    Failed(String),
}

impl Handler {
    /// Handles a change and returns the output, or `None` if `stop` ended the handler.
    pub async fn run(
        &self,
        change: &Found,
        context: &Context,
        stop: &CancellationToken,
    ) -> Result<Option<String>, HandlerError> {
        match self {
            Handler::Program { words, by_shell } => {
                run_program(words, *by_shell, change, stop).await
            }
            Handler::Http { request, timeout } => stop
                .run_until_cancelled(send(request.clone(), *timeout, change, context))
                .await
                .transpose(),
        }
    }
}

async fn run_program(
    words: &[String],
    by_shell: bool,
    change: &Found,
    stop: &CancellationToken,
) -> Result<Option<String>, HandlerError> {
    let mut command = child_process::command(words, by_shell)?;
    command.env("CONSUL_INDEX", change.index.to_string());
    let (mut program, mut pipe) = ChildProcess::with_input(command, change.line().into_bytes())?;

    // All output is read, so that the program does not block on the pipe. Its start is kept.
    let mut output = Vec::new();
    let mut buffer = vec![0; OUTPUT_MAX];
    let mut keep = |bytes: &[u8]| output.extend(bytes.iter().take(OUTPUT_MAX - output.len()));
    let status = loop {
        tokio::select! {
            status = program.wait() => break status?,
            read = pipe.next(&mut buffer) => keep(&buffer[..read.map_err(ProgramError::Read)?]),
            () = stop.cancelled() => {
                program.end().await?;
                return Ok(None);
            }
        }
    };

    let rest = pipe.read_available(&mut buffer);
    keep(&buffer[..rest]);
    let output = String::from_utf8_lossy(&output).trim_end().to_owned();
    if status.success() {
        Ok(Some(output))
    } else {
        Err(HandlerError::Failed(format!(
            "{status}; output: {output:?}"
        )))
    }
}

/// Sends a change that a watch has found to the watch's HTTP handler. The request is run as the
/// probe of an HTTP check, to have the same roots of trust and the same redirects.
async fn send(
    mut request: HttpProbe,
    timeout: Duration,
    change: &Found,
    context: &Context,
) -> Result<String, HandlerError> {
    request.body = change.line().into();
    request
        .header
        .push((INDEX.into(), change.index.to_string().into()));
    if !request
        .header
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case("content-type"))
    {
        request
            .header
            .push(("content-type".into(), "application/json".into()));
    }

    // The URL of a webhook is often its secret, so it stays out of the log.
    let url = format!(" {}", request.url);
    let definition = CheckDefinition {
        probe: Probe::Http(request),
        interval: Duration::ZERO,
        timeout,
        thresholds: Thresholds::default(),
        reap_after: None,
        output_max: OUTPUT_MAX,
        limits: Limits::default(),
    };

    let report = probe(&definition, context).await;
    let output = one_line(&report.output.replace(&url, "")).into_owned();
    if report.status == CheckStatus::Passing {
        Ok(output)
    } else {
        Err(HandlerError::Failed(output))
    }
}
