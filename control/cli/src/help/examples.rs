//! Adds the lines of `examples.txt` to the help texts. A command that has more to say declares its
//! own `after_help`.

use std::sync::LazyLock;

use clap::Command;

/// Split once, because every command searches them at each start.
static EXAMPLES: LazyLock<Vec<&str>> =
    LazyLock::new(|| include_str!("examples.txt").lines().collect());

const HEADING: &str = "Examples:\n";

/// A command gets the lines that call it, and a group the first example of each of its commands.
pub fn with_examples(path: &str, command: Command) -> Command {
    if command.get_after_help().is_some() {
        return command;
    }
    let lines: Vec<String> = if command.has_subcommands() {
        command
            .get_subcommands()
            .filter_map(first_example)
            .collect()
    } else {
        let calls = |line: &&str| {
            let rest = line
                .strip_prefix("callboard ")
                .and_then(|line| line.strip_prefix(path));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        EXAMPLES
            .iter()
            .copied()
            .filter(calls)
            .map(|line| format!("  {line}"))
            .collect()
    };
    command.after_help(format!("{HEADING}{}", lines.join("\n")))
}

fn first_example(command: &Command) -> Option<String> {
    Some(
        command
            .get_after_help()?
            .to_string()
            .split_once(HEADING)?
            .1
            .lines()
            .next()?
            .to_owned(),
    )
}
