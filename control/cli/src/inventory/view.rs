//! Prints rows in the format that `-o` names: once, or after each change.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::mpsc;

use super::follow::follow;
use super::states::States;
use super::status::WithStatus;
use crate::client::{Api, Target};
use crate::error::{CommandResult, Failure};
use crate::flags::{ListFlag, ListShape};
use crate::output::{joined_pairs, print_line, print_note, printable_cell, write};
use crate::terminal::{Cell, Terminal, Tone};
use crate::yaml::yaml;

/// After this time without a change of the catalog, a watch reads the states again.
const STATES_PAUSE: Duration = Duration::from_secs(2);

/// Moves the cursor to the top, and erases the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[J";

/// The title of a column, and its cell in a row.
pub(super) type Column<R> = (&'static str, fn(&R) -> Cell);

/// How rows of the type `R` are shown. JSON and YAML have all fields of `R`, sorted by name.
pub(super) struct Layout<R: 'static> {
    /// The plural noun for the rows.
    pub(super) what: &'static str,
    /// What `-o name` prints.
    pub(super) name: fn(&R) -> &str,
    /// The node, for rows whose name is unique only there.
    pub(super) node: fn(&R) -> Option<&str>,
    pub(super) columns: &'static [Column<R>],
    /// The columns that `-o wide` adds.
    pub(super) wide: &'static [Column<R>],
}

impl<R: Serialize> Layout<R> {
    /// Prints all rows.
    pub(super) fn print(&self, rows: &[R], shape: &ListFlag) -> CommandResult {
        if shape.is_data() {
            shape.print(&json!(rows), rows.iter().map(self.name))?;
        } else if rows.is_empty() {
            print_note(format!("No {} found", self.what));
        } else {
            write(self.table(rows, shape, true).as_bytes())?;
        }
        Ok(0)
    }

    /// Prints more rows of a stream: one JSON line or one YAML document per row.
    fn append(&self, rows: &[R], shape: &ListFlag, is_first: bool) -> Result<(), Failure> {
        let mut each = rows.iter();
        match shape.shape {
            ListShape::Table | ListShape::Wide => {
                write(self.table(rows, shape, is_first).as_bytes())
            }
            ListShape::Json => each.try_for_each(|row| print_line(json!(row).to_string())),
            ListShape::Yaml => each.try_for_each(|row| print_line(format!("---\n{}", yaml(row)?))),
            ListShape::Name => {
                each.try_for_each(|row| print_line(printable_cell((self.name)(row))))
            }
        }
    }

    fn table(&self, rows: &[R], shape: &ListFlag, with_head: bool) -> String {
        let columns = [self.columns, if shape.is_wide() { self.wide } else { &[] }].concat();
        let head = columns
            .iter()
            .map(|(title, _)| Cell::new(Tone::Strong, title.to_uppercase()))
            .collect();
        let body = rows
            .iter()
            .map(|row| columns.iter().map(|(_, cell)| cell(row)).collect());

        let lines: Vec<Vec<Cell>> = with_head.then_some(head).into_iter().chain(body).collect();
        Terminal::of_stdout()
            .unlimited_if(shape.is_wide())
            .table(0, &lines)
    }
}

impl<R: Serialize + WithStatus + Clone + PartialEq> Layout<R> {
    /// Keeps a table on a terminal up to date. Elsewhere, prints all rows and then those that
    /// change; one that leaves the list has the status `removed`.
    pub(super) async fn watch<T: DeserializeOwned>(
        &self,
        api: &Api,
        target: Target,
        shape: &ListFlag,
        rows_of: impl Fn(&T, &States) -> Vec<R>,
    ) -> CommandResult {
        let redraws = !shape.is_data() && Terminal::can_redraw();
        let mut known: Option<Vec<R>> = None;

        let mut show = |rows: Vec<R>| {
            match &known {
                Some(known) if *known == rows => {}
                _ if redraws => {
                    write(format!("{CLEAR}{}", self.table(&rows, shape, true)).as_bytes())?;
                }
                None => self.append(&rows, shape, true)?,
                Some(known) => self.append(&self.changed(known, &rows), shape, false)?,
            }
            known = Some(rows);
            Ok::<_, Failure>(())
        };

        // The receiver lives as long as the sender.
        let (sender, mut responses) = mpsc::unbounded_channel();
        let followed = follow(api, target, |response| {
            drop(sender.send(response));
            Ok(())
        });
        let shown = async {
            let mut last = responses.recv().await;
            while let Some(response) = &last {
                let mut states = States::default();
                if R::FOLLOWS_CALLS {
                    // While the node is away, `follow` says so.
                    states = States::read(api).await.unwrap_or_default();
                }
                show(rows_of(response, &states))?;

                if let Ok(next) = tokio::time::timeout(STATES_PAUSE, responses.recv()).await {
                    last = next;
                }
            }
            Ok(0)
        };
        tokio::select! {
            result = followed => result,
            result = shown => result,
        }
    }

    /// The rows that are new or different, followed by those that are gone.
    fn changed(&self, before: &[R], after: &[R]) -> Vec<R> {
        let key = |row| ((self.name)(row), (self.node)(row));
        let mut gone: BTreeMap<_, &R> = before.iter().map(|row| (key(row), row)).collect();

        let mut changed = Vec::new();
        for row in after {
            if gone.remove(&key(row)) != Some(row) {
                changed.push(row.clone());
            }
        }
        for mut row in gone.into_values().cloned() {
            row.mark_removed();
            changed.push(row);
        }
        changed
    }
}

/// A cell with the first line of a value.
pub(super) fn cell(value: impl Display) -> Cell {
    let text = value.to_string();
    let text = text.trim();
    match text.split_once('\n') {
        Some((first, _)) => filled_cell(format!("{} …", first.trim())),
        None => filled_cell(text.to_owned()),
    }
}

pub(super) fn optional_cell(value: Option<impl Display>) -> Cell {
    value.map_or_else(|| cell(""), cell)
}

pub(super) fn list_cell<'a>(items: impl IntoIterator<Item = &'a String>) -> Cell {
    let items: Vec<&str> = items.into_iter().map(String::as_str).collect();
    filled_cell(items.join(","))
}

pub(super) fn map_cell(map: Option<&BTreeMap<String, String>>) -> Cell {
    filled_cell(joined_pairs(map.into_iter().flatten()))
}

/// Programs that split a line at spaces need a word in each column.
fn filled_cell(text: String) -> Cell {
    if text.is_empty() {
        Cell::new(Tone::Faint, "-")
    } else {
        Cell::new(Tone::Plain, text)
    }
}
