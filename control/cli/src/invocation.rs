//! Parses a command line, and turns the result of its command into an exit code.
//!
//! Called as `consul`, or with `consul` as the first word, the binary uses Consul's exit codes; the
//! commands are the same.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::ArgMatches;
use clap::error::ErrorKind;

use crate::error::{CommandResult, ExitCodes, Kind};
use crate::{absent, command, go_flags, output};

/// Consul's exit code if the command line names no command, or an unknown one.
const NO_COMMAND: u8 = 127;

/// A parsed command line.
#[derive(Debug)]
pub struct Invocation {
    /// The command and its arguments.
    pub matches: ArgMatches,
    /// Which exit codes the caller expects.
    pub exit_codes: ExitCodes,
    definition: clap::Command,
}

impl Invocation {
    /// Parses the arguments of the process. `definition_for` returns the command line that the
    /// first word needs.
    ///
    /// # Errors
    /// The exit code, after the help or a usage error has been printed.
    pub fn parse(
        arguments: Vec<OsString>,
        definition_for: impl Fn(Option<&OsStr>) -> clap::Command,
    ) -> Result<Invocation, ExitCode> {
        let (exit_codes, program, arguments) = split(arguments);
        let definition = definition_for(arguments.first().map(OsString::as_os_str));
        let built = built_for(&definition, arguments.first());
        let arguments = [vec![program], go_flags::rewrite(&built, arguments)].concat();
        match definition.clone().try_get_matches_from(&arguments) {
            Ok(matches) => Ok(Invocation {
                matches,
                exit_codes,
                definition,
            }),
            Err(error) => Err(report(&error, &arguments, &definition, exit_codes)),
        }
    }

    /// Runs the command, which must be defined in this crate.
    pub fn run(self) -> ExitCode {
        self.exit_codes.report(command::run(
            &self.matches,
            self.definition,
            self.exit_codes,
        ))
    }
}

impl ExitCodes {
    /// Prints the error of a command, and returns the exit code of its result.
    pub fn report(self, result: CommandResult) -> ExitCode {
        ExitCode::from(result.unwrap_or_else(|failure| {
            output::print_error(&failure);
            failure.kind.code(self)
        }))
    }
}

/// The part of the command line that the first word leads to, with the flags that `clap` derives.
/// Deriving them for all commands would be much of the time of a short one.
fn built_for(definition: &clap::Command, word: Option<&OsString>) -> clap::Command {
    let mut part = match word.and_then(|word| definition.find_subcommand(word)) {
        Some(named) => clap::Command::new("callboard").subcommand(named.clone()),
        None => definition.clone(),
    };
    part.build();
    part
}

/// Separates the name of the binary from its arguments, and chooses the exit codes by it.
fn split(mut arguments: Vec<OsString>) -> (ExitCodes, OsString, Vec<OsString>) {
    let program = if arguments.is_empty() {
        OsString::from("callboard")
    } else {
        arguments.remove(0)
    };
    let mut exit_codes = match Path::new(&program).file_stem() {
        Some(name) if name == "consul" => ExitCodes::Consul,
        _ => ExitCodes::Own,
    };
    // A command for Consul's container image may begin with the path.
    if arguments
        .first()
        .is_some_and(|word| word == "consul" || word == "/bin/consul")
    {
        exit_codes = ExitCodes::Consul;
        arguments.remove(0);
    }
    if arguments
        .first()
        .is_some_and(|word| word == "-v" || word == "-version" || word == "--version")
    {
        arguments[0] = "version".into();
    }
    (exit_codes, program, arguments)
}

/// Handles a command line that `clap` did not turn into a command, and returns the exit code.
/// Prints the help to standard output, or a usage error to standard error.
fn report(
    error: &clap::Error,
    arguments: &[OsString],
    definition: &clap::Command,
    exit_codes: ExitCodes,
) -> ExitCode {
    if !error.use_stderr() {
        return if error.print().is_err() {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        };
    }

    // A command of Consul that does not exist here gets an explanation instead of the usage.
    let is_unknown = matches!(
        error.kind(),
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument
    );
    if let Some(failure) = is_unknown.then(|| absent::failure(arguments)).flatten() {
        return exit_codes.report(Err(failure));
    }

    // `clap` writes "tip:" where the other errors of this binary write "hint:".
    output::print_note(
        error
            .to_string()
            .replace("\n\n  tip: ", "\nhint: ")
            .replace("\n  tip: ", "\nhint: ")
            .trim_end(),
    );

    // Consul tells an unknown command from wrong arguments by its exit code.
    let names_command = arguments
        .get(1)
        .is_some_and(|word| definition.find_subcommand(word).is_some());
    ExitCode::from(if exit_codes == ExitCodes::Consul && !names_command {
        NO_COMMAND
    } else {
        Kind::Usage.code(exit_codes)
    })
}
