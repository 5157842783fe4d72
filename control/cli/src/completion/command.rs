//! Prints the script for a shell, and serves the completion requests of that script.

use std::collections::BTreeSet;

use clap::Args;
use clap_complete::Shell;

use super::names::live;
use super::position::Position;
use crate::error::{CommandResult, ExitCodes};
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
        let Some(position) = Position::at_end(&root, line) else {
            return Ok(0);
        };
        let words: BTreeSet<String> = position
            .fixed()
            .into_iter()
            .chain(live(&position).await)
            .collect();
        for word in words
            .iter()
            .filter(|word| word.starts_with(&position.begun) && printable_cell(word) == **word)
        {
            print_line(format!("{}{word}", position.lead))?;
        }
        return Ok(0);
    }
    let name = if exit_codes == ExitCodes::Consul {
        "consul"
    } else {
        "callboard"
    };
    let script = match completion.shell {
        Shell::Bash => include_str!("script.bash")
            .replace("callboard", name)
            .into_bytes(),
        Shell::Zsh => include_str!("script.zsh")
            .replace("callboard", name)
            .into_bytes(),
        Shell::Fish => include_str!("script.fish")
            .replace("callboard", name)
            .into_bytes(),
        shell => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut root, name, &mut script);
            script
        }
    };
    write(&script)?;
    Ok(0)
}
