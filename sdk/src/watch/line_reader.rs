//! Reads the lines of a change stream, whatever its rows are, and tracks what they say about the
//! server. Used by `change_stream` for services and by `query_loop` for config entries.

use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::api::meta::ReadMeta;
use callboard_proto::json::null_as_empty;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::endpoint::HiddenBy;
use crate::error::{Cause, Error};
use crate::registry::{Api, LineStream};

/// The server sends a line at least every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(25);

/// A line of the stream: the full list of rows, a delta, or only a keep-alive.
#[derive(Deserialize)]
#[serde(
    rename_all = "PascalCase",
    bound = "Row: DeserializeOwned, Identity: DeserializeOwned"
)]
pub(super) struct Line<Row, Identity> {
    index: Index,
    pub(super) all: Option<Vec<Row>>,
    /// Comes with `all`, and holds until the next one.
    missing_permission: Option<String>,
    #[serde(default, deserialize_with = "null_as_empty")]
    pub(super) set: Vec<Row>,
    #[serde(default, deserialize_with = "null_as_empty")]
    pub(super) gone: Vec<Identity>,
    known_leader: Option<bool>,
    #[serde(default)]
    last_contact: u64,
}

/// An open stream.
pub(super) struct LineReader {
    lines: LineStream,
    /// Describes the watch in errors.
    pub(super) operation: String,
    /// As of the last line that was parsed.
    pub(super) meta: ReadMeta,
    /// The permission for lack of which rows are missing.
    pub(super) hidden_by: Option<HiddenBy>,
}

impl LineReader {
    /// `meta` is that of the headers.
    pub(super) fn new(lines: LineStream, meta: ReadMeta, operation: &str) -> Self {
        Self {
            lines,
            operation: operation.to_owned(),
            meta,
            hidden_by: None,
        }
    }

    /// Waits for a line, and returns all that have arrived; `None` at the end of the stream. Fails
    /// if the stream breaks or stays silent for too long.
    pub(super) async fn receive(&mut self) -> Result<Option<Vec<u8>>, Error> {
        match tokio::time::timeout(SILENCE_MAX, self.lines.lines()).await {
            Ok(received) => received,
            Err(_elapsed) => {
                let cause = format!("no line for {SILENCE_MAX:?}");
                Err(unusable(&self.operation, cause))
            }
        }
    }

    /// Parses what [`Self::receive`] has returned.
    pub(super) fn parse<Row: DeserializeOwned, Identity: DeserializeOwned>(
        &mut self,
        received: &[u8],
    ) -> Result<Vec<Line<Row, Identity>>, Error> {
        let mut lines = Vec::new();
        let texts = received.split(|byte| *byte == b'\n');
        for json in texts.filter(|json| !json.is_empty()) {
            let line =
                serde_json::from_slice(json).map_err(|error| unusable(&self.operation, error))?;
            self.update_meta(&line);
            lines.push(line);
        }
        Ok(lines)
    }

    /// Returns whether to go on reading. A server without a leader learns of no changes, so its rank
    /// is lowered, and its stream is left if there is another server.
    pub(super) fn stays_open(&self, api: &Api) -> bool {
        self.meta.known_leader || !api.transport.record_leaderless(&self.lines)
    }

    fn update_meta<Row, Identity>(&mut self, line: &Line<Row, Identity>) {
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

/// Builds the error for a response that cannot be used.
pub(super) fn unusable(operation: &str, cause: impl Into<Cause>) -> Error {
    Error::Answer {
        doing: operation.to_owned(),
        source: cause.into(),
    }
}
