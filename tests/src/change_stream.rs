//! Follows a change stream over HTTP/1.1, as a client in any language does, and keeps the rows.

use std::collections::BTreeMap;
use std::io;

use serde_json::Value;

use crate::http::{Connection, Http};

/// Returns the identity of a row, as `Gone` names it.
pub type IdentityOf = fn(&Value) -> Vec<&str>;

/// An open stream and the rows that its lines lead to.
#[derive(Debug)]
pub struct ChangeStream {
    connection: Connection,
    arrived: Vec<u8>,
    identity: IdentityOf,
    /// The rows by identity.
    pub rows: BTreeMap<Vec<String>, Value>,
    /// The index of the last line.
    pub index: u64,
}

impl ChangeStream {
    /// Opens a stream.
    ///
    /// # Panics
    /// When the server does not respond with one.
    #[must_use]
    pub fn open(http: Http, path: &str, token: Option<&str>, identity: IdentityOf) -> Self {
        let mut connection = Connection::open(http.address).expect("connecting succeeds");
        let token = token
            .map(|token| format!("X-Consul-Token: {token}\r\n"))
            .unwrap_or_default();
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: {}\r\nAccept: application/x-ndjson\r\n{token}\r\n",
            http.address
        );
        connection.send(head.as_bytes()).expect("sending succeeds");

        let reply = connection.read_head().expect("the head of a response");
        assert_eq!(
            (reply.status, reply.header("Content-Type")),
            (200, Some("application/x-ndjson")),
            "{path}"
        );

        Self {
            connection,
            arrived: Vec::new(),
            identity,
            rows: BTreeMap::new(),
            index: 0,
        }
    }

    /// Reads a line and applies it.
    ///
    /// # Errors
    /// When the stream ends or stays silent for longer than a line may take.
    ///
    /// # Panics
    /// When a line is not as documented.
    pub fn next_line(&mut self) -> io::Result<Value> {
        let line: Value = serde_json::from_slice(&self.read_line()?).expect("a line is JSON");
        self.apply(&line);
        Ok(line)
    }

    /// Reads chunks until a line is complete: the two need not end together.
    fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut searched = 0;
        loop {
            let mut unsearched = self.arrived[searched..].iter();
            if let Some(end) = unsearched.position(|byte| *byte == b'\n') {
                return Ok(self.arrived.drain(..=searched + end).collect());
            }

            searched = self.arrived.len();
            if !self.connection.read_chunk(&mut self.arrived)? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// `All` replaces the rows, `Set` adds or changes some, and `Gone` names those that leave.
    fn apply(&mut self, line: &Value) {
        self.index = line["Index"].as_u64().expect("each line has an index");

        if line.get("All").is_some() {
            self.rows.clear();
        }
        let lists = ["All", "Set"]
            .iter()
            .filter_map(|name| line[name].as_array());
        for row in lists.flatten() {
            self.rows.insert(self.identity_of(row), row.clone());
        }

        for gone in line["Gone"].as_array().into_iter().flatten() {
            let parts = gone.as_array().expect("an identity is a list").iter();
            let identity: Vec<_> = parts.filter_map(Value::as_str).map(str::to_owned).collect();
            assert!(
                self.rows.remove(&identity).is_some(),
                "only rows that were there leave: {line}"
            );
        }
    }

    fn identity_of(&self, row: &Value) -> Vec<String> {
        (self.identity)(row)
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    /// The rows of a whole response by identity, to compare them with those of the stream.
    ///
    /// # Panics
    /// When it is not a list.
    #[must_use]
    pub fn by_identity(&self, answer: &Value) -> BTreeMap<Vec<String>, Value> {
        let rows = answer.as_array().expect("a list").iter();
        rows.map(|row| (self.identity_of(row), row.clone()))
            .collect()
    }
}
