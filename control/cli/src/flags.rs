//! Flags and signal handling shared by several commands.

use std::time::Duration;

use callboard_proto::api::query::parse_bool;
use callboard_proto::duration::GoDuration;
use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::{Failure, Kind};
use crate::output::{print_json, print_line, printable_cell};
use crate::terminal::Terminal;
use crate::yaml::yaml;

/// The output format of a report or an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// Columns
    #[value(alias = "pretty")]
    Table,
    /// Columns, never truncated
    Wide,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

/// The flag for the output format.
#[derive(Debug, Clone, Args)]
pub(crate) struct ShapeFlag {
    /// Output format
    #[arg(
        long = "format",
        alias = "output",
        short = 'o',
        value_name = "FORMAT",
        value_enum,
        default_value = "table"
    )]
    pub(crate) shape: Shape,
}

impl ShapeFlag {
    /// Whether the response is requested as data, not in columns.
    pub(crate) fn is_data(&self) -> bool {
        matches!(self.shape, Shape::Json | Shape::Yaml)
    }

    /// The terminal for columns.
    pub(crate) fn terminal(&self) -> Terminal {
        Terminal::of_stdout().unlimited_if(self.shape == Shape::Wide)
    }

    /// Prints the response as data.
    ///
    /// # Errors
    /// If standard output cannot be written.
    pub(crate) fn print(&self, value: &impl Serialize) -> Result<(), Failure> {
        if self.shape != Shape::Yaml {
            return print_json(value);
        }
        print_line(yaml(value)?)
    }
}

/// The output format of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ListShape {
    /// Columns
    #[value(alias = "pretty")]
    Table,
    /// All columns, never truncated
    Wide,
    /// One name or id per line
    Name,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

/// The flag for the output format of a list.
#[derive(Debug, Clone, Args)]
pub(crate) struct ListFlag {
    /// Output format
    #[arg(
        long = "format",
        alias = "output",
        short = 'o',
        value_name = "FORMAT",
        value_enum,
        default_value = "table"
    )]
    pub(crate) shape: ListShape,
}

impl ListFlag {
    /// Whether the list is requested for a program, not in columns.
    pub(crate) fn is_data(&self) -> bool {
        !matches!(self.shape, ListShape::Table | ListShape::Wide)
    }

    /// Whether all columns are requested.
    pub(crate) fn is_wide(&self) -> bool {
        self.shape == ListShape::Wide
    }

    /// Prints the list for a program: as data, or only the names of its rows.
    ///
    /// # Errors
    /// If standard output cannot be written.
    pub(crate) fn print(
        &self,
        list: &impl Serialize,
        names: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<(), Failure> {
        match self.shape {
            ListShape::Name => names
                .into_iter()
                .try_for_each(|name| print_line(printable_cell(name.as_ref()))),
            ListShape::Yaml => ShapeFlag { shape: Shape::Yaml }.print(list),
            _ => print_json(list),
        }
    }
}

/// The flag that decides whether a shell runs the command.
#[derive(Debug, Clone, Args)]
pub(crate) struct ShellFlag {
    /// Run the command with a shell; -shell=false runs it as a program with arguments
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true"
    )]
    shell: String,
}

impl ShellFlag {
    /// Whether a shell runs the command.
    pub(crate) fn by_shell(&self) -> Result<bool, Failure> {
        let wrong = || {
            Failure::usage(format!(
                "-shell {:?} is invalid; accepted: true, false",
                self.shell
            ))
        };
        parse_bool(&self.shell).ok_or_else(wrong)
    }
}

/// Parses a non-negative duration.
pub(crate) fn time(flag: &str, text: &str) -> Result<Duration, Failure> {
    let parsed = GoDuration::parse(text).ok().filter(|time| time.0 >= 0);
    parsed.map(GoDuration::to_std).ok_or_else(|| {
        Failure::usage(format!(
            "{flag} {text:?} is not a duration; expected for example 10s"
        ))
    })
}

/// Starts listening for a signal.
pub fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind)
        .map_err(|error| Failure::caused_by(Kind::Failed, "installing a signal handler", &error))
}
