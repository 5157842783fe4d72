//! Prints rows in the format that `-o` names: once, or after each change.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::follow::follow;
use crate::client::{Api, Target};
use crate::error::{CommandResult, Failure};
use crate::flags::{ListFlag, ListShape};
use crate::output::{pairs, print_line, print_note, printable_cell, text, write};
use crate::terminal::{Cell, Terminal, Tone};
use crate::yaml::yaml;

/// Moves the cursor to the top, and erases the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[J";

/// The columns of a kind of rows. A row is a JSON object, and a column has the name of its field.
#[derive(Debug)]
pub(super) struct Layout {
    /// The plural noun for the rows.
    pub(super) what: &'static str,
    /// The fields that tell rows apart; `-o name` prints the first.
    pub(super) key: &'static [&'static str],
    pub(super) columns: &'static [&'static str],
    /// The columns that `-o wide` adds.
    pub(super) wide: &'static [&'static str],
}

impl Layout {
    /// Prints all rows.
    pub(super) fn print(&self, rows: &[Value], shape: &ListFlag) -> CommandResult {
        if shape.is_data() {
            shape.print(&rows, rows.iter().map(|row| text(row, self.key[0])))?;
        } else if rows.is_empty() {
            print_note(format!("No {} found", self.what));
        } else {
            write(self.table(rows, shape, true).as_bytes())?;
        }
        Ok(0)
    }

    /// Prints more rows of a stream: one JSON line or one YAML document per row.
    fn append(&self, rows: &[Value], shape: &ListFlag, is_first: bool) -> Result<(), Failure> {
        let mut each = rows.iter();
        match shape.shape {
            ListShape::Table | ListShape::Wide => {
                write(self.table(rows, shape, is_first).as_bytes())
            }
            ListShape::Json => each.try_for_each(|row| print_line(row.to_string())),
            ListShape::Yaml => each.try_for_each(|row| print_line(format!("---\n{}", yaml(row)?))),
            ListShape::Name => {
                each.try_for_each(|row| print_line(printable_cell(&text(row, self.key[0]))))
            }
        }
    }

    /// Keeps a table on a terminal up to date. Elsewhere, prints all rows and then those that
    /// change; one that leaves the list has the status `removed`.
    pub(super) async fn watch<T: DeserializeOwned>(
        &self,
        api: &Api,
        target: Target,
        shape: &ListFlag,
        rows_of: impl Fn(T) -> Vec<Value>,
    ) -> CommandResult {
        let redraws = !shape.is_data() && Terminal::can_redraw();
        let mut known: Option<Vec<Value>> = None;
        let show = |answer| {
            let rows = rows_of(answer);
            if redraws {
                write(format!("{CLEAR}{}", self.table(&rows, shape, true)).as_bytes())?;
            } else {
                self.append(
                    &self.changed(known.as_deref().unwrap_or_default(), &rows),
                    shape,
                    known.is_none(),
                )?;
            }
            known = Some(rows);
            Ok(())
        };
        follow(api, target, show).await
    }

    fn changed(&self, before: &[Value], after: &[Value]) -> Vec<Value> {
        let key = |row: &Value| {
            self.key
                .iter()
                .map(|field| text(row, field))
                .collect::<Vec<_>>()
        };
        let mut left: BTreeMap<_, _> = before.iter().map(|row| (key(row), row)).collect();
        let mut changed: Vec<Value> = after
            .iter()
            .filter(|row| left.remove(&key(row)) != Some(row))
            .cloned()
            .collect();
        for mut row in left.into_values().cloned() {
            row["Status"] = "removed".into();
            changed.push(row);
        }
        changed
    }

    fn table(&self, rows: &[Value], shape: &ListFlag, with_head: bool) -> String {
        let columns = [self.columns, if shape.is_wide() { self.wide } else { &[] }].concat();
        let head = columns
            .iter()
            .map(|name| Cell::new(Tone::Strong, name.to_uppercase()))
            .collect();
        let body = rows
            .iter()
            .map(|row| columns.iter().map(|name| cell(row, name)).collect());
        let lines: Vec<Vec<Cell>> = with_head.then_some(head).into_iter().chain(body).collect();
        Terminal::of_stdout()
            .unlimited_if(shape.is_wide())
            .table(0, &lines)
    }
}

/// Formats a field as a cell, keeping only the first line of a string.
pub(super) fn cell(row: &Value, field: &str) -> Cell {
    let shown = match &row[field] {
        Value::Array(items) => items
            .iter()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(","),
        map @ Value::Object(_) => pairs(map),
        _ => {
            let text = text(row, field);
            text.trim().split_once('\n').map_or_else(
                || text.trim().to_owned(),
                |(first, _)| format!("{} …", first.trim()),
            )
        }
    };
    let tone = match (field, shown.as_str()) {
        // Programs that split a line at spaces need a word in each column.
        (_, "") => return Cell::new(Tone::Faint, "-"),
        ("Status", "passing") => Tone::Good,
        ("Status", "warning" | "maintenance") => Tone::Warning,
        ("Status", "critical") => Tone::Bad,
        _ => Tone::Plain,
    };
    Cell::new(tone, shown)
}
