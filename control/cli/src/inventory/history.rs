//! Prints the change log and user events, one line for each.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::check::{NODE_MAINTENANCE, RELEASE_HOLD, SERVICE_MAINTENANCE};
use clap::Args;
use serde_json::Value;

use super::follow::follow;
use crate::check_output::first_line;
use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::flags::{Shape, ShapeFlag};
use crate::output::{print_line, print_note, printable_cell, text, write};
use crate::terminal::{Terminal, Tone};
use crate::yaml::yaml;

/// The maximum number of rows that one read returns.
const ROWS_MAX: u16 = 1000;

/// The flags of the commands that print a history.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct History {
    /// Number of past entries to show
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u16).range(..=i64::from(ROWS_MAX)))]
    limit: u16,
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// The change log, to which parameters can be added.
pub(super) fn changes() -> Target {
    Target::new("/v1/changes").parameter("limit", ROWS_MAX)
}

impl History {
    /// Prints the last rows, the oldest first.
    pub(super) async fn print(&self, target: Target) -> CommandResult {
        let rows: Vec<Value> = self
            .client
            .api()?
            .json("reading the history", target)
            .await?;
        match self.last_of(&rows) {
            rows if self.shape.is_data() => self.shape.print(&rows)?,
            [] => print_note("No entries found; a node knows only those since its start"),
            rows => self.append(rows)?,
        }
        Ok(0)
    }

    /// Prints the last rows, and then each new one.
    pub(super) async fn tail(&self, target: Target) -> CommandResult {
        let mut last: Option<Value> = None;
        let show = |rows: Vec<Value>| {
            let new = last
                .as_ref()
                .map_or_else(|| self.last_of(&rows), |last| after(&rows, last));
            if last.is_some() && new.len() == usize::from(ROWS_MAX) {
                print_note(format!(
                    "{ROWS_MAX} or more changes at once; earlier ones are left out"
                ));
            }
            let id = last.get_or_insert_default();
            if let Some(row) = rows.last() {
                id.clone_from(&row["ID"]);
            }
            self.append(new)
        };
        follow(&self.client.api()?, target, show).await
    }

    fn last_of<'a>(&self, rows: &'a [Value]) -> &'a [Value] {
        &rows[rows.len().saturating_sub(self.limit.into())..]
    }

    fn append(&self, rows: &[Value]) -> Result<(), Failure> {
        let terminal = Terminal::of_stdout();
        rows.iter().try_for_each(|row| match self.shape.shape {
            Shape::Json => print_line(row.to_string()),
            Shape::Yaml => print_line(format!("---\n{}", yaml(row)?)),
            Shape::Table | Shape::Wide if row["Kind"].is_null() => {
                print_line(printable_cell(&user_event(row)))
            }
            Shape::Table | Shape::Wide => write(change(row, &terminal).as_bytes()),
        })
    }
}

/// The rows after the one with this id, which may have left the list. The ids of changes increase;
/// those of user events are random.
fn after<'a>(rows: &'a [Value], id: &Value) -> &'a [Value] {
    let is_known = |row: &Value| match id.as_u64() {
        Some(id) => row["ID"].as_u64() <= Some(id),
        None => row["ID"] == *id,
    };
    &rows[rows.iter().rposition(is_known).map_or(0, |place| place + 1)..]
}

fn user_event(row: &Value) -> String {
    let payload = text(row, "Payload");
    let payload = STANDARD.decode(&payload).map_or(payload, |bytes| {
        String::from_utf8_lossy(&bytes).into_owned()
    });
    format!("{}  {}  {payload}", text(row, "ID"), text(row, "Name"))
}

fn change(row: &Value, terminal: &Terminal) -> String {
    let [time, kind, action, node, check] =
        ["Time", "Kind", "Action", "Node", "CheckID"].map(|field| text(row, field));
    let maintenance = if action == "removed" {
        "resumed"
    } else {
        "maintenance"
    };
    let (kind, action, subject) = match kind.as_str() {
        "check" if check == NODE_MAINTENANCE => ("node", maintenance, node),
        "check" if check.starts_with(RELEASE_HOLD) => {
            let action = if action == "removed" {
                "not held"
            } else {
                "held back"
            };
            let subject = format!("{} on {node}", text(row, "ServiceID"));
            ("instance", action, subject)
        }
        "check" => match check.strip_prefix(SERVICE_MAINTENANCE) {
            Some(id) => ("instance", maintenance, format!("{id} on {node}")),
            None => ("check", &*action, format!("{check} on {node}")),
        },
        "instance" => (
            "instance",
            &*action,
            format!("{} on {node}", text(row, "ServiceID")),
        ),
        "service" => ("service", &*action, text(row, "Service")),
        "key" => ("key", &*action, text(row, "Key")),
        kind => (kind, &*action, node),
    };
    let subject = match text(row, "Output").trim() {
        "" => subject,
        output => format!("{subject}: {}", first_line(output)),
    };
    let tone = match action {
        "passing" | "resumed" => Tone::Good,
        "warning" | "maintenance" => Tone::Warning,
        "critical" | "lost" => Tone::Bad,
        _ => Tone::Plain,
    };
    let [time, kind, action, subject] = [&time, kind, action, &subject].map(printable_cell);
    let time = terminal.paint(Tone::Faint, &time);
    let action = terminal.paint(tone, &format!("{action:<12}"));
    format!("{time}  {kind:<8}  {action}  {subject}\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hold_is_no_maintenance() {
        for (action, word) in [("critical", "held back"), ("removed", "not held")] {
            let row = json!({"Kind": "check", "Action": action, "Node": "n1", "ServiceID": "web-2",
                "CheckID": format!("{RELEASE_HOLD}web-2")});
            let line = change(&row, &Terminal::of_stdout());
            assert!(
                line.contains(word) && line.ends_with("  web-2 on n1\n"),
                "{line}"
            );
        }
    }

    #[test]
    fn no_row_is_printed_twice_when_the_last_one_has_left_the_log() {
        let changes = [1, 3, 5].map(|id| json!({"ID": id}));
        let events = ["z", "a", "m"].map(|id| json!({"ID": id}));
        for (rows, id, new) in [
            (&changes, json!(3), 1),
            (&changes, json!(2), 2),
            (&changes, json!(null), 3),
            (&events, json!("z"), 2),
            (&events, json!("gone"), 3),
        ] {
            assert_eq!(after(rows, &id).len(), new, "{id}");
        }
    }
}
