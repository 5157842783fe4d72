//! All subcommands, and how one is chosen and run.
//!
//! Called as `consul`, or with `consul` as the first word, the program ends with Consul's exit codes; the commands are
//! the same.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use super::error::{CommandResult, ExitCodes, Failure, Kind};
use super::help::{man, with_examples};
use super::inventory::{checks, events, nodes};
use super::{
    absent, acl, agent, catalog, cluster, completion, config_entry, confirm, connect, data_dir, debug, doctor, event,
    exec, go_flags, grpc, info, init, intention, keygen, keyring, kv, lock, login, maint, members, migrate, monitor,
    operator, output, resolve, rtt, services, session, snapshot, status, tls, top, validate, version, watch,
};
use crate::config::AgentFlags;

/// Service discovery and client-side load balancing: control node and command line
#[derive(Debug, Parser)]
#[command(name = "callboard", disable_version_flag = true, args_override_self = true)]
#[command(after_help = "\
Examples:
  callboard agent -dev       start a node for experiments
  callboard init             create the files of a secure cluster
  callboard status           see whether the cluster is healthy
  callboard services list    see what is registered
  callboard doctor           find out what is wrong")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Manage access control: tokens, policies, roles, auth methods
    Acl(acl::Acl),
    /// Run a control node
    Agent(Box<AgentFlags>),
    /// List datacenters, nodes and services
    Catalog(catalog::Catalog),
    /// List and follow health checks, and show their history
    #[command(subcommand)]
    Checks(checks::Checks),
    /// Print a completion script for a shell
    Completion(completion::Completion),
    /// Read and write config entries
    Config(config_entry::Config),
    /// Manage the service mesh: the certificate authority, and Envoy
    Connect(connect::Connect),
    /// Work on the data folder of a stopped node
    DataDir(data_dir::DataDir),
    /// Collect diagnostic data of an agent in an archive
    Debug(debug::Debug),
    // The help of a command with more than a line is that of its arguments.
    Doctor(Box<doctor::Doctor>),
    /// Fire a user event
    Event(event::Fire),
    /// Show and follow what changes in the cluster
    #[command(subcommand)]
    Events(events::Events),
    /// Run a command on other nodes
    Exec(Box<exec::Exec>),
    /// Export services, keys, policies and tokens as JSON
    Export(migrate::Export),
    /// Remove a failed node from the cluster
    ForceLeave(cluster::ForceLeave),
    /// Configure gRPC applications
    Grpc(grpc::Grpc),
    /// Import services, keys, policies and tokens from Consul or from an export
    Import(Box<migrate::Import>),
    /// Show statistics of an agent
    Info(info::Info),
    Init(init::Init),
    /// Manage intentions, which decide which services may call each other
    Intention(intention::Intention),
    /// Make an agent join a cluster
    Join(cluster::Join),
    /// Generate a gossip encryption key
    Keygen,
    /// Manage the gossip encryption keys
    Keyring(Box<keyring::Keyring>),
    /// Read and write keys
    Kv(kv::Kv),
    /// Make an agent leave the cluster and stop
    Leave(cluster::Leave),
    /// Run a command while holding a lock
    Lock(Box<lock::Lock>),
    /// Log in with an auth method and store the token in a file
    Login(login::Login),
    /// Delete the token created by a login
    Logout(login::Logout),
    /// Enable or disable maintenance mode of a node or an instance
    Maint(maint::Maint),
    Man(man::Man),
    /// List the members of the cluster
    Members(members::Members),
    /// Stream the log of an agent
    Monitor(monitor::Monitor),
    /// List and follow nodes, and take them out of use
    #[command(subcommand)]
    Nodes(nodes::Nodes),
    /// Manage the servers: Raft, autopilot, usage
    Operator(operator::Operator),
    /// Make an agent reload its configuration
    Reload(cluster::Reload),
    Resolve(Box<resolve::Resolve>),
    /// Estimate the round trip time between two nodes
    Rtt(rtt::Rtt),
    /// List, follow, register and drain services
    Services(services::Services),
    /// Create, renew and delete sessions
    Session(session::Sessions),
    /// Save, restore and inspect snapshots of the registry
    Snapshot(snapshot::Snapshot),
    Status(status::Status),
    /// Create a certificate authority and certificates for agents
    #[command(subcommand)]
    Tls(tls::Tls),
    Top(top::Top),
    /// Check configuration files
    Validate(validate::Validate),
    /// Print the version of this program and of the Consul API it supports
    Version(version::Version),
    /// Watch for changes, and print them or run a command
    Watch(Box<watch::Watch>),
}

/// Consul's exit code if the command line names no command, or an unknown one.
const NO_COMMAND: u8 = 127;

/// The whole command line: the declared commands, with their examples and their flags for questions.
pub(super) fn definition() -> clap::Command {
    fn completed(path: &str, command: clap::Command) -> clap::Command {
        let command =
            command.mut_subcommands(|inner| completed(format!("{path} {}", inner.get_name()).trim_start(), inner));
        with_examples(path, confirm::with_flag(path, command))
    }
    completed("", Cli::command())
}

/// As much of the command line as a first word needs. The allocator would keep the memory of all commands while a node runs.
fn definition_for(word: Option<&OsString>) -> clap::Command {
    if word.is_none_or(|word| word != "agent") {
        return definition();
    }
    let agent = AgentFlags::augment_args(clap::Command::new("agent")).about("Run a control node");
    clap::Command::new("callboard").args_override_self(true).subcommand(with_examples("agent", agent))
}

fn is_command(word: &OsStr) -> bool {
    word.to_str().is_some_and(|word| Cli::command().find_subcommand(word).is_some())
}

/// Runs the command line and returns the exit code.
#[must_use]
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (exit_codes, arguments) = called(arguments.collect());
    let names_command = || arguments.get(1).is_some_and(|word| is_command(word));
    let matches = definition_for(arguments.get(1)).try_get_matches_from(&arguments);
    let (cli, matches) = match matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches))) {
        Ok(parsed) => parsed,
        Err(error) => {
            let is_unknown = matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
            if let Some(failure) = is_unknown.then(|| absent::failure(&arguments)).flatten() {
                output::print_error(&failure);
                return ExitCode::from(failure.kind.code(exit_codes));
            }
            // Help is printed to stdout and succeeds; usage errors go to stderr.
            let code = match exit_codes {
                _ if !error.use_stderr() => ExitCode::SUCCESS,
                ExitCodes::Consul if !names_command() => ExitCode::from(NO_COMMAND),
                _ => ExitCode::from(Kind::Usage.code(exit_codes)),
            };
            if error.use_stderr() {
                output::print_note(
                    error.to_string().replace("\n\n  tip: ", "\nhint: ").replace("\n  tip: ", "\nhint: ").trim_end(),
                );
                return code;
            }
            return if error.print().is_err() { ExitCode::FAILURE } else { code };
        }
    };
    let ended = match cli.command {
        Command::Agent(mut flags) => {
            flags.as_consul = exit_codes == ExitCodes::Consul;
            return agent::run(&flags);
        }
        command if exit_codes == ExitCodes::Consul => run_async(command, exit_codes),
        command => confirm::ask_on_terminal(&matches).and_then(|()| run_async(command, exit_codes)),
    };
    match ended {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            output::print_error(&failure);
            ExitCode::from(failure.kind.code(exit_codes))
        }
    }
}

/// Runs any command except `agent`.
fn run_async(command: Command, exit_codes: ExitCodes) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::caused_by(Kind::Failed, "starting", &error))?;
    runtime.block_on(async {
        match command {
            Command::Acl(acl) => acl::run(acl).await,
            Command::Agent(_) => Ok(0),
            Command::Catalog(catalog) => catalog::run(catalog).await,
            Command::Checks(checks) => checks::run(checks).await,
            Command::Completion(completion) => completion::run(completion, definition(), exit_codes).await,
            Command::Config(config) => config_entry::run(config).await,
            Command::Connect(connect) => connect::run(connect).await,
            Command::DataDir(arguments) => data_dir::run(&arguments),
            Command::Debug(debug) => debug::run(debug).await,
            Command::Doctor(doctor) => doctor::run(*doctor).await,
            Command::Event(fire) => event::run(fire).await,
            Command::Events(events) => events::run(events).await,
            Command::Exec(exec) => exec::run(*exec).await,
            Command::Export(export) => migrate::export(export).await,
            Command::ForceLeave(leave) => cluster::force_leave(leave).await,
            Command::Grpc(grpc) => grpc::run(grpc).await,
            Command::Import(import) => migrate::import(*import).await,
            Command::Info(info) => info::run(info).await,
            Command::Init(init) => init::run(init),
            Command::Intention(intention) => intention::run(intention).await,
            Command::Join(join) => cluster::join(join).await,
            Command::Keygen => keygen::run(),
            Command::Keyring(keyring) => keyring::run(*keyring).await,
            Command::Kv(kv) => kv::run(kv).await,
            Command::Leave(leave) => cluster::leave(leave).await,
            Command::Lock(lock) => lock::run(*lock).await,
            Command::Login(login) => login::login(login).await,
            Command::Logout(logout) => login::logout(logout).await,
            Command::Maint(maint) => maint::run(maint).await,
            Command::Man(man) => man::run(&man, definition()),
            Command::Members(members) => members::run(members).await,
            Command::Monitor(monitor) => monitor::run(monitor).await,
            Command::Nodes(nodes) => nodes::run(nodes).await,
            Command::Operator(operator) => operator::run(operator).await,
            Command::Reload(reload) => cluster::reload(reload).await,
            Command::Resolve(resolve) => resolve::run(*resolve).await,
            Command::Rtt(rtt) => rtt::run(rtt).await,
            Command::Services(services) => services::run(services).await,
            Command::Session(session) => session::run(session).await,
            Command::Snapshot(snapshot) => snapshot::run(snapshot).await,
            Command::Status(status) => status::run(status).await,
            Command::Tls(command) => tls::run(&command),
            Command::Top(top) => top::run(top).await,
            Command::Validate(validate) => validate::run(validate),
            Command::Version(version) => version::run(&version, exit_codes),
            Command::Watch(watch) => watch::run(*watch).await,
        }
    })
}

/// Chooses the exit codes by the name of the program, and normalizes the arguments.
fn called(mut arguments: Vec<OsString>) -> (ExitCodes, Vec<OsString>) {
    let program = if arguments.is_empty() { OsString::from("callboard") } else { arguments.remove(0) };
    let mut exit_codes = match Path::new(&program).file_stem() {
        Some(name) if name == "consul" => ExitCodes::Consul,
        _ => ExitCodes::Own,
    };
    if arguments.first().is_some_and(|word| word == "consul") {
        exit_codes = ExitCodes::Consul;
        arguments.remove(0);
    }
    if arguments.first().is_some_and(|word| word == "-v" || word == "-version" || word == "--version") {
        arguments[0] = "version".into();
    }
    let mut command = definition_for(arguments.first());
    command.build();
    let mut written = vec![program];
    written.extend(go_flags::rewrite(&command, arguments));
    (exit_codes, written)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> (ExitCodes, Result<Cli, clap::Error>) {
        let (exit_codes, arguments) = called(line.split(' ').map(OsString::from).collect());
        (exit_codes, Cli::try_parse_from(arguments))
    }

    #[test]
    fn the_command_line_definition_is_valid() {
        definition().debug_assert();
    }

    #[test]
    fn the_agent_alone_is_defined_as_among_all_commands() {
        for line in ["callboard agent --help", "callboard agent --nod a", "callboard agent --node a --node b"] {
            let [alone, among_all] = [definition_for(Some(&"agent".into())), definition()].map(|command| {
                let matches = command.try_get_matches_from(line.split(' ')).map_err(|error| error.to_string());
                matches.map(|matches| format!("{:?}", Cli::from_arg_matches(&matches).unwrap()))
            });
            assert_eq!(alone, among_all, "{line}");
        }
    }

    #[test]
    fn flags_can_have_one_dash_or_two() {
        let (_, cli) = parse("callboard agent -dev -http-port=0 -dns-port -1 -node n1 --bind 127.0.0.1");
        let Command::Agent(flags) = cli.unwrap().command else { panic!("not an agent") };
        assert_eq!(flags.dev, Some(true));
        assert_eq!((flags.http_port, flags.dns_port), (Some(0), Some(-1)));
        assert_eq!(flags.node.as_deref(), Some("n1"));
        assert!(parse("callboard agent -nope").1.is_err());
    }

    #[test]
    fn the_program_name_decides_the_exit_codes() {
        for (line, expect) in [
            ("callboard members", ExitCodes::Own),
            ("callboard consul members", ExitCodes::Consul),
            ("/usr/bin/consul members", ExitCodes::Consul),
            ("consul kv get -recurse a", ExitCodes::Consul),
            ("consul -version", ExitCodes::Consul),
        ] {
            let (exit_codes, cli) = parse(line);
            assert!(cli.is_ok(), "{line}");
            assert_eq!(exit_codes, expect, "{line}");
        }
    }
}
