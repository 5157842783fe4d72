//! The rows of one service as a control node streams them: the whole response first, then what
//! changed.
//!
//! Lines that arrive together are returned as one change. `service_loop` opens the stream and
//! publishes the changes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::meta::ReadMeta;
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::json::null_as_empty;
use serde::Deserialize;

use super::rows::watched_endpoint;
use crate::endpoint::{Endpoint, HiddenBy};
use crate::error::{Cause, Error};
use crate::registry::{LineStream, encode};

/// The server sends a line at least every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(25);

/// Node and ID of an instance.
pub(super) type Identity = (String, String);

/// A line of the stream.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Line {
    index: Index,
    all: Option<Vec<WatchedEntry>>,
    /// Comes with `all`, and holds until the next one.
    missing_permission: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    set: Vec<WatchedEntry>,
    #[serde(default, deserialize_with = "null_as_empty")]
    gone: Vec<Identity>,
    known_leader: Option<bool>,
    #[serde(default)]
    last_contact: u64,
}

/// The combined change of the lines that arrived together.
pub(super) struct StreamedChange {
    pub(super) meta: ReadMeta,
    /// Whether `upserts` is everything that the registry lists.
    pub(super) is_full_list: bool,
    pub(super) upserts: Vec<Endpoint>,
    pub(super) removed: Vec<Identity>,
    /// The whole response as JSON, if it is kept.
    pub(super) body: Option<Bytes>,
}

/// An open stream.
pub(super) struct ChangeStream {
    pub(super) lines: LineStream,
    meta: ReadMeta,
    /// The permission for lack of which rows are missing.
    pub(super) hidden_by: Option<HiddenBy>,
    /// All rows as JSON, if they are kept for the cache file.
    cached_rows: Option<BTreeMap<Identity, Bytes>>,
}

impl ChangeStream {
    pub(super) fn new(lines: LineStream, meta: ReadMeta, keeps_rows: bool) -> Self {
        Self {
            lines,
            meta,
            hidden_by: None,
            cached_rows: keeps_rows.then(BTreeMap::new),
        }
    }

    /// Waits for the next update of a watched service. Each line of the stream is JSON with the
    /// full list of instances, a delta, or only a keep-alive. Lines that arrive together are merged
    /// into one change.
    ///
    /// Returns `None` at the end of the stream. Fails if the stream breaks, stays silent for too
    /// long, or has an invalid line. `operation` describes the watch in such errors.
    pub(super) async fn next(&mut self, operation: &str) -> Result<Option<StreamedChange>, Error> {
        let Ok(received) = tokio::time::timeout(SILENCE_MAX, self.lines.lines()).await else {
            return Err(unusable(operation, format!("no line for {SILENCE_MAX:?}")));
        };
        let Some(lines) = received? else {
            return Ok(None);
        };

        let mut change = StreamedChange {
            meta: self.meta,
            is_full_list: false,
            upserts: Vec::new(),
            removed: Vec::new(),
            body: None,
        };
        let lines = lines.split(|byte| *byte == b'\n');
        for json in lines.filter(|json| !json.is_empty()) {
            let line: Line =
                serde_json::from_slice(json).map_err(|error| unusable(operation, error))?;
            self.update_meta(&line);
            change.add(&line);
            if let Some(rows) = &mut self.cached_rows {
                apply_to_rows(rows, line, operation)?;
            }
        }
        change.meta = self.meta;

        // The cache file needs the full list, even after a delta. Keep-alive lines change nothing,
        // so they need no write.
        if let Some(rows) = &self.cached_rows
            && (change.is_full_list || !change.is_empty())
        {
            change.body = Some(json_array(rows));
        }
        Ok(Some(change))
    }

    fn update_meta(&mut self, line: &Line) {
        self.meta.index = line.index;
        if line.all.is_some() {
            self.hidden_by = line.missing_permission.as_deref().map(HiddenBy::named);
        }
        if let Some(known_leader) = line.known_leader {
            self.meta.known_leader = known_leader;
            self.meta.last_contact = Duration::from_millis(line.last_contact);
        }

        // A server learns of changes only from a leader.
        self.meta.known_leader |= !line.set.is_empty() || !line.gone.is_empty();
    }
}

impl StreamedChange {
    pub(super) fn is_empty(&self) -> bool {
        self.upserts.is_empty() && self.removed.is_empty()
    }

    /// Adds what a later line changes.
    fn add(&mut self, line: &Line) {
        if let Some(all) = &line.all {
            self.is_full_list = true;
            self.removed.clear();
            self.upserts = all.iter().map(watched_endpoint).collect();
        }

        for identity in &line.gone {
            self.upserts.retain(|row| !has_identity(row, identity));
            // A whole list removes an instance by omitting it.
            if !self.is_full_list {
                self.removed.push(identity.clone());
            }
        }

        for row in line.set.iter().map(watched_endpoint) {
            self.removed
                .retain(|identity| !has_identity(&row, identity));
            // Of two rows of one instance the later one counts.
            self.upserts.push(row);
        }
    }
}

fn has_identity(row: &Endpoint, (node, id): &Identity) -> bool {
    row.node() == node && row.id() == id
}

/// Builds the error for a response that cannot be used.
pub(super) fn unusable(operation: &str, cause: impl Into<Cause>) -> Error {
    Error::Answer {
        doing: operation.to_owned(),
        source: cause.into(),
    }
}

/// Joins rows that are JSON already into one array.
fn json_array(rows: &BTreeMap<Identity, Bytes>) -> Bytes {
    let mut parts: Vec<&[u8]> = vec![b"["];
    for (position, row) in rows.values().enumerate() {
        if position > 0 {
            parts.push(b",");
        }
        parts.push(row);
    }
    parts.push(b"]");
    parts.concat().into()
}

/// Applies a line to the rows that are kept for the cache file.
fn apply_to_rows(
    rows: &mut BTreeMap<Identity, Bytes>,
    line: Line,
    operation: &str,
) -> Result<(), Error> {
    if line.all.is_some() {
        rows.clear();
    }
    for identity in &line.gone {
        rows.remove(identity);
    }

    for row in line.all.into_iter().flatten().chain(line.set) {
        let identity = (row.node.node.to_string(), row.service.id.to_string());
        rows.insert(identity, encode(operation, &row)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(lines: &[&str]) -> (bool, Vec<String>, Vec<String>) {
        let meta = ReadMeta {
            index: Index(1),
            known_leader: true,
            last_contact: Duration::ZERO,
            consistency: None,
        };
        let mut change = StreamedChange {
            meta,
            is_full_list: false,
            upserts: Vec::new(),
            removed: Vec::new(),
            body: None,
        };
        for line in lines {
            change.add(&serde_json::from_str(line).unwrap());
        }
        let put = change
            .upserts
            .iter()
            .map(|row| format!("{}:{}", row.id(), row.port()))
            .collect();
        (
            change.is_full_list,
            put,
            change.removed.into_iter().map(|(_, id)| id).collect(),
        )
    }

    fn row(id: &str, port: u16) -> String {
        format!(
            r#"{{"Node":{{"Node":"n","Address":"10.0.0.1"}},"Service":{{"ID":"{id}","Service":"web","Port":{port}}},"Checks":[]}}"#
        )
    }

    #[test]
    fn lines_that_arrive_together_are_one_change() {
        let all = format!(r#"{{"Index":7,"All":[{},{}]}}"#, row("a", 1), row("b", 1));
        let set = format!(r#"{{"Index":8,"Set":[{}]}}"#, row("a", 2));
        let gone = r#"{"Index":9,"Gone":[["n","b"]]}"#;
        let idle = r#"{"Index":9,"KnownLeader":true,"LastContact":0}"#;
        let text = |rows: &[&str]| rows.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(change(&[&set, gone]), (false, text(&["a:2"]), text(&["b"])));
        assert_eq!(
            change(&[gone, &format!(r#"{{"Index":9,"Set":[{}]}}"#, row("b", 3))]),
            (false, text(&["b:3"]), vec![])
        );
        assert_eq!(
            change(&[&set, r#"{"Index":9,"Gone":[["n","a"]]}"#]),
            (false, vec![], text(&["a"]))
        );
        assert_eq!(
            change(&[gone, &all, gone, idle]),
            (true, text(&["a:1"]), vec![])
        );
    }
}
