//! `lock`: runs a command while holding a lock, or one of the slots of a semaphore.
//!
//! The keys are compatible with Consul's clients: `PREFIX/.lock` for a lock; for a semaphore, also
//! one key per contender. When the lock is lost, the command and its child processes are stopped,
//! after five seconds with SIGKILL. A watchdog kills them if this process dies or is suspended.

use std::process::ExitStatus;
use std::time::Duration;

use callboard::Client;
use callboard::lock::{Locked, Lost, Permit, SessionSettings};
use callboard_common::child_process::{self, ChildProcess, ProgramError};
use callboard_proto::session::LOCK_DELAY_MAX;
use clap::Args;
use futures_util::future::select_all;
use tokio::process::Command;
use tokio::signal::unix::{Signal, SignalKind};

use crate::client::ClientFlags;
use crate::error::{CommandResult, ExitCodes, Failure, Kind};
use crate::flags::{ShellFlag, listen, time};
use crate::output::print_note;

/// The exit code if the command fails, with -child-exit-code.
const CHILD_FAILED: u8 = 2;
/// Consul's default, and the shortest TTL that leaves time for a renewal.
const TTL_DEFAULT: &str = "15s";
/// How often the watchdog hears that the lock is still held.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);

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
    /// Time until a lock that was lost, not released, can be taken again; at most 60s
    /// [default: 15s]
    #[arg(long, value_name = "TIME")]
    lock_delay: Option<String>,
    /// Exit with 2 if the command fails, in place of its own exit code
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
pub(crate) async fn run(lock: Lock, exit_codes: ExitCodes) -> CommandResult {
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
    let mut signals = StopSignals::listen()?;
    let taking = take(&client, &lock, settings);
    let result = tokio::select! {
        held = taking => held,
        () = pause(timeout) => {
            let text = format!("Lock acquisition failed: timed out after {timeout:?}");
            Err(Failure::new(Kind::TimedOut, text))
        }
        () = signals.received() => Err(Failure::new(Kind::Failed, "Lock acquisition aborted")),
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
    let job = Job {
        lock: &lock,
        held: &held,
        ttl,
        exit_codes,
    };
    let ended = job.run(command, &mut signals).await;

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

/// The command's run under a lock that is held.
struct Job<'a> {
    lock: &'a Lock,
    held: &'a Holding,
    ttl: Duration,
    exit_codes: ExitCodes,
}

impl Job<'_> {
    /// Returns when the command's processes have ended, by themselves or because they were stopped.
    async fn run(&self, command: Command, signals: &mut StopSignals) -> CommandResult {
        // The registry keeps a session for twice its TTL, so one that is trusted now lasts for at
        // least another TTL. A shorter silence than this does not cost the lock.
        let silence_max = self.ttl * 2 / 3;
        let mut program = ChildProcess::start(command, self.lock.pass_stdin)?;
        let mut keep_alive = tokio::time::interval(KEEP_ALIVE_INTERVAL);
        let mut is_background_reported = false;

        let failure = loop {
            // After a suspension, the command's end must not hide that the lock was lost.
            tokio::select! {
                biased;
                lost = self.held.lost() => {
                    print_note(format!("Lock lost ({lost:?}); stopping the command"));
                    break Some("Lock lost while the command was running");
                }
                () = signals.received() => break None,
                _ = keep_alive.tick() => {}
                status = self.wait(&mut program) => return Ok(self.exit_code(status?)),
            }

            if program.keep_alive_for(silence_max).is_err() {
                break Some(
                    "Lock given up: this process was suspended, or its watchdog was killed",
                );
            }
            if program.has_exited() && !std::mem::replace(&mut is_background_reported, true) {
                print_note("The command has ended; holding the lock for its background processes");
            }
        };

        let status = program.end().await?;
        match failure {
            Some(text) => Err(Failure::new(Kind::Conflict, text)),
            // In Consul, stopping on a signal counts as success.
            None if self.exit_codes == ExitCodes::Consul => Ok(0),
            None => Ok(self.exit_code(status)),
        }
    }

    async fn wait(&self, program: &mut ChildProcess) -> Result<ExitStatus, ProgramError> {
        match self.exit_codes {
            ExitCodes::Own => program.wait_with_background().await,
            // Scripts for Consul may start a server under the lock, and expect `lock` to return.
            ExitCodes::Consul => program.wait().await,
        }
    }

    fn exit_code(&self, status: ExitStatus) -> u8 {
        if status.success() {
            return 0;
        }

        print_note(format!("Error running handler: {status}"));
        match self.exit_codes {
            _ if self.lock.child_exit_code => CHILD_FAILED,
            ExitCodes::Own => callboard_process::group::exit_code(status),
            ExitCodes::Consul => 0,
        }
    }
}

/// The signals that stop the command and release the lock. After any other that ends this process,
/// the watchdog kills the command.
struct StopSignals(Vec<Signal>);

impl StopSignals {
    fn listen() -> Result<StopSignals, Failure> {
        let mut kinds = vec![
            SignalKind::terminate(),
            SignalKind::interrupt(),
            SignalKind::quit(),
        ];
        // A handler would undo `nohup`.
        if callboard_process::signals::is_ended_by_hangup() {
            kinds.push(SignalKind::hangup());
        }
        let signals: Result<_, _> = kinds.into_iter().map(listen).collect();
        signals.map(StopSignals)
    }

    async fn received(&mut self) {
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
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
        .lock_delay(settings.lock_delay)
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
