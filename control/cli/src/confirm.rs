//! Confirmation prompts for commands that cannot be undone.
//!
//! Callboard's own commands need a confirmation or `-yes`. Consul's commands ask only on a
//! terminal, so that scripts keep working.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use clap::builder::FalseyValueParser;
use clap::{ArgMatches, Args, Command};

use crate::error::{Failure, Kind};
use crate::output::printable_cell;

/// The Consul commands that prompt: their names, the arguments that can name the subject, and the
/// prompt.
const QUESTIONS: [(&str, &[&str], &str); 11] = [
    (
        "acl auth-method delete",
        &["name"],
        "Delete the auth method {} with its binding rules and tokens?",
    ),
    (
        "acl binding-rule delete",
        &["id"],
        "Delete the binding rule {}?",
    ),
    (
        "acl policy delete",
        &["id", "name"],
        "Delete the policy {}?",
    ),
    ("acl role delete", &["id", "name"], "Delete the role {}?"),
    ("acl token delete", &["accessor_id"], "Delete the token {}?"),
    (
        "config delete",
        &["kind", "name", "filename"],
        "Delete the config entry {}?",
    ),
    ("force-leave", &["node"], "Remove {} from the cluster?"),
    (
        "intention delete",
        &["source", "destination"],
        "Delete the intention {}?",
    ),
    (KV_DELETE, &["key"], "Delete the key {}?"),
    ("leave", &[], "Make the agent leave the cluster and stop?"),
    (
        "operator raft remove-peer",
        &["id", "address"],
        "Remove the server {} from the voters?",
    ),
];

const KV_DELETE: &str = "kv delete";

/// The maximum length of the user's input, in bytes.
const ANSWER_MAX: u64 = 256;

// The flag that skips the prompt. A doc comment would replace the help of the commands that get it.
#[derive(Debug, Args)]
#[allow(missing_docs, reason = "see above")]
pub struct Consent {
    /// Do not ask for confirmation
    #[arg(
        long,
        short = 'y',
        env = "CALLBOARD_YES",
        value_parser = FalseyValueParser::new(),
        hide_env_values = true
    )]
    yes: bool,
}

impl Consent {
    /// Asks only on a terminal, because scripts for Consul's command have no flag.
    pub(crate) fn on_terminal(&self, question: &str) -> Result<(), Failure> {
        if can_ask() {
            self.require(question)
        } else {
            Ok(())
        }
    }

    /// Succeeds if the user agrees, by the flag or on the terminal.
    pub fn require(&self, question: &str) -> Result<(), Failure> {
        match (self.yes, can_ask()) {
            (true, _) => Ok(()),
            (false, true) => ask(question),
            (false, false) => Err(Failure::usage(format!(
                "there is no terminal to ask: {question}"
            ))
            .hint("add -yes to go ahead")),
        }
    }
}

/// Adds `-yes` to a Consul command that prompts.
pub(crate) fn with_flag(path: &str, command: Command) -> Command {
    if QUESTIONS.iter().any(|(known, ..)| *known == path) {
        Consent::augment_args(command)
    } else {
        command
    }
}

/// Prompts for confirmation, if the Consul command has a prompt and runs on a terminal.
pub(crate) fn ask_on_terminal(matches: &ArgMatches) -> Result<(), Failure> {
    match question(matches) {
        Some(question) if can_ask() => ask(&question),
        _ => Ok(()),
    }
}

/// The prompt for a parsed command line; `None` if the command has none, or has `-yes`.
fn question(mut matches: &ArgMatches) -> Option<String> {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        matches = inner;
    }
    let (path, arguments, question) = QUESTIONS
        .iter()
        .find(|(known, ..)| *known == path.join(" "))?;

    let values = arguments
        .iter()
        .filter_map(|id| matches.get_raw(id))
        .flatten();
    let subject = values
        .map(|value| value.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ");
    let is_tree = *path == KV_DELETE && matches.get_flag("recurse");
    match subject.as_str() {
        _ if matches.get_flag("yes") => None,
        "" | "/" if is_tree => Some("Delete ALL keys?".to_owned()),
        prefix if is_tree => Some(format!("Delete all keys that begin with {prefix}?")),
        // The command refuses to run without its subject.
        "" if !arguments.is_empty() => None,
        subject => Some(question.replace("{}", subject)),
    }
}

/// If the prompt were redirected to a file, the command would seem to hang.
fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

fn ask(question: &str) -> Result<(), Failure> {
    let mut answer = String::new();
    write!(io::stderr(), "{} [y/N] ", printable_cell(question))
        .and_then(|()| io::stdin().lock().take(ANSWER_MAX).read_line(&mut answer))
        .map_err(|error| Failure::caused_by(Kind::Failed, "reading the confirmation", &error))?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Kind::Failed, "cancelled; nothing was changed")),
    }
}
