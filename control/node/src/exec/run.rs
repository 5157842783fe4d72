//! Runs one program and writes its output, piece by piece, until it exits.
//!
//! The program runs with this node's user and environment, without input and without the tokens of
//! this node. It is stopped, with everything that it started, when the session ends, its output
//! cannot be written, or the node stops.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use callboard_common::child_process::{self, ChildProcess, ProcessOutput, ProgramError};
use callboard_common::exec::{Job, JobKeys, Part};
use callboard_process::open_files;
use tempfile::TempPath;
use tokio::process::Command;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::job_store::{JobStore, JobStoreError};
use super::output::{OUTPUT_MAX, PIECE_MAX, Pending};

/// How long a piece that is not full waits for more output.
const FLUSH_AFTER: Duration = Duration::from_millis(500);
/// After this time without output, an empty piece shows that the program is still running. The
/// caller's wait time decides, within these bounds.
const SILENCE_SHORTEST: Duration = Duration::from_millis(200);
const SILENCE_LONGEST: Duration = Duration::from_secs(3600);
/// How much of the pipe is still read after the exit: a background process may write for ever.
const LEFT_IN_PIPE_MAX: usize = OUTPUT_MAX;
/// Reported if there is no exit code.
pub(super) const NO_CODE: i32 = 255;
/// How often starting a script is retried while another process that is being started still holds
/// the file open.
const BUSY_TRIES: u32 = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// Why a program was stopped before its end.
enum Halt {
    /// The node is stopping.
    Stopping,
    /// The session has ended, or the output cannot be written.
    JobStore(JobStoreError),
    /// The system does not report the program's state.
    ChildProcess(ProgramError),
}

impl From<JobStoreError> for Halt {
    fn from(error: JobStoreError) -> Halt {
        Halt::JobStore(error)
    }
}

/// Runs the program of a remote execution to its end, and writes its output and exit code to the KV
/// store for the caller. Returns the exit code.
///
/// # Errors
/// If the results could not be written; the program was stopped.
pub(super) async fn run(
    store: &JobStore,
    job: Job,
    stop: &CancellationToken,
) -> Result<i32, JobStoreError> {
    // The caller gives up on a node that is silent for `wait`. So a program without output gets an
    // empty piece of output written after `silence`.
    let wait = Duration::from_nanos(job.wait.max(0).unsigned_abs());
    let silence = wait.clamp(SILENCE_SHORTEST, SILENCE_LONGEST);
    let mut results = ResultWriter {
        store,
        number: 0,
        last_write: Instant::now(),
        heartbeat: None,
    };

    let code = match start(job).await {
        Ok((program, output, script)) => {
            let ended = run_to_end(program, output, &mut results, silence, stop).await;
            if let Some(script) = script {
                delete_script(script);
            }
            ended?
        }
        Err(error) => {
            results.write_error(&error).await?;
            NO_CODE
        }
    };

    // The exit code is the last key: the caller takes it for the end of the output.
    store.write(Part::Exit, code.to_string().as_bytes()).await?;
    Ok(code)
}

/// Writes the output of a program until it exits or has to be stopped. Returns its exit code.
async fn run_to_end(
    mut program: ChildProcess,
    mut output: ProcessOutput,
    results: &mut ResultWriter<'_>,
    silence: Duration,
    stop: &CancellationToken,
) -> Result<i32, JobStoreError> {
    let store = results.store;
    let ended = tokio::select! {
        ended = write_output(&mut program, &mut output, results, silence) => ended,
        () = store.session_ended() => Err(Halt::JobStore(JobStoreError::Gone)),
        () = stop.cancelled() => Err(Halt::Stopping),
    };
    let halt = match ended {
        Ok(status) => return Ok(code(status)),
        Err(halt) => halt,
    };

    // The program is stopped first, whether or not the reason can be written.
    let status = program.end().await;
    match halt {
        Halt::JobStore(error) => return Err(error),
        Halt::Stopping => {
            results
                .write_piece(b"\ncallboard: this node is stopping\n")
                .await?;
        }
        Halt::ChildProcess(error) => results.write_error(&error).await?,
    }
    Ok(status.map_or(NO_CODE, code))
}

/// The exit code; for a signal, the number that a shell reports.
fn code(status: ExitStatus) -> i32 {
    status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal))
        .unwrap_or(NO_CODE)
}

/// Writes the output of a remotely executed program to the KV store until the program exits.
///
/// The output is stored in pieces. One that is not full waits briefly for more, and an empty one is
/// written after `silence` without output.
async fn write_output(
    program: &mut ChildProcess,
    output: &mut ProcessOutput,
    results: &mut ResultWriter<'_>,
    silence: Duration,
) -> Result<ExitStatus, Halt> {
    let mut pending = Pending::new(OUTPUT_MAX);
    let mut buffer = [0; PIECE_MAX];
    // When the output that does not fill a piece is due.
    let mut flush_at = None;

    let status = loop {
        let due = next_deadline(flush_at, results.last_write + silence);
        tokio::select! {
            status = program.wait() => break status.map_err(Halt::ChildProcess)?,
            read = output.next(&mut buffer) => {
                let read = read.map_err(|error| Halt::ChildProcess(ProgramError::Read(error)))?;
                pending.push(&buffer[..read]);
                while let Some(piece) = pending.full_piece() {
                    results.write_piece(&piece).await?;
                    flush_at = None;
                }
                if flush_at.is_none() && !pending.is_empty() {
                    flush_at = Some(Instant::now() + FLUSH_AFTER);
                }
            }
            () = sleep_until(due) => {
                // An empty piece shows that the program is still running.
                results.write_piece(&pending.next_piece().unwrap_or_default()).await?;
                flush_at = None;
            }
        }
    };

    // The program has exited, but the last of its output may still be in the pipe.
    let mut total = 0;
    while total < LEFT_IN_PIPE_MAX {
        let read = output.read_available(&mut buffer);
        if read == 0 {
            break;
        }
        total += read;
        pending.push(&buffer[..read]);
    }
    while let Some(piece) = pending.next_piece() {
        results.write_piece(&piece).await?;
    }
    Ok(status)
}

/// When the next piece is due: unflushed output never waits longer than the time allowed without
/// output.
fn next_deadline(flush: Option<Instant>, silent: Instant) -> Instant {
    flush.map_or(silent, |flush| flush.min(silent))
}

/// Writes pieces of output with increasing numbers.
struct ResultWriter<'a> {
    store: &'a JobStore,
    number: u32,
    last_write: Instant,
    /// The number of the last empty piece.
    heartbeat: Option<u32>,
}

impl ResultWriter<'_> {
    async fn write_piece(&mut self, piece: &[u8]) -> Result<(), JobStoreError> {
        // The keys cannot number more pieces; the exit code is still written.
        if self.number < JobKeys::PIECES {
            self.store.write(Part::Out(self.number), piece).await?;
            if piece.is_empty() {
                self.delete_heartbeat().await;
                self.heartbeat = Some(self.number);
            }
            self.number += 1;
        }
        self.last_write = Instant::now();
        Ok(())
    }

    /// Deletes the last empty piece. The caller has had enough time to see it, and a program that
    /// runs for days would fill the registry.
    async fn delete_heartbeat(&mut self) {
        let Some(heartbeat) = self.heartbeat.take() else {
            return;
        };
        if let Err(error) = self.store.remove(Part::Out(heartbeat)).await {
            // The key is deleted with the session at the latest.
            debug!(
                session = self.store.session(),
                error = &error as &dyn std::error::Error,
                "could not delete the old heartbeat key"
            );
        }
    }

    /// Writes the reason why there is no more output.
    async fn write_error(&mut self, error: &ProgramError) -> Result<(), JobStoreError> {
        let cause = std::error::Error::source(error)
            .map(|cause| format!(": {cause}"))
            .unwrap_or_default();
        self.write_piece(format!("callboard: {error}{cause}\n").as_bytes())
            .await
    }
}

/// Writes a file that only its owner can read, change and run. It is closed, because an open file
/// cannot be run.
fn write_script(bytes: &[u8]) -> io::Result<TempPath> {
    let mut file = tempfile::Builder::new()
        .prefix("callboard-exec-")
        .permissions(Permissions::from_mode(0o700))
        .tempfile()?;
    file.write_all(bytes)?;
    Ok(file.into_temp_path())
}

/// Dropping the path deletes the file too, but hides a failure.
fn delete_script(script: TempPath) {
    if let Err(error) = script.close() {
        warn!(
            error = &error as &dyn std::error::Error,
            "could not delete a script file"
        );
    }
}

fn without_tokens(mut command: Command) -> Command {
    for name in child_process::TOKEN_VARIABLES {
        command.env_remove(name);
    }
    command
}

/// Starts the program of a remote execution. If it is a script, its temporary file is returned too,
/// and must be kept until the program has ended.
async fn start(job: Job) -> Result<(ChildProcess, ProcessOutput, Option<TempPath>), ProgramError> {
    // Arguments take precedence over a script, and a script over a command for the shell.
    if !job.args.is_empty() || job.script.is_empty() {
        let by_shell = job.args.is_empty();
        let words = if by_shell {
            vec![job.command]
        } else {
            job.args
        };
        let (program, output) =
            ChildProcess::piped(without_tokens(child_process::command(&words, by_shell)?))?;
        return Ok((program, output, None));
    }

    let bytes = job.script.0;
    // A file with an interpreter line runs as it is; others are read by the shell.
    let has_interpreter_line = bytes.starts_with(b"#!");
    let written = tokio::task::spawn_blocking(move || write_script(&bytes)).await;
    let script = written
        .map_err(io::Error::other)
        .flatten()
        .map_err(ProgramError::Start)?;

    let mut tries = 1;
    loop {
        let command = if has_interpreter_line {
            open_files::command(&script)
        } else {
            let mut shell = open_files::command(child_process::shell());
            shell.arg(&script);
            shell
        };
        match ChildProcess::piped(without_tokens(command)) {
            // Another process that was being started while the file was written holds it open until
            // its own exec.
            Err(ProgramError::Start(error))
                if error.kind() == io::ErrorKind::ExecutableFileBusy && tries < BUSY_TRIES =>
            {
                tries += 1;
                tokio::time::sleep(BUSY_PAUSE).await;
            }
            started => return started.map(|(program, output)| (program, output, Some(script))),
        }
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::kv::Base64;

    use super::*;

    async fn output_of(job: Job) -> (Option<i32>, String) {
        let (mut program, output, _script) = start(job).await.unwrap();
        let status = program.wait().await.unwrap();
        let mut buffer = [0; 256];
        let read = output.read_available(&mut buffer);
        (
            status.code(),
            String::from_utf8_lossy(&buffer[..read]).into_owned(),
        )
    }

    #[tokio::test]
    async fn a_job_is_a_program_a_script_or_a_shell_line() {
        let script = |text: &str| Base64(text.as_bytes().to_vec());
        let line = Job {
            command: "echo \"a  b\"; exit 3".to_owned(),
            ..Job::default()
        };
        assert_eq!(output_of(line).await, (Some(3), "a  b\n".to_owned()));
        let words = ["echo", "a  b;", "$x"].map(str::to_owned).to_vec();
        let all = Job {
            args: words,
            command: "echo no".to_owned(),
            script: script("echo no"),
            wait: 0,
        };
        assert_eq!(output_of(all).await, (Some(0), "a  b; $x\n".to_owned()));
        let plain = Job {
            script: script("echo one\necho two"),
            command: "echo no".to_owned(),
            ..Job::default()
        };
        assert_eq!(output_of(plain).await, (Some(0), "one\ntwo\n".to_owned()));
        let own = Job {
            script: script("#!/bin/cat\nitself"),
            ..Job::default()
        };
        assert_eq!(
            output_of(own).await,
            (Some(0), "#!/bin/cat\nitself".to_owned())
        );
    }

    #[tokio::test]
    async fn a_failed_start_is_reported_and_leaves_no_file() {
        let job = Job {
            args: vec!["no-such-program-anywhere".to_owned()],
            ..Job::default()
        };
        assert!(matches!(start(job).await, Err(ProgramError::Start(_))));
        let script = write_script(b"#!/no/such/interpreter\n").unwrap();
        let path = script.to_path_buf();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        delete_script(script);
        assert!(!path.exists());
    }

    #[test]
    fn unflushed_output_does_not_delay_the_empty_piece() {
        let now = Instant::now();
        let sooner = now + Duration::from_millis(200);
        let later = now + FLUSH_AFTER;
        assert_eq!(next_deadline(None, later), later);
        assert_eq!(next_deadline(Some(sooner), later), sooner);
        assert_eq!(next_deadline(Some(later), sooner), sooner);
    }

    #[test]
    fn exit_codes_are_those_of_a_shell() {
        assert_eq!(code(ExitStatus::from_raw(0)), 0);
        assert_eq!(code(ExitStatus::from_raw(3 << 8)), 3);
        assert_eq!(code(ExitStatus::from_raw(9)), 137);
    }
}
