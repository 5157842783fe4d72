//! All client commands, and how one is chosen and run.

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::error::{CommandResult, ExitCodes, Failure, Kind};
use crate::help::{man, with_examples, with_groups};
use crate::inventory::{checks, events, nodes};
use crate::{
    acl, calls, catalog, cluster, completion, config_entry, confirm, connect, debug, doctor, event,
    exec, grpc, info, init, intention, keygen, keyring, kv, lock, login, maint, members, monitor,
    operator, release, resolve, rtt, services, session, site, snapshot, status, tls, top, version,
    watch,
};

/// Service discovery and client-side load balancing: control node and command line
#[derive(Debug, Parser)]
#[command(
    name = "callboard",
    disable_version_flag = true,
    args_override_self = true
)]
#[command(after_help = "\
Examples:
  callboard agent -dev       start a node for experiments
  callboard init             create the files of a secure cluster
  callboard site apply       apply the hosts and services in site.toml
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
    Calls(calls::Calls),
    /// List datacenters, nodes and services
    Catalog(catalog::Catalog),
    /// List and follow health checks, and show their history
    #[command(subcommand)]
    Checks(checks::Checks),
    /// Print a completion script for a shell
    Completion(completion::Completion),
    /// Read and write config entries
    Config(config_entry::Config),
    /// Manage the service mesh: the CA, and Envoy
    Connect(connect::Connect),
    /// Collect diagnostic data of an agent in an archive
    Debug(debug::Debug),
    // No doc comment: it would replace the longer help on the command's arguments.
    Doctor(Box<doctor::Doctor>),
    /// Fire a user event
    Event(event::Fire),
    /// Show and follow changes in the cluster
    #[command(subcommand)]
    Events(events::Events),
    /// Run a command on other nodes
    Exec(Box<exec::Exec>),
    /// Remove a failed node from the cluster
    ForceLeave(cluster::ForceLeave),
    /// Configure gRPC applications
    Grpc(grpc::Grpc),
    /// Show statistics of an agent
    Info(info::Info),
    Init(Box<init::Init>),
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
    /// List and follow nodes, and put them in maintenance
    #[command(subcommand)]
    Nodes(nodes::Nodes),
    /// Manage the servers: Raft, autopilot, usage
    Operator(operator::Operator),
    /// Move calls to a new version step by step, and go back if it is worse
    #[command(subcommand)]
    Release(release::Release),
    /// Make an agent reload its configuration
    Reload(cluster::Reload),
    Resolve(Box<resolve::Resolve>),
    /// Estimate the round trip time between two nodes
    Rtt(rtt::Rtt),
    /// List, follow, register and drain services
    Services(services::Services),
    /// Create, renew and delete sessions
    Session(session::Sessions),
    /// Describe the hosts and their services in one file, and make the hosts follow it
    #[command(subcommand)]
    Site(site::Site),
    /// Save, restore and inspect snapshots of the registry
    Snapshot(snapshot::Snapshot),
    Status(status::Status),
    /// Create a CA and certificates for agents
    #[command(subcommand)]
    Tls(tls::Tls),
    Top(top::Top),
    /// Print the version of this binary and of the Consul API it supports
    Version(version::Version),
    /// Watch for changes, and print them or run a command
    Watch(Box<watch::Watch>),
}

/// The whole command line: these commands and `more`, with their examples and their flags for
/// confirmation.
pub fn definition(more: impl IntoIterator<Item = clap::Command>) -> clap::Command {
    fn completed(path: &str, command: clap::Command) -> clap::Command {
        let command = command.mut_subcommands(|inner| {
            completed(format!("{path} {}", inner.get_name()).trim_start(), inner)
        });
        with_examples(path, confirm::with_flag(path, command))
    }
    // The manual page lists commands of the same display order alphabetically.
    with_groups(completed(
        "",
        Cli::command()
            .subcommands(more)
            .mut_subcommands(|command| command.display_order(0)),
    ))
}

/// Runs the command that `matches` names. `definition` is the whole command line, for completion
/// and manual pages.
pub(crate) fn run(
    matches: &ArgMatches,
    definition: clap::Command,
    exit_codes: ExitCodes,
) -> CommandResult {
    let Cli { command } =
        Cli::from_arg_matches(matches).map_err(|error| Failure::usage(error.to_string()))?;
    // The exit codes tell under which name the binary was called. As `consul` it asks for no
    // confirmation here, because Consul's commands do not. `snapshot restore` replaces all data, so
    // it has a prompt of its own under both names.
    if exit_codes == ExitCodes::Own {
        confirm::ask_on_terminal(matches)?;
    }

    block_on(async {
        match command {
            Command::Acl(acl) => acl::run(acl).await,
            Command::Calls(calls) => calls::run(calls).await,
            Command::Catalog(catalog) => catalog::run(catalog).await,
            Command::Checks(checks) => checks::run(checks).await,
            Command::Completion(completion) => {
                completion::run(completion, definition, exit_codes).await
            }
            Command::Config(config) => config_entry::run(config, exit_codes).await,
            Command::Connect(connect) => connect::run(connect).await,
            Command::Debug(debug) => debug::run(debug).await,
            Command::Doctor(doctor) => doctor::run(*doctor).await,
            Command::Event(fire) => event::run(fire).await,
            Command::Events(events) => events::run(events).await,
            Command::Exec(exec) => exec::run(*exec).await,
            Command::ForceLeave(leave) => cluster::force_leave(leave).await,
            Command::Grpc(grpc) => grpc::run(grpc).await,
            Command::Info(info) => info::run(info).await,
            Command::Init(init) => init::run(*init).await,
            Command::Intention(intention) => intention::run(intention).await,
            Command::Join(join) => cluster::join(join).await,
            Command::Keygen => keygen::run(),
            Command::Keyring(keyring) => keyring::run(*keyring).await,
            Command::Kv(kv) => kv::run(kv).await,
            Command::Leave(leave) => cluster::leave(leave).await,
            Command::Lock(lock) => lock::run(*lock, exit_codes).await,
            Command::Login(login) => login::login(login).await,
            Command::Logout(logout) => login::logout(logout).await,
            Command::Maint(maint) => maint::run(maint).await,
            Command::Man(man) => man::run(&man, definition),
            Command::Members(members) => members::run(members).await,
            Command::Monitor(monitor) => monitor::run(monitor).await,
            Command::Nodes(nodes) => nodes::run(nodes).await,
            Command::Operator(operator) => operator::run(operator).await,
            Command::Release(release) => release::run(release).await,
            Command::Reload(reload) => cluster::reload(reload).await,
            Command::Resolve(resolve) => resolve::run(*resolve).await,
            Command::Rtt(rtt) => rtt::run(rtt).await,
            Command::Services(services) => services::run(services).await,
            Command::Session(session) => session::run(session).await,
            Command::Site(site) => site::run(site).await,
            Command::Snapshot(snapshot) => snapshot::run(snapshot).await,
            Command::Status(status) => status::run(status).await,
            Command::Tls(command) => tls::run(&command),
            Command::Top(top) => top::run(top).await,
            Command::Version(version) => version::run(&version, exit_codes),
            Command::Watch(watch) => watch::run(*watch).await,
        }
    })
}

/// Runs a command to its end, on this thread.
pub fn block_on(command: impl Future<Output = CommandResult>) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::caused_by(Kind::Failed, "starting", &error))?;
    runtime.block_on(command)
}
