//! Finds what belongs at the end of an unfinished command line. Pure.

use clap::{Arg, Command};

/// The end of a command line.
pub(super) struct Position<'a> {
    /// The names of the command and its subcommands.
    pub(super) path: Vec<&'a str>,
    command: &'a Command,
    /// The argument whose value is being typed; none for a command or the name of a flag.
    pub(super) argument: Option<&'a Arg>,
    /// The flags with values so far, by their long names.
    pub(super) flags: Vec<(&'a str, String)>,
    /// `-flag=`, if the last word begins like that.
    pub(super) lead: String,
    /// The rest of the last word.
    pub(super) begun: String,
}

impl<'a> Position<'a> {
    /// Finds which argument of which command is being typed; `None` if the line ends inside quotes.
    pub(super) fn at_end(root: &'a Command, line: &str) -> Option<Self> {
        // Append a letter, so that splitting keeps an empty last word.
        let mut words = shlex::split(&format!("{line}x"))?;
        let mut begun = words.pop()?;
        begun.pop();

        let mut at = Position {
            path: Vec::new(),
            command: root,
            argument: None,
            flags: Vec::new(),
            lead: String::new(),
            begun,
        };

        // The complete words after the binary's name lead to the subcommand and its flags.
        let mut positionals = 0;
        for word in words.iter().skip(1).skip_while(|word| *word == "consul") {
            // Within this loop, `argument` is a flag that still waits for its value.
            if let Some(flag) = at.argument.take() {
                at.flags
                    .extend(flag.get_long().map(|name| (name, word.clone())));
            } else if let Some((flag, value)) = at.flag_with_value(word) {
                at.flags.extend(flag.get_long().map(|name| (name, value)));
            } else if word.starts_with('-') {
                at.argument = at.flag(word).filter(|flag| {
                    flag.get_action().takes_values() && !flag.is_require_equals_set()
                });
            } else if let Some(inner) = at.command.find_subcommand(word) {
                at.path.push(inner.get_name());
                at.command = inner;
            } else {
                positionals += 1;
            }
        }

        // The last word is the value of a flag, a positional argument, or neither. `-flag=value` is
        // split into `lead`, up to the `=`, and `begun`, the part to complete.
        if let Some((flag, value)) = at.flag_with_value(&at.begun) {
            at.lead = at.begun[..at.begun.len() - value.len()].to_owned();
            at.argument = Some(flag);
            at.begun = value;
        } else if at.argument.is_none() && !at.begun.starts_with('-') {
            at.argument = at.command.get_positionals().nth(positionals);
        }
        Some(at)
    }

    /// The words that the definition of the command line allows here.
    pub(super) fn fixed(&self) -> Vec<String> {
        if let Some(argument) = self.argument {
            return argument
                .get_possible_values()
                .iter()
                .map(|value| value.get_name().to_owned())
                .collect();
        }
        if !self.begun.starts_with('-') {
            return self
                .command
                .get_subcommands()
                .map(|inner| inner.get_name().to_owned())
                .collect();
        }
        let dashes = if self.begun.starts_with("--") {
            "--"
        } else {
            "-"
        };
        let flags = self
            .command
            .get_arguments()
            .filter(|flag| !flag.is_hide_set())
            .filter_map(Arg::get_long);
        flags.map(|name| format!("{dashes}{name}")).collect()
    }

    fn flag(&self, word: &str) -> Option<&'a Arg> {
        let name = word.strip_prefix('-')?.trim_start_matches('-');
        let is_short = |flag: &Arg| {
            flag.get_short()
                .is_some_and(|short| name.chars().eq([short]))
        };
        self.command
            .get_arguments()
            .find(|flag| flag.get_long() == Some(name) || is_short(flag))
    }

    fn flag_with_value(&self, word: &str) -> Option<(&'a Arg, String)> {
        let (name, value) = word.split_once('=')?;
        Some((self.flag(name)?, value.to_owned()))
    }
}
