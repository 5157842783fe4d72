//! The rows of one service as a control node streams them: the whole response first, then what
//! changed.
//!
//! Lines that arrive together are returned as one change. `service_loop` opens the stream and
//! publishes the changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use callboard_proto::api::meta::ReadMeta;
use callboard_proto::api::watched_entry::WatchedEntry;

use super::line_reader::{self, LineReader};
use super::rows::watched_endpoint;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::registry::encode;

/// Node and ID of an instance.
pub(super) type Identity = (String, String);

type Line = line_reader::Line<WatchedEntry, Identity>;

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
    pub(super) reader: LineReader,
    /// All rows as JSON, if they are kept for the cache file.
    cached_rows: Option<BTreeMap<Identity, Bytes>>,
}

impl ChangeStream {
    pub(super) fn new(reader: LineReader, keeps_rows: bool) -> Self {
        Self {
            reader,
            cached_rows: keeps_rows.then(BTreeMap::new),
        }
    }

    /// Waits for the next update of a watched service. Each line of the stream is JSON with the
    /// full list of instances, a delta, or only a keep-alive. Lines that arrive together are merged
    /// into one change.
    ///
    /// Returns `None` at the end of the stream. Fails if the stream breaks, stays silent for too
    /// long, or has an invalid line.
    pub(super) async fn next(&mut self) -> Result<Option<StreamedChange>, Error> {
        let Some(received) = self.reader.receive().await? else {
            return Ok(None);
        };
        let lines = self.reader.parse(&received)?;

        let mut change = StreamedChange {
            meta: self.reader.meta,
            is_full_list: false,
            upserts: Vec::new(),
            removed: Vec::new(),
            body: None,
        };
        for line in lines {
            change.add(&line);
            if let Some(rows) = &mut self.cached_rows {
                apply_to_rows(rows, line, &self.reader.operation)?;
            }
        }

        // The cache file needs the full list, even after a delta. Keep-alive lines change nothing,
        // so they need no write.
        if let Some(rows) = &self.cached_rows
            && (change.is_full_list || !change.is_empty())
        {
            change.body = Some(json_array(rows.values()));
        }
        Ok(Some(change))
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

/// Joins rows that are JSON already into one array.
pub(crate) fn json_array<'a>(rows: impl Iterator<Item = &'a Bytes>) -> Bytes {
    let mut parts: Vec<&[u8]> = vec![b"["];
    for (position, row) in rows.enumerate() {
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
    use std::time::Duration;

    use callboard_proto::Index;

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
