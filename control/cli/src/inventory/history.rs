//! Prints the change log and user events, one line for each.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::check::{NODE_MAINTENANCE, RELEASE_HOLD, SERVICE_MAINTENANCE};
use clap::Args;
use serde::Deserialize;

use super::follow::follow;
use crate::check_output::first_line;
use crate::client::{ClientFlags, Target};
use crate::error::{CommandResult, Failure};
use crate::flags::{Shape, ShapeFlag};
use crate::output::{print_line, print_note, printable_cell, write};
use crate::responses::WithJson;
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
        let rows: Vec<Row> = self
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
        let mut is_first = true;
        let mut last_id: Option<EntryId> = None;

        follow(&self.client.api()?, target, |rows: Vec<Row>| {
            let new = if is_first {
                self.last_of(&rows)
            } else {
                after(&rows, last_id.as_ref())
            };
            if !is_first && new.len() == usize::from(ROWS_MAX) {
                print_note(format!(
                    "{ROWS_MAX} or more changes at once; earlier ones are left out"
                ));
            }

            is_first = false;
            if let Some(row) = rows.last() {
                last_id.clone_from(&row.id);
            }
            self.append(new)
        })
        .await
    }

    fn last_of<'a>(&self, rows: &'a [Row]) -> &'a [Row] {
        &rows[rows.len().saturating_sub(self.limit.into())..]
    }

    fn append(&self, rows: &[Row]) -> Result<(), Failure> {
        let terminal = Terminal::of_stdout();
        rows.iter().try_for_each(|row| match self.shape.shape {
            Shape::Json => print_line(row.json.to_string()),
            Shape::Yaml => print_line(format!("---\n{}", yaml(row)?)),
            Shape::Table | Shape::Wide => match &row.kind {
                None => print_line(printable_cell(&row.user_event())),
                Some(kind) => write(row.change(kind, &terminal).as_bytes()),
            },
        })
    }
}

/// The rows after the one with this id, which may have left the list. The ids of changes increase;
/// those of user events are random.
fn after<'a>(rows: &'a [Row], id: Option<&EntryId>) -> &'a [Row] {
    let is_known = |row: &Row| match (&row.id, id) {
        (Some(EntryId::Change(own)), Some(EntryId::Change(last))) => own <= last,
        (own, last) => own.as_ref() == last,
    };
    &rows[rows.iter().rposition(is_known).map_or(0, |place| place + 1)..]
}

/// An entry with its JSON, which `-o json` prints unchanged.
type Row = WithJson<Entry>;

#[derive(Clone, PartialEq, Deserialize)]
#[serde(untagged)]
enum EntryId {
    Change(u64),
    /// A UUID.
    UserEvent(String),
}

/// A row of the change log, or a user event.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    /// What a change is about; `None` for a user event.
    kind: Option<String>,
    time: String,
    action: String,
    node: String,
    service: String,
    #[serde(rename = "ServiceID")]
    instance: String,
    #[serde(rename = "CheckID")]
    check: String,
    key: String,
    output: String,

    #[serde(rename = "ID")]
    id: Option<EntryId>,
    name: String,
    /// The base64 of a user event.
    payload: Option<String>,
}

impl Entry {
    fn user_event(&self) -> String {
        let payload = self.payload.clone().unwrap_or_default();
        let payload = STANDARD.decode(&payload).map_or(payload, |bytes| {
            String::from_utf8_lossy(&bytes).into_owned()
        });
        let id = match &self.id {
            Some(EntryId::UserEvent(id)) => id.as_str(),
            Some(EntryId::Change(_)) | None => "",
        };
        format!("{id}  {}  {payload}", self.name)
    }

    /// The kind, the action and the subject of a change. Maintenance and the hold of a release are
    /// stored as checks, but shown as changes of their node or instance.
    fn describe<'a>(&'a self, kind: &'a str) -> (&'a str, &'a str, String) {
        let Entry {
            node,
            instance,
            check,
            ..
        } = self;
        let action = self.action.as_str();
        let is_removed = action == "removed";
        let maintenance = if is_removed { "resumed" } else { "maintenance" };
        let hold = if is_removed { "not held" } else { "held back" };

        match kind {
            "check" if check == NODE_MAINTENANCE => ("node", maintenance, node.clone()),
            "check" if check.starts_with(RELEASE_HOLD) => {
                ("instance", hold, format!("{instance} on {node}"))
            }
            "check" => match check.strip_prefix(SERVICE_MAINTENANCE) {
                Some(id) => ("instance", maintenance, format!("{id} on {node}")),
                None => (kind, action, format!("{check} on {node}")),
            },
            "instance" => (kind, action, format!("{instance} on {node}")),
            "service" => (kind, action, self.service.clone()),
            "key" => (kind, action, self.key.clone()),
            _ => (kind, action, node.clone()),
        }
    }

    fn change(&self, kind: &str, terminal: &Terminal) -> String {
        let (kind, action, subject) = self.describe(kind);
        let subject = match self.output.trim() {
            "" => subject,
            output => format!("{subject}: {}", first_line(output)),
        };
        let tone = match action {
            "passing" | "resumed" => Tone::Good,
            "warning" | "maintenance" => Tone::Warning,
            "critical" | "lost" => Tone::Bad,
            _ => Tone::Plain,
        };

        let [time, kind, action, subject] =
            [&self.time, kind, action, &subject].map(printable_cell);
        let time = terminal.paint(Tone::Faint, &time);
        let action = terminal.paint(tone, &format!("{action:<12}"));
        format!("{time}  {kind:<8}  {action}  {subject}\n")
    }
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
            let entry = Entry::deserialize(&row).unwrap();
            let line = entry.change("check", &Terminal::of_stdout());
            assert!(
                line.contains(word) && line.ends_with("  web-2 on n1\n"),
                "{line}"
            );
        }
    }

    #[test]
    fn no_row_is_printed_twice_when_the_last_one_has_left_the_log() {
        let changes = [1, 3, 5].map(|id| Row::deserialize(json!({"ID": id})).unwrap());
        let events = ["z", "a", "m"].map(|id| Row::deserialize(json!({"ID": id})).unwrap());
        for (rows, id, new) in [
            (&changes, json!(3), 1),
            (&changes, json!(2), 2),
            (&changes, json!(null), 3),
            (&events, json!("z"), 2),
            (&events, json!("gone"), 3),
        ] {
            let last = Option::<EntryId>::deserialize(&id).unwrap();
            assert_eq!(after(rows, last.as_ref()).len(), new, "{id}");
        }
    }
}
