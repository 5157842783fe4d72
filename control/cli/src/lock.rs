//! `lock`: runs a command while holding a lock, or one of the slots of a semaphore.
//!
//! The keys are compatible with Consul's clients: `PREFIX/.lock` for a lock; for a semaphore, also
//! one key per contender. When the lock is lost, the command and its child processes are stopped,
//! after five seconds with SIGKILL.

use std::process::ExitStatus;
use std::time::Duration;

use callboard::Client;
use callboard::lock::{Locked, Lost, Permit, SessionSettings};
use callboard_common::child_process::{self, ChildProcess};
use callboard_proto::session::LOCK_DELAY_MAX;
use clap::Args;
use tokio::signal::unix::SignalKind;

use crate::client::ClientFlags;
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ShellFlag, listen, time};
use crate::output::print_note;

/// The exit code if the command fails, with -child-exit-code.
const CHILD_FAILED: u8 = 2;
/// Consul's default, and the shortest TTL that leaves time for a renewal.
const TTL_DEFAULT: &str = "15s";

/// Run a command while holding a lock
#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// Number of concurrent holders; all contenders must use the same number
    #[arg(long = "n", value_name = "HOLDERS", default_value_t = 1)]
    n: u32,
    /// Name of the session
    #[arg(long)]
    name: Option<String>,
    /// Maximum wait for the lock, for example 30s; 0 waits forever
    #[arg(long, value_name = "TIME", default_value = "0s", alias = "try")]
    timeout: String,
    /// Time without contact to the registry after which the lock is lost
    #[arg(long, value_name = "TIME", default_value = TTL_DEFAULT)]
    ttl: String,
    /// Time until a lock that was lost, not released, can be taken again; at most 60s, not with -n
    /// [default: 15s]
    #[arg(long, value_name = "TIME")]
    lock_delay: Option<String>,
    /// Exit with 2 if the command fails
    #[arg(long)]
    child_exit_code: bool,
    /// Failed reads in a row, at most a second apart, before the lock counts as lost; the
    /// session's TTL applies too
    #[arg(long, value_name = "TIMES", default_value_t = 3)]
    monitor_retry: u32,
    #[command(flatten)]
    shell: ShellFlag,
    /// Pass standard input to the command
    #[arg(long)]
    pass_stdin: bool,
    /// Print progress messages
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Key prefix of the lock
    prefix: String,
    /// Command to run
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    program: Vec<String>,
}

/// A held lock or semaphore slot.
enum Holding {
    Lock(Box<Locked>),
    Slot(Box<Permit>),
}

impl Holding {
    async fn lost(&self) -> Lost {
        match self {
            Holding::Lock(locked) => locked.lost().await,
            Holding::Slot(permit) => permit.lost().await,
        }
    }

    async fn release(self) -> Result<bool, callboard::Error> {
        match self {
            Holding::Lock(locked) => locked.release_and_delete().await,
            Holding::Slot(permit) => permit.release_and_delete().await,
        }
    }
}

impl Lock {
    /// Checks the flags of the session, and returns its settings.
    fn session(&self, ttl: Duration) -> Result<SessionSettings, Failure> {
        if self.n == 0 {
            return Err(Failure::usage("Lock holder limit must be positive"));
        }
        let default_name = || format!("Lock for {:?} at {:?}", self.program.join(" "), self.prefix);
        let mut settings = SessionSettings::default()
            .name(self.name.clone().unwrap_or_else(default_name))
            .ttl(ttl);

        if let Some(delay) = &self.lock_delay {
            settings.lock_delay = time("-lock-delay", delay)?;
            if self.n > 1 {
                return Err(Failure::usage(
                    "-lock-delay cannot be used with -n: a slot of a semaphore has no lock delay",
                ));
            }
            if settings.lock_delay > LOCK_DELAY_MAX {
                return Err(Failure::usage("-lock-delay must be at most 60s"));
            }
        }
        Ok(settings)
    }

    fn print_step(&self, text: &str) {
        if self.verbose {
            print_note(text);
        }
    }
}

/// Acquires the lock, runs the command, and releases the lock.
pub(crate) async fn run(lock: Lock) -> CommandResult {
    let timeout = time("-timeout", &lock.timeout)?;
    let ttl = time("-ttl", &lock.ttl)?;
    let by_shell = lock.shell.by_shell()?;
    let settings = lock.session(ttl)?;
    let mut command = child_process::command(&lock.program, by_shell)?;
    command.env("CONSUL_LOCK_HELD", "true");
    let api = lock.client.api()?;
    api.require_own_datacenter("lock").await?;
    let client = api.client;

    lock.print_step(&format!("Setting up lock at path: {}", lock.prefix));
    // The signal handlers are installed before the lock is taken, so that a signal never ends the
    // process while it holds the lock.
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let taking = take(&client, &lock, settings);
    let result = tokio::select! {
        held = taking => held,
        () = pause(timeout) => {
            let text = format!("Lock acquisition failed: timed out after {timeout:?}");
            Err(Failure::new(Kind::TimedOut, text))
        }
        _ = terminate.recv() => Err(Failure::new(Kind::Failed, "Lock acquisition aborted")),
        _ = interrupt.recv() => Err(Failure::new(Kind::Failed, "Lock acquisition aborted")),
    };
    let held = match result {
        Ok(held) => held,
        Err(failure) => {
            client.shutdown().await;
            return Err(failure);
        }
    };

    // No `?` may leave `run` from here on: the lock is released whatever happens to the command.
    lock.print_step("Lock acquired; starting the command");
    let ended = async {
        let mut program = ChildProcess::start(command, lock.pass_stdin)?;
        let failure = tokio::select! {
            status = program.wait() => return exit_result(status?, lock.child_exit_code),
            lost = held.lost() => {
                print_note(format!("Lock lost ({lost:?}); stopping the command"));
                Some(Failure::new(Kind::Conflict, "Lock lost while the command was running"))
            }
            _ = terminate.recv() => None,
            _ = interrupt.recv() => None,
        };
        program.end().await?;
        // Stopping on a signal counts as success, as in Consul.
        failure.map_or(Ok(0), Err)
    };
    let ended = ended.await;

    lock.print_step("Releasing the lock");
    let released = held.release().await;
    client.shutdown().await;
    match released {
        // Report the first error.
        Err(error) if ended.is_ok() => Err(Failure::caused_by(
            Kind::Failed,
            "Lock release failed",
            &error,
        )),
        _ => ended,
    }
}

async fn take(client: &Client, lock: &Lock, settings: SessionSettings) -> Result<Holding, Failure> {
    let prefix = lock.prefix.trim_matches('/');
    if lock.n == 1 {
        let locked = client.lock(format!("{prefix}/.lock")).session(settings);
        let locked = locked
            .monitor_failures_max(lock.monitor_retry)
            .acquire()
            .await?;
        return Ok(Holding::Lock(Box::new(locked)));
    }
    let permit = client
        .semaphore(prefix, lock.n)
        .ttl(settings.ttl)
        .name(settings.name);
    let permit = permit
        .monitor_failures_max(lock.monitor_retry)
        .acquire()
        .await?;
    Ok(Holding::Slot(Box::new(permit)))
}

/// Waits forever if the time is zero.
async fn pause(time: Duration) {
    if time.is_zero() {
        std::future::pending::<()>().await;
    } else {
        tokio::time::sleep(time).await;
    }
}

/// The exit code after the command has ended. Its failure shows only with `-child-exit-code`.
fn exit_result(status: ExitStatus, reports_failure: bool) -> CommandResult {
    if !status.success() {
        print_note(format!("Error running handler: {status}"));
    }
    Ok(if reports_failure && !status.success() {
        CHILD_FAILED
    } else {
        0
    })
}
