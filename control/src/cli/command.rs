//! Adds the commands that need the insides of a node to the client commands, and runs the command
//! that the arguments name.

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use callboard_cli::{CommandResult, ExitCodes, Failure, Invocation, block_on, with_examples};
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches, Subcommand};

use super::validate::{self, Validate};
use super::{agent, bridge, data_dir, healthcheck, migrate};
use crate::config::AgentFlags;

#[derive(Debug, Subcommand)]
enum DataCommand {
    /// Keep Consul and Callboard in step while hosts move
    #[command(subcommand)]
    Bridge(bridge::Bridge),
    /// Work on the data directory of a stopped node
    DataDir(data_dir::DataDir),
    /// Export services, keys, policies and tokens as JSON
    Export(migrate::Export),
    /// Import services, keys, policies and tokens from Consul or from an export
    Import(Box<migrate::Import>),
}

impl DataCommand {
    fn run(self) -> CommandResult {
        match self {
            Self::Bridge(bridge) => block_on(bridge::run(bridge)),
            Self::DataDir(arguments) => data_dir::run(&arguments),
            Self::Export(export) => block_on(migrate::export(export)),
            Self::Import(import) => block_on(migrate::import(*import)),
        }
    }
}

/// Runs the command line and returns the exit code.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let invocation = match Invocation::parse(arguments.collect(), definition_for) {
        Ok(invocation) => invocation,
        Err(code) => return code,
    };
    let exit_codes = invocation.exit_codes;
    match invocation.matches.subcommand() {
        Some(("agent", matches)) => match flags::<AgentFlags>(matches) {
            Ok(mut flags) => {
                flags.as_consul = exit_codes == ExitCodes::Consul;
                agent::run(&flags)
            }
            Err(failure) => exit_codes.report(Err(failure)),
        },
        Some(("validate", matches)) => exit_codes.report(flags(matches).and_then(validate::run)),
        Some(("healthcheck", _)) => exit_codes.report(healthcheck::run()),
        Some((name, _)) if DataCommand::has_subcommand(name) => {
            exit_codes.report(flags(&invocation.matches).and_then(DataCommand::run))
        }
        _ => invocation.run(),
    }
}

/// The whole command line.
pub(super) fn definition() -> Command {
    let validate =
        Validate::augment_args(Command::new("validate")).about("Check configuration files");
    let healthcheck = Command::new("healthcheck")
        .about("In the container image: exit with 0 if the node is ready");
    let on_data = DataCommand::augment_subcommands(Command::new("callboard"));
    let own = [agent_definition(), validate, healthcheck];
    callboard_cli::definition(own.into_iter().chain(on_data.get_subcommands().cloned()))
}

fn agent_definition() -> Command {
    AgentFlags::augment_args(Command::new("agent"))
        .about("Run a control node")
        .mut_args(without_service_link)
}

/// Ignores the variable of a port that Kubernetes has set for a Service of that name, such as
/// `CALLBOARD_DNS_PORT=udp://10.0.0.1:53`.
fn without_service_link(flag: Arg) -> Arg {
    let name = flag
        .get_env()
        .filter(|name| name.as_encoded_bytes().ends_with(b"_PORT"));
    let value = name
        .and_then(|name| std::env::var(name).ok())
        .unwrap_or_default();
    if matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _))) {
        flag.env(None)
    } else {
        flag
    }
}

/// Defines only the commands that the first argument needs. The allocator would otherwise keep the
/// memory of all commands while a node runs.
fn definition_for(word: Option<&OsStr>) -> Command {
    if word.is_none_or(|word| word != "agent") {
        return definition();
    }
    Command::new("callboard")
        .args_override_self(true)
        .subcommand(with_examples("agent", agent_definition()))
}

fn flags<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Failure> {
    T::from_arg_matches(matches).map_err(|error| Failure::usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Invocation, ExitCode> {
        Invocation::parse(
            line.split(' ').map(OsString::from).collect(),
            definition_for,
        )
    }

    fn agent_flags(matches: &ArgMatches) -> AgentFlags {
        flags(matches.subcommand_matches("agent").unwrap()).unwrap()
    }

    #[test]
    fn the_command_line_definition_is_valid() {
        definition().debug_assert();
    }

    #[test]
    fn the_help_has_every_command_in_one_group() {
        let help = definition().render_help().to_string();
        for name in definition().get_subcommands().map(Command::get_name) {
            assert_eq!(
                help.matches(&format!("\n  {name} ")).count(),
                1,
                "{name} belongs in help/groups.rs:\n{help}"
            );
        }
    }

    #[test]
    fn the_agent_alone_is_defined_as_among_all_commands() {
        for line in [
            "callboard agent --help",
            "callboard agent --nod a",
            "callboard agent --node a --node b",
        ] {
            let [alone, among_all] =
                [definition_for(Some(OsStr::new("agent"))), definition()].map(|command| {
                    let matches = command
                        .try_get_matches_from(line.split(' '))
                        .map_err(|error| error.to_string());
                    matches.map(|matches| format!("{:?}", agent_flags(&matches)))
                });
            assert_eq!(alone, among_all, "{line}");
        }
    }

    #[test]
    fn flags_can_have_one_dash_or_two() {
        let invocation =
            parse("callboard agent -dev -http-port=0 -dns-port -1 -node n1 --bind 127.0.0.1");
        let flags = agent_flags(&invocation.unwrap().matches);
        assert_eq!(flags.dev, Some(true));
        assert_eq!((flags.http_port, flags.dns_port), (Some(0), Some(-1)));
        assert_eq!(flags.node.as_deref(), Some("n1"));
        assert!(parse("callboard agent -nope").is_err());
    }

    #[test]
    fn the_program_name_decides_the_exit_codes() {
        for (line, expect) in [
            ("callboard members", ExitCodes::Own),
            ("callboard consul members", ExitCodes::Consul),
            ("callboard /bin/consul members", ExitCodes::Consul),
            ("/usr/bin/consul members", ExitCodes::Consul),
            ("consul kv get -recurse a", ExitCodes::Consul),
            ("consul -version", ExitCodes::Consul),
        ] {
            assert_eq!(
                parse(line).map(|invocation| invocation.exit_codes),
                Ok(expect),
                "{line}"
            );
        }
    }
}
