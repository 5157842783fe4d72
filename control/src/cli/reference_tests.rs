//! Makes the reference of the commands from their definition, and parses every example of the help
//! texts and the pages.

use std::ffi::OsString;
use std::path::Path;

use callboard_cli::rewrite_go_flags;
use clap::{Arg, Command};

use super::command::definition;
use crate::generated_page::{check_page, table_cell};

/// All commands with their whole names, groups before their commands.
fn all(command: &Command, name: &str) -> Vec<(String, Command)> {
    let below = command
        .get_subcommands()
        .filter(|inner| inner.get_name() != "help");
    let below = below.flat_map(|inner| all(inner, &format!("{name} {}", inner.get_name())));
    [(name.to_owned(), command.clone())]
        .into_iter()
        .chain(below)
        .collect()
}

fn built() -> Command {
    let mut root = definition();
    root.build();
    root
}

/// The parse error of a line that calls the binary, if any.
fn mistake(root: &mut Command, line: &str) -> Option<String> {
    let call = line
        .trim()
        .trim_start_matches("$ ")
        .strip_prefix("callboard ")?;
    // A remark can follow after three spaces.
    let Some(words) = shlex::split(call.split("   ").next()?) else {
        return Some(format!("{line}: open quote"));
    };
    let words = words
        .into_iter()
        .take_while(|word| !word.starts_with(['|', '>', '<', '&']))
        .map(OsString::from);
    let arguments = [
        vec!["callboard".into()],
        rewrite_go_flags(root, words.collect()),
    ]
    .concat();
    let error = root
        .try_get_matches_from_mut(arguments)
        .err()
        .filter(clap::Error::use_stderr)?;

    // Only the reader's shell knows the value of a variable.
    let value = error.get(clap::error::ContextKind::InvalidValue);
    let is_variable = value.is_some_and(|value| value.to_string().starts_with('$'));
    (!is_variable).then(|| format!("{line}: {error}"))
}

#[test]
fn every_help_text_has_valid_examples() {
    let mut root = built();
    let mut mistakes = Vec::new();
    for (name, command) in all(&root, "callboard") {
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        assert!(
            help.contains(&name),
            "`{name}` has no example; add one to help/examples.txt"
        );
        mistakes.extend(help.lines().filter_map(|line| mistake(&mut root, line)));
    }
    assert!(mistakes.is_empty(), "{mistakes:#?}");
    assert!(mistake(&mut root, "callboard kv get -nope a").is_some());
}

#[test]
fn the_commands_on_all_pages_are_valid() {
    let mut root = built();
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = [".", "control/docs", "sdk", "sdk/docs", "sidecar/docs"];
    let paths = folders
        .iter()
        .flat_map(|name| std::fs::read_dir(workspace.join(name)).unwrap());
    let mut mistakes = Vec::new();
    for path in paths
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == "md"))
    {
        let page = std::fs::read_to_string(&path).unwrap().replace("\\\n", "");
        let lines = page
            .split("```sh\n")
            .skip(1)
            .flat_map(|rest| rest.split("```").next().unwrap().lines());
        mistakes.extend(
            lines
                .filter_map(|line| mistake(&mut root, line))
                .map(|text| format!("{}: {text}", path.display())),
        );
    }
    assert!(mistakes.is_empty(), "{mistakes:#?}");
}

fn row(argument: &Arg) -> String {
    let has_value = argument.get_action().takes_values();
    let value = argument
        .get_value_names()
        .and_then(|names| names.first())
        .map(ToString::to_string)
        .unwrap_or_default();
    let name = match argument.get_long() {
        None if argument.is_required_set() => format!("`{value}`"),
        None => format!("`[{value}]`"),
        Some(long) if has_value && !argument.is_require_equals_set() => {
            format!("`-{long} {value}`")
        }
        Some(long) => format!("`-{long}`"),
    };
    let short = argument
        .get_short()
        .map(|short| format!(", `-{short}`"))
        .unwrap_or_default();
    let mut about = argument
        .get_help()
        .unwrap_or_else(|| panic!("{name} has no help"))
        .to_string();
    let values: Vec<String> = argument
        .get_possible_values()
        .iter()
        .map(|value| value.get_name().to_owned())
        .collect();
    if has_value && !values.is_empty() && !argument.is_require_equals_set() {
        about += &format!(" [one of: {}]", values.join(", "));
    }
    if let [default] = argument.get_default_values()
        && has_value
        && !default.is_empty()
        && !argument.is_hide_default_value_set()
    {
        about += &format!(" [default: {}]", default.display());
    }
    if let Some(variable) = argument.get_env() {
        about += &format!(" [env: {}]", variable.display());
    }
    if argument.is_required_set() && !argument.is_positional() {
        about += " [required]";
    }
    format!("| {name}{short} | {} |\n", table_cell(&about))
}

#[test]
fn the_reference_is_up_to_date() {
    let mut page = "# Commands\n\nEvery command of `callboard`, made from the same definition as \
                    `callboard COMMAND -help` and the manual pages.\n[Command \
                    line](command-line.md) has the flags for the connection to the agent, the \
                    formats and the exit codes.\n"
        .to_owned();
    let mut commands = all(&built(), "");
    commands.sort_by_key(|(name, _)| name.split(' ').nth(1).map(str::to_owned));
    for (name, command) in commands.iter().skip(1) {
        let level = if name.trim().contains(' ') {
            "###"
        } else {
            "##"
        };
        let about = command.get_long_about().or(command.get_about()).unwrap();
        page += &format!("\n{level}{name}\n\n{about}\n");
        if command.has_subcommands() {
            continue;
        }
        let is_own = |it: &&Arg| {
            !it.is_hide_set()
                && it.get_id() != "help"
                && it.get_help_heading() != Some("Connection")
        };
        let rows: String = command.get_arguments().filter(is_own).map(row).collect();
        if !rows.is_empty() {
            page += &format!("\n| Argument | Meaning |\n| --- | --- |\n{rows}");
        }
        page += &format!("\n```text\n{}\n```\n", command.get_after_help().unwrap());
    }
    check_page("commands.md", &page);
}
