//! Prints the script for a shell, and serves the completion requests of that script.

use std::collections::BTreeSet;

use clap::Args;
use clap_complete::Shell;

use super::names::live;
use super::position::Position;
use crate::error::{CommandResult, ExitCodes, Failure};
use crate::output::{print_line, printable_cell, write};

/// Print a completion script for a shell
#[derive(Debug, Args)]
pub(crate) struct Completion {
    /// Shell; bash, zsh and fish also complete the names of services, nodes, checks and keys
    #[arg(value_enum)]
    shell: Shell,
    /// Print the words that complete this command line instead
    #[arg(long, hide = true)]
    line: Option<String>,
}

/// Prints the script, for the name under which the binary was called.
pub(crate) async fn run(
    completion: Completion,
    mut root: clap::Command,
    exit_codes: ExitCodes,
) -> CommandResult {
    if let Some(line) = &completion.line {
        root.build();
        return complete(&root, line).await.map(|()| 0);
    }

    let name = if exit_codes == ExitCodes::Consul {
        "consul"
    } else {
        "callboard"
    };
    let own_script = |text: &str| text.replace("callboard", name).into_bytes();
    let script = match completion.shell {
        Shell::Bash => own_script(include_str!("script.bash")),
        Shell::Zsh => own_script(include_str!("script.zsh")),
        Shell::Fish => own_script(include_str!("script.fish")),
        // The scripts for other shells know only commands and flags.
        shell => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut root, name, &mut script);
            script
        }
    };
    write(&script)?;
    Ok(0)
}

/// Prints the words that can stand at the end of a line.
async fn complete(root: &clap::Command, line: &str) -> Result<(), Failure> {
    let Some(position) = Position::at_end(root, line) else {
        return Ok(());
    };

    let mut words = BTreeSet::from_iter(position.fixed());
    words.extend(live(&position).await);
    // A name from the registry must not bring control characters into the user's command line.
    words.retain(|word| word.starts_with(&position.begun) && printable_cell(word) == *word);
    words
        .iter()
        .try_for_each(|word| print_line(format!("{}{word}", position.lead)))
}
