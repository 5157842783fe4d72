//! Converts arguments in the style of Go programs, as Consul's users write them, to the style of
//! `clap`. Pure.
//!
//! Flags have one dash or two; `-flag=value` and `-flag value` are equal, and a value may begin
//! with a dash; boolean flags can be written as `-flag=false`. Where a command accepts arbitrary
//! text (a value, a command to run), nothing after the first such word is converted; elsewhere,
//! flags may follow.

use std::ffi::OsString;

use callboard_proto::api::query::parse_bool;
use clap::{Arg, ArgAction, Command};

/// Converts the arguments after the binary's name from Go's style of flags (`-flag value`), which
/// Consul's users write, to the style that `clap` parses. `root` defines the commands and flags.
pub fn rewrite(root: &Command, arguments: Vec<OsString>) -> Vec<OsString> {
    let mut command = root;
    let mut converted = Vec::new();
    let mut arguments = arguments.into_iter();
    // After a positional argument, a word is not the name of a subcommand.
    let mut has_positional = false;
    while let Some(argument) = arguments.next() {
        let Some(text) = argument.to_str().map(str::to_owned) else {
            converted.push(argument);
            continue;
        };
        if text == "--" {
            converted.push(argument);
            break;
        }

        if text == "-" || !text.starts_with('-') {
            if !has_positional && let Some(inner) = command.find_subcommand(&text) {
                command = inner;
                converted.push(argument);
                continue;
            }
            if takes_any_text(command) {
                // The rest is arbitrary text, such as a command to run. `--` keeps `clap` from
                // reading flags in it.
                converted.extend([OsString::from("--"), argument]);
                break;
            }
            has_positional = true;
            converted.push(argument);
            continue;
        }

        // Go takes a flag with one dash or two, and its value after `=` or as the next word.
        let bare = text.trim_start_matches('-');
        let (name, value) = match bare.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (bare, None),
        };
        match flag(command, name) {
            Some(known) if is_switch(known) => converted.extend(switch(name, value)),
            Some(known) if known.is_require_equals_set() => converted.push(boolean(name, value)),
            Some(known) if known.get_action().takes_values() => {
                let value = value.map(OsString::from).or_else(|| arguments.next());
                converted.push(with_value(name, value));
            }
            // A word that looks like a negative number is a value.
            None if has_positional && text[1..].bytes().all(|byte| byte.is_ascii_digit()) => {
                converted.push(argument);
            }
            // Short flags, help, and unknown flags.
            _ if text.len() == 2 => converted.push(argument),
            _ => converted.push(format!("--{bare}").into()),
        }
    }
    converted.extend(arguments);
    converted
}

/// A flag for which `clap` accepts no value: `-flag=false` is left out.
fn switch(name: &str, value: Option<&str>) -> Option<OsString> {
    match value.map(parse_bool) {
        None | Some(Some(true)) => Some(with_value(name, None)),
        Some(Some(false)) => None,
        // `clap` reports the unexpected value.
        Some(None) => Some(with_value(name, value.map(OsString::from))),
    }
}

/// A boolean flag whose value follows `=` or is omitted. Go also accepts forms such as `1` and `f`.
fn boolean(name: &str, value: Option<&str>) -> OsString {
    let value = value.map(|text| match parse_bool(text) {
        Some(is_on) => is_on.to_string().into(),
        None => text.into(),
    });
    with_value(name, value)
}

/// `--name=value`, in which `clap` cannot take a value with a dash for another flag.
fn with_value(name: &str, value: Option<OsString>) -> OsString {
    let mut flag = OsString::from(format!("--{name}"));
    if let Some(value) = value {
        flag.push("=");
        flag.push(value);
    }
    flag
}

/// Finds a flag by its long name or an alias.
fn flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| {
        argument.get_long() == Some(name)
            || argument
                .get_all_aliases()
                .is_some_and(|aliases| aliases.contains(&name))
    })
}

fn is_switch(argument: &Arg) -> bool {
    matches!(argument.get_action(), ArgAction::SetTrue)
}

/// Whether a command accepts arbitrary text.
fn takes_any_text(command: &Command) -> bool {
    command
        .get_positionals()
        .any(Arg::is_allow_hyphen_values_set)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command() -> Command {
        let long = |name: &'static str| Arg::new(name).long(name);
        Command::new("x")
            .subcommand(
                Command::new("kv").subcommand(
                    Command::new("put")
                        .arg(long("cas").action(ArgAction::SetTrue))
                        .arg(long("flags"))
                        .arg(Arg::new("key"))
                        .arg(Arg::new("value").allow_hyphen_values(true)),
                ),
            )
            .subcommand(
                Command::new("run")
                    .arg(long("dev").num_args(0..=1).require_equals(true))
                    .arg(long("port")),
            )
            .subcommand(
                Command::new("list")
                    .arg(long("dc").alias("datacenter"))
                    .arg(Arg::new("name")),
            )
    }

    #[test]
    fn go_style_arguments_are_converted() {
        let check = |line: &str, expect: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            let written: Vec<String> = rewrite(&command(), words)
                .into_iter()
                .map(|word| word.into_string().unwrap())
                .collect();
            assert_eq!(written.join(" "), expect, "{line}");
        };
        check("kv put -cas key value", "kv put --cas -- key value");
        check(
            "kv put --cas=false -flags 7 key -cas",
            "kv put --flags=7 -- key -cas",
        );
        check("kv put -cas=maybe key", "kv put --cas=maybe -- key");
        check("kv put -flags -7 key -", "kv put --flags=-7 -- key -");
        check("kv put -nope key", "kv put --nope -- key");
        check("kv put -flags", "kv put --flags");
        check("kv put list put", "kv put -- list put");
        check("list web -datacenter dc1", "list web --datacenter=dc1");
        check("list -dc=a -- -x", "list --dc=a -- -x");
        check("run -dev -port 1", "run --dev --port=1");
        check("run -dev=1 -port=1", "run --dev=true --port=1");
        check("run -dev=f", "run --dev=false");
        check("list -h", "list -h");
        check("list -help", "list --help");
        check("list -5", "list -5");
    }
}
