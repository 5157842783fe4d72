//! The output of commands: data on standard output, everything else on standard error.
//!
//! Control characters in texts are escaped, except for line breaks and tabs; values of keys are
//! escaped only on a terminal. If the reader closes the pipe (`| head`), the command stops without
//! an error.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};

use callboard_common::text::mask::mask;
use callboard_common::text::printable;
use callboard_proto::json::indent;
use serde::Serialize;
use serde_json::Value;

use crate::error::{Failure, Kind};
use crate::terminal::{Cell, Terminal};

/// Writes data.
///
/// # Errors
/// If standard output cannot be written.
pub(crate) fn write(bytes: &[u8]) -> Result<(), Failure> {
    if !write_if_read(bytes)? {
        std::process::exit(0);
    }
    Ok(())
}

/// Writes data. Returns false if the reader has closed the pipe, for commands that must clean up.
///
/// # Errors
/// If standard output cannot be written for another reason.
pub(crate) fn write_if_read(bytes: &[u8]) -> Result<bool, Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::caused_by(
            Kind::Failed,
            "writing to standard output",
            &error,
        )),
    }
}

/// Writes a line.
///
/// # Errors
/// As [`write`].
pub fn print_line(line: impl AsRef<str>) -> Result<(), Failure> {
    write(format!("{}\n", printable::lines(line.as_ref())).as_bytes())
}

/// Writes the value of a key: as it is, but on a terminal without control characters.
///
/// # Errors
/// As [`write`].
pub(crate) fn write_value(bytes: &[u8]) -> Result<(), Failure> {
    if io::stdout().is_terminal() {
        write(printable::lines(&String::from_utf8_lossy(bytes)).as_bytes())
    } else {
        write(bytes)
    }
}

/// Writes indented JSON.
///
/// # Errors
/// As [`write`].
pub(crate) fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    print_line(pretty(value)?)
}

/// Formats indented JSON like Consul's command line.
pub(crate) fn pretty(value: &impl Serialize) -> Result<String, Failure> {
    let compact = serde_json::to_vec(value)
        .map_err(|error| Failure::caused_by(Kind::Failed, "writing JSON", &error))?;
    Ok(String::from_utf8_lossy(&indent(&compact)).into_owned())
}

/// Writes a message to standard error.
pub fn print_note(text: impl AsRef<str>) {
    // If standard error is closed, there is nowhere to report the failure.
    let _ = writeln!(io::stderr(), "{}", printable::lines(text.as_ref()));
}

/// Writes an error to standard error, without secrets.
pub(crate) fn print_error(failure: &Failure) {
    // Consul's error messages, which scripts may match, already begin with "Error".
    let begins = failure
        .text
        .get(..5)
        .is_some_and(|begin| begin.eq_ignore_ascii_case("error"));
    let prefix = if begins { "" } else { "error: " };
    print_note(format!("{prefix}{}", mask(&failure.text)));
    for cause in &failure.causes {
        print_note(format!("cause: {}", mask(cause)));
    }
    if let Some(hint) = &failure.hint {
        print_note(format!("hint: {hint}"));
    }
}

/// A text in one line, without control characters.
pub(crate) fn printable_cell(text: &str) -> String {
    printable::one_line(text).into_owned()
}

/// Formats rows in columns, separated by two spaces. Nothing is cut, because scripts read them.
pub(crate) fn table<R: AsRef<[String]>>(rows: &[R]) -> String {
    let rows: Vec<Vec<Cell>> = rows
        .iter()
        .map(|row| row.as_ref().iter().map(Cell::from).collect())
        .collect();
    Terminal::PLAIN.table(0, &rows)
}

/// The cells of a row.
pub(crate) fn cells<T: ToString>(row: impl IntoIterator<Item = T>) -> Vec<String> {
    row.into_iter().map(|cell| cell.to_string()).collect()
}

/// A field as text, whatever its type; empty if it is missing.
pub(crate) fn text(object: &Value, member: &str) -> String {
    match &object[member] {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Keys and values as `key=value`, sorted and separated by commas.
pub(crate) fn joined_pairs(
    pairs: impl IntoIterator<Item = (impl Display, impl Display)>,
) -> String {
    let mut pairs: Vec<String> = pairs
        .into_iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    pairs.sort();
    pairs.join(",")
}

/// A value as a cell; empty if it is missing.
pub(crate) fn or_empty(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_two_spaces_apart() {
        let rows = [
            cells(["Node", "Address", ""]),
            cells(["n1", "127.0.0.1:8301", "x"]),
            cells(["longer"]),
        ];
        assert_eq!(
            table(&rows),
            "Node    Address\nn1      127.0.0.1:8301  x\nlonger\n"
        );
        assert_eq!(
            table(&[cells(["a\u{1b}[2J\nb", "c"])]),
            "a\\u001b[2J\\nb  c\n"
        );
    }

    #[test]
    fn fields_of_any_type_are_shown() {
        let value = serde_json::json!({"a": "x", "b": 1, "c": null});
        assert_eq!(
            (text(&value, "a"), text(&value, "b"), text(&value, "c")),
            ("x".into(), "1".into(), String::new())
        );
        assert_eq!(joined_pairs([("k2", "v"), ("k1", "2")]), "k1=2,k2=v");
        assert_eq!(
            pretty(&serde_json::json!({"a": [1]})).unwrap(),
            "{\n    \"a\": [\n        1\n    ]\n}"
        );
    }
}
