//! The `callboard-sidecar` binary: reads flags, runs the server, reloads settings, drains on
//! SIGTERM or SIGINT.
//!
//! Prints one line of JSON with the addresses it listens on to standard output; logs go to standard
//! error. Exits with 0 after a complete drain, 1 on failure, 2 on invalid settings.
//! `run -- COMMAND` also starts the application, and exits as it does. `exec` does that for a
//! client program, and prints nothing of its own.

mod application;
mod consul_env;
mod exec;
mod log;
mod log_queue;
mod panics;
mod placeholders;
mod process;
mod reload;
mod run_flags;
mod serve;
mod signals;
mod systemd;
mod tail;

use std::ffi::OsString;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use anyhow::Context;
use callboard_sidecar::{Config, DockerFlags, EdgeFlags, Error, Flags, Server};
use clap::{CommandFactory, Parser, Subcommand};
use log::Log;
use process::{print, single_thread_runtime};
use run_flags::RunFlags;
use tracing::Level;

/// The commit of the sources. Only this file depends on it, so a commit compiles no library again.
const COMMIT: &str = match option_env!("CALLBOARD_COMMIT") {
    Some(commit) if !commit.is_empty() => commit,
    _ => git_version::git_version!(
        args = ["--always", "--abbrev=8", "--exclude=*", "--dirty=-modified"],
        fallback = "unknown"
    ),
};

/// What `--version` prints. Scripts read the version from the first line.
static VERSION_TEXT: LazyLock<String> =
    LazyLock::new(|| format!("{}\nRevision {COMMIT}", env!("CARGO_PKG_VERSION")));

/// Give an application a local port for each service that it calls, and register it
#[derive(Parser)]
#[command(
    name = "callboard-sidecar",
    version,
    long_version = VERSION_TEXT.as_str(),
    max_term_width = 100,
    args_conflicts_with_subcommands = true
)]
#[command(after_help = "\
Examples:
  callboard-sidecar run --service api --port auto --upstream users -- npm start
  callboard-sidecar exec --upstream db -- psql -h 127.0.0.1 -p {port}
  callboard-sidecar edge --cert-dir /etc/certs --route shop.example.com=web
  callboard-sidecar docker --address 10.0.0.5
  callboard-sidecar --upstream payments=127.0.0.1:9101
  callboard-sidecar --service web --port 8080 --check-http /health
  callboard-sidecar --config /etc/callboard/sidecar.toml")]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Subcommand)]
enum Command {
    /// Start the application as well: pass signals on to it, drain before it ends, and exit as it
    /// does
    #[command(mut_args = adapt_to_run, after_help = "\
Examples:
  callboard-sidecar run --service api --port auto --upstream users -- npm start
  callboard-sidecar run --service redis --port auto --protocol tcp -- redis-server --port {port}
  callboard-sidecar run --service worker --upstream redis -- ./worker")]
    Run {
        #[command(flatten)]
        flags: Box<Flags>,
        #[command(flatten)]
        run: RunFlags,
        /// Command that starts the application, such as -- ./server --port {port}. Here and in its
        /// variables, {sidecar.NAME} stands for a variable of the sidecar, such as DB_ADDR
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Run a client program with local ports for its upstreams; it keeps the terminal and standard
    /// output
    #[command(mut_args = adapt_to_exec, after_help = "\
Examples:
  callboard-sidecar exec --upstream db -- psql -h 127.0.0.1 -p {port} shop
  callboard-sidecar exec --service admin --upstream redis=6379 -- redis-cli")]
    Exec {
        #[command(flatten)]
        flags: Box<Flags>,
        /// Command; {port} stands for the port of its only upstream
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Accept traffic from outside, with TLS, and route it to services by host, path or port
    #[command(mut_args = adapt_to_edge, after_help = "\
Examples:
  callboard-sidecar edge --cert-dir /etc/certs --route shop.example.com=web
  callboard-sidecar edge --listen :8080 --route '*=web' --route /api=api,strip
  callboard-sidecar edge --route :5432=db
  callboard-sidecar edge --service public   follows the ingress-gateway entry of that name")]
    Edge {
        #[command(flatten)]
        flags: Box<Flags>,
        #[command(flatten)]
        edge: Box<EdgeFlags>,
    },
    /// Register the containers of this host by their labels, such as SERVICE_NAME=web
    #[command(after_help = "\
Examples:
  callboard-sidecar docker --address 10.0.0.5   with their published ports
  callboard-sidecar docker --network shop       with their addresses in that network")]
    Docker(DockerFlags),
    /// Check the settings and exit
    #[command(
        after_help = "Examples:\n  callboard-sidecar check --config /etc/callboard/sidecar.toml"
    )]
    Check {
        #[command(flatten)]
        flags: Box<Flags>,
        #[command(flatten)]
        run: RunFlags,
        /// Do not read certificate files, because the settings are for another host
        #[arg(long)]
        without_files: bool,
        /// Command of `run`; it is not started
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Drain the sidecar of this pod, and wait for its last inbound request; it needs --drain-hooks
    #[command(after_help = "Examples:\n  callboard-sidecar drain 9102")]
    Drain {
        /// Its admin port
        port: u16,
    },
    /// Print the requests of a running sidecar on this host as they end, without their queries
    #[command(after_help = "\
Examples:
  callboard-sidecar tail 9102
  callboard-sidecar tail 9102 --errors --json")]
    Tail(tail::Tail),
    /// Print the JSON schema of the settings file
    #[command(after_help = "Examples:\n  callboard-sidecar schema > sidecar.schema.json")]
    Schema,
    /// Print a completion script for a shell
    #[command(after_help = "Examples:\n  callboard-sidecar completion bash > \
                            /etc/bash_completion.d/callboard-sidecar")]
    Completion {
        /// Shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory
    #[command(after_help = "Examples:\n  callboard-sidecar man /usr/local/share/man/man1")]
    Man {
        /// Directory; created if it does not exist
        directory: PathBuf,
    },
}

// mimalloc takes 4 % less CPU per request than the system allocator, for some more memory when
// idle. Disable the feature where memory matters more.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(code) = callboard_process::run_helper() {
        return code;
    }

    let arguments = Arguments::parse_from(with_two_dashes(std::env::args_os().collect()));
    let level = match arguments.command {
        Some(Command::Exec { .. }) => Level::WARN,
        _ => Level::INFO,
    };
    let log = match Log::start(level) {
        Ok(log) => log,
        Err(error) => {
            // Nothing can be reported when standard error is closed.
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            return ExitCode::FAILURE;
        }
    };

    let code = match catch_unwind(AssertUnwindSafe(|| execute(arguments, &log))) {
        Ok(Ok(code)) => code,
        Ok(Err(error)) => report(&error, &log),
        // Its message is among the queued lines.
        Err(_panic) => ExitCode::FAILURE,
    };
    log.flush();
    code
}

/// Executes the command, and returns the exit code of the process.
fn execute(arguments: Arguments, log: &Log) -> anyhow::Result<ExitCode> {
    let start =
        |flags, command: &[String], run: &RunFlags| serve::start(flags, command, run, log, COMMIT);
    let Some(command) = arguments.command else {
        return start(arguments.flags, &[], &RunFlags::default());
    };

    // `run` and `exec` have the exit code of their command.
    match command {
        Command::Run {
            flags,
            run,
            command,
        } => return start(*flags, &command, &run),
        Command::Exec { flags, command } => {
            return single_thread_runtime()?.block_on(exec::run(*flags, &command));
        }
        Command::Edge { flags, edge } => {
            return start(flags.with_edge(*edge), &[], &RunFlags::default());
        }
        Command::Check {
            flags,
            without_files,
            command,
            ..
        } => check(*flags, without_files, &command)?,
        Command::Docker(flags) => single_thread_runtime()?.block_on(register_containers(flags))?,
        Command::Drain { port } => drain(port)?,
        Command::Tail(tail) => single_thread_runtime()?.block_on(tail.run())?,
        Command::Schema => print(&format!("{:#}\n", Config::schema()))?,
        Command::Completion { shell } => print_completion(shell)?,
        Command::Man { directory } => std::fs::create_dir_all(&directory)
            .and_then(|()| clap_mangen::generate_to(Arguments::command(), &directory))
            .with_context(|| format!("writing to {}", directory.display()))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuses the settings and the command with which `run` would not start.
fn check(mut flags: Flags, without_files: bool, command: &[String]) -> anyhow::Result<()> {
    if without_files {
        flags = flags.for_other_host();
    }
    let config = Config::load(flags)?;

    let names = Server::variable_names(&config).into_iter();
    let without_values = names.map(|name| (name, String::new())).collect();
    placeholders::fill_in(command, None, without_values)?;

    if !without_files {
        single_thread_runtime()?.block_on(async { Server::check_files(&config) })?;
    }
    Ok(())
}

/// Runs `docker` until SIGTERM or SIGINT.
async fn register_containers(flags: DockerFlags) -> anyhow::Result<()> {
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        commit = COMMIT,
        "starting"
    );
    callboard_process::open_files::raise();

    let panicked = panics::watch();
    let stop = panicked.run_until_cancelled(callboard::signal::shutdown());
    callboard_sidecar::register_containers(flags, stop).await?;

    anyhow::ensure!(!panicked.is_cancelled(), "stopped because a task panicked");
    Ok(())
}

/// The flags that most applications need, in the order in which the help of `run` lists them.
const DAILY_FLAGS: [&str; 8] = [
    "service",
    "port",
    "upstream",
    "check-http",
    "protocol",
    "mesh",
    "control",
    "config",
];

/// Begins the help of `run` with the daily flags. Clap lists the flags without a heading first, so
/// every other flag needs one.
fn adapt_to_run(flag: clap::Arg) -> clap::Arg {
    let Some(name) = flag.get_long() else {
        return flag;
    };

    match DAILY_FLAGS.iter().position(|daily| *daily == name) {
        Some(position) => flag.help_heading(None).display_order(position),
        None if flag.get_help_heading().is_none() => flag.help_heading("Registry and process"),
        None => flag,
    }
}

/// Leaves the flags for a local application out of the help of `edge`, which rarely has one.
fn adapt_to_edge(flag: clap::Arg) -> clap::Arg {
    let own_help = match flag.get_id().as_str() {
        "service" => Some("Name of the edge in certificates, intentions and top [default: edge]"),
        "zone" => Some("Zone of the edge; its calls prefer the instances there"),
        "mesh" => Some("Wait for the certificate for mutual TLS before accepting clients"),
        _ => None,
    };
    if let Some(help) = own_help {
        return flag.help(help).help_heading("Edge");
    }

    let heading = flag.get_help_heading();
    let is_for_application = matches!(
        heading,
        Some("Local application" | "Inbound port" | "Calls")
    );
    if is_for_application {
        flag.hide(true)
    } else {
        flag
    }
}

/// Leaves the flags for a server out of the help of `exec`.
fn adapt_to_exec(flag: clap::Arg) -> clap::Arg {
    if flag.get_id() == "service" {
        return flag.help("Name of the caller in certificates, intentions and top");
    }
    match flag.get_help_heading() {
        Some("Local application" | "Inbound port") => flag.hide(true),
        _ => flag,
    }
}

/// Prints an error with its causes and its hint, and returns the exit code for it.
fn report(error: &anyhow::Error, log: &Log) -> ExitCode {
    let sidecar_error = error.downcast_ref::<Error>();
    let mut text = format!("error: {error}\n");
    for cause in error.chain().skip(1) {
        text.push_str(&format!("cause: {cause}\n"));
    }
    if let Some(hint) = sidecar_error.and_then(Error::hint) {
        text.push_str(&format!("hint: {hint}\n"));
    }

    log.report(&text);
    ExitCode::from(sidecar_error.map_or(1, Error::exit_code))
}

fn print_completion(shell: clap_complete::Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    let mut command = Arguments::command();
    clap_complete::generate(shell, &mut command, "callboard-sidecar", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Turns `-flag`, as the control node takes it, into `--flag`. The command of the application stays
/// as it is.
fn with_two_dashes(mut words: Vec<OsString>) -> Vec<OsString> {
    for word in words.iter_mut().skip(1).take_while(|word| *word != "--") {
        if let [b'-', b'a'..=b'z', b'a'..=b'z', ..] = word.as_encoded_bytes() {
            *word = [OsString::from("-"), word.clone()].into_iter().collect();
        }
    }
    words
}

/// Asks the sidecar with this admin port to drain, and waits for its last inbound request.
fn drain(port: u16) -> anyhow::Result<()> {
    // The sidecar limits its drain, and the kubelet limits this command, so this is never reached.
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3600);

    single_thread_runtime()?.block_on(async {
        let admin = callboard::ClientBuilder::default()
            .watch_thread(false)
            .server(format!("127.0.0.1:{port}"))
            .build()?;
        admin
            .raw()
            .request_within(http::Method::POST, "/drain", "", TIMEOUT)
            .await?
            .success("draining")?;
        Ok(())
    })
}
