//! Reads and writes keys in pieces. Only their names and digests stay in memory.

use std::collections::{BTreeMap, BTreeSet};

use callboard::http::ApiResponse;
use callboard_common::target::Target;
use callboard_proto::api::kv::decode_base64;
use callboard_proto::api::txn::{TxnResult, TxnShown};
use callboard_proto::bridge::KEYS;
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::document::{Refused, RowId};
use crate::error::Error;
use crate::json::digest;
use crate::remote::{Remote, decode, found, index_of};

/// The number of operations in a transaction that every version of Consul accepts.
const OPERATIONS: usize = 64;
/// The number of values that are in memory at a time. A write takes two operations.
pub(crate) const KEYS_PER_PIECE: usize = OPERATIONS / 2;
/// The size of a transaction, in bytes, above which keys are written one by one.
const PIECE_BYTES: usize = 256 << 10;
/// How the error of an operation begins when the token lacks a permission. In Consul's response to
/// a transaction, only the text tells that from an absent or changed key.
const DENIED: &str = "Permission denied";

/// The part of a key that is copied.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct KeyValue {
    pub(crate) flags: u64,
    /// Base64.
    pub(crate) value: String,
}

impl KeyValue {
    pub(crate) fn mark(&self) -> u64 {
        digest(&[&self.flags.to_le_bytes(), self.value.as_bytes()])
    }

    /// The size of the decoded value, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.value.trim_end_matches('=').len() * 3 / 4
    }

    /// The operation `set`, `lock` or `unlock`.
    pub(crate) fn operation(&self, verb: &str, key: &str, session: &str) -> Value {
        json!({
            "KV": {
                "Verb": verb,
                "Key": key,
                "Flags": self.flags,
                "Value": self.value,
                "Session": session,
            },
        })
    }
}

/// Values by their keys.
pub(crate) type Values = BTreeMap<String, KeyValue>;

#[derive(Debug)]
struct KeyState {
    mark: u64,
    /// The size of the value, in bytes.
    size: usize,
    index: u64,
    session: Option<Box<str>>,
}

/// What is known of the keys of one cluster. What a failed read has learnt is kept.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    states: BTreeMap<String, KeyState>,
    /// The index up to which all changes are known.
    index: Option<u64>,
    /// The keys that have changed since this was last emptied.
    pub(crate) changed: BTreeSet<String>,
    /// Notes on the keys that cannot be read.
    pub(crate) lost: BTreeSet<String>,
}

impl Keys {
    pub(crate) fn names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.states.keys()
    }

    /// The digest of a key; 0 if it is absent.
    pub(crate) fn mark(&self, key: &str) -> u64 {
        self.states.get(key).map_or(0, |state| state.mark)
    }

    /// The size of a value, in bytes.
    pub(crate) fn size(&self, key: &str) -> usize {
        self.states.get(key).map_or(0, |state| state.size)
    }

    pub(crate) fn holder(&self, key: &str) -> Option<&str> {
        self.states.get(key)?.session.as_deref()
    }

    /// The locked keys with their sessions.
    pub(crate) fn locked(&self) -> impl Iterator<Item = (&String, &str)> {
        self.states
            .iter()
            .filter_map(|(key, state)| Some((key, state.session.as_deref()?)))
    }

    /// Has the next read look at every key.
    pub(crate) fn invalidate(&mut self) {
        self.index = None;
    }

    /// The names under a prefix, apart from the bridge's own, and their index.
    pub(crate) async fn list(
        remote: &Remote,
        prefix: &str,
    ) -> Result<(BTreeSet<String>, Option<u64>), Error> {
        names(
            remote
                .ask(
                    Method::GET,
                    Target::of("/v1/kv/", prefix).flag("keys", true),
                    "",
                )
                .await?,
        )
    }

    /// Looks at every key under a prefix. Only the values that have changed are transferred.
    pub(crate) async fn scan(&mut self, remote: &Remote, prefix: &str) -> Result<(), Error> {
        let (names, index) = Self::list(remote, prefix).await?;
        if index.is_none() || index != self.index {
            self.changed.extend(
                self.states
                    .extract_if(.., |name, _| !names.contains(name))
                    .map(|(name, _)| name),
            );
            self.lost.clear();
            self.refresh(remote, &names).await?;
            self.index = index;
        }
        Ok(())
    }

    /// Reads the keys that have changed in Callboard, which can name them.
    pub(crate) async fn catch_up(&mut self, remote: &Remote) -> Result<(), Error> {
        let Some(since) = self.index else {
            return self.scan(remote, "").await;
        };
        let response = remote
            .ask(Method::GET, Self::changed_since(since), "")
            .await?;
        if response.status == StatusCode::GONE || index_of(&response) < self.index {
            return self.scan(remote, "").await;
        }
        let (names, index) = names(response)?;
        self.refresh(remote, &names).await?;
        self.index = index;
        Ok(())
    }

    pub(crate) fn changed_since(index: u64) -> Target {
        Target::new("/v1/kv/")
            .flag("keys", true)
            .parameter("since", index)
    }

    /// Brings the states of these keys up to date.
    pub(crate) async fn refresh(
        &mut self,
        remote: &Remote,
        names: &BTreeSet<String>,
    ) -> Result<(), Error> {
        // Known keys are tested by their index, so that only changed values are transferred.
        let (known, mut outdated): (Vec<_>, Vec<_>) = names
            .iter()
            .partition(|name| self.states.contains_key(*name));
        for names in known.chunks(OPERATIONS) {
            let shown = remote
                .look_up(&names.iter().map(|name| self.guard(name)).collect())
                .await?;
            outdated.extend(
                failed(&shown)?
                    .into_iter()
                    .filter_map(|position| names.get(position).copied()),
            );
        }

        for names in outdated.chunks(KEYS_PER_PIECE) {
            self.fetch(remote, names).await?;
        }
        Ok(())
    }

    /// Reads the values of a few keys with one transaction, and updates what is known of each: its
    /// digest, index and lock holder. A key that has vanished is left out of the result.
    pub(crate) async fn fetch(
        &mut self,
        remote: &Remote,
        names: &[impl AsRef<str>],
    ) -> Result<Values, Error> {
        let mut wanted: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        let mut values = Values::new();

        // A transaction fails as a whole if one key is missing, so it is repeated without those.
        while !wanted.is_empty() {
            let gets = wanted
                .iter()
                .map(|key| json!({"KV": {"Verb": "get", "Key": key}}));
            let gets: Value = gets.collect();
            let response = remote.look_up(&gets).await?;

            let vanished_positions = failed(&response)?;
            wanted = if vanished_positions.is_empty() {
                Vec::new()
            } else {
                let others = wanted
                    .into_iter()
                    .enumerate()
                    .filter(|(at, _)| !vanished_positions.contains(at));
                others.map(|(_, key)| key).collect()
            };

            for result in response.results.unwrap_or_default() {
                let TxnResult::Kv(row) = result else { continue };
                let value = KeyValue {
                    flags: row.flags,
                    value: row.value.unwrap_or_default(),
                };
                let state = KeyState {
                    mark: value.mark(),
                    size: value.size(),
                    index: row.modify_index.0,
                    session: Some(Box::<str>::from(&*row.session)).filter(|id| !id.is_empty()),
                };
                self.note_present(&row.key, state);
                values.insert(row.key.to_string(), value);
            }
        }

        for name in names {
            if !values.contains_key(name.as_ref()) {
                self.note_absent(name.as_ref());
            }
        }
        Ok(values)
    }

    fn note_present(&mut self, key: &str, state: KeyState) {
        let index = state.index;
        let before = self.states.insert(key.to_owned(), state);
        if before.is_none_or(|before| before.index != index) {
            self.changed.insert(key.to_owned());
        }
    }

    fn note_absent(&mut self, key: &str) {
        self.changed
            .extend(self.states.remove_entry(key).map(|(key, _)| key));

        // JSON cannot carry such a name: it is listed with this character, and then not found.
        if key.contains(char::REPLACEMENT_CHARACTER) {
            self.lost
                .insert(format!("key {key}: its name is not UTF-8"));
        }
    }

    fn index(&self, key: &str) -> u64 {
        self.states.get(key).map_or(0, |state| state.index)
    }

    /// The operation that fails if a key has changed since it was read.
    pub(crate) fn guard(&self, key: &str) -> Value {
        let verb = if self.states.contains_key(key) {
            "check-index"
        } else {
            "check-not-exists"
        };
        json!({"KV": {"Verb": verb, "Key": key, "Index": self.index(key)}})
    }

    /// Writes one piece, and reads it again. Keys without a value are deleted. One that has changed
    /// meanwhile is refused.
    pub(crate) async fn write(
        &mut self,
        remote: &Remote,
        names: &[&String],
        values: &Values,
    ) -> Result<Refused, Error> {
        // If the transaction is too large or fails, single writes show which keys are the cause.
        let mut refused = Refused::new();
        if !self.write_together(remote, names, values).await? {
            for name in names {
                match self.write_one(remote, name, values.get(*name)).await {
                    Err(error) if error.is_transient() => return Err(error),
                    result => refused.extend(
                        result
                            .err()
                            .map(|error| (RowId::key(name), error.to_string())),
                    ),
                }
            }
        }
        self.fetch(remote, names).await?;
        Ok(refused)
    }

    /// Writes the keys in one transaction. Returns false if that is too large or was refused.
    async fn write_together(
        &self,
        remote: &Remote,
        names: &[&String],
        values: &Values,
    ) -> Result<bool, Error> {
        // Each name is sent twice: in the guard and in the write.
        let bytes: usize = values
            .iter()
            .map(|(name, value)| 2 * name.len() + value.value.len())
            .sum();
        if bytes > PIECE_BYTES {
            return Ok(false);
        }

        let operations = names.iter().flat_map(|name| match values.get(*name) {
            Some(value) => [self.guard(name), value.operation("set", name, "")],
            None => [
                self.guard(name),
                json!({"KV": {"Verb": "delete", "Key": name}}),
            ],
        });
        match remote.transact("writing", operations).await {
            Err(error) if error.is_transient() => Err(error),
            result => Ok(result.is_ok()),
        }
    }

    async fn write_one(
        &self,
        remote: &Remote,
        key: &str,
        value: Option<&KeyValue>,
    ) -> Result<(), Error> {
        let target = Target::of("/v1/kv/", key).parameter("cas", self.index(key));
        let response = match value {
            None => remote.delete("deleting", target).await?,
            Some(KeyValue { flags, value }) => {
                let bytes = decode_base64(value)
                    .map_err(|error| Error::failed(format!("decoding the value: {error}")))?;
                remote
                    .put("writing", target.parameter("flags", flags), bytes)
                    .await?
            }
        };
        if decode("writing", &response)? {
            Ok(())
        } else {
            Err(Error::Conflict(
                "another client has changed the key".to_owned(),
            ))
        }
    }
}

fn names(response: ApiResponse) -> Result<(BTreeSet<String>, Option<u64>), Error> {
    let index = index_of(&response);
    let names: Vec<String> = found("listing keys", response)?.unwrap_or_default();
    Ok((
        names
            .into_iter()
            .filter(|name| !name.starts_with(KEYS))
            .collect(),
        index,
    ))
}

/// The positions of the keys that are absent or have another index.
fn failed(shown: &TxnShown) -> Result<BTreeSet<usize>, Error> {
    let errors = || shown.errors.iter().flatten();
    match errors().find(|error| error.what.starts_with(DENIED)) {
        Some(error) => Err(Error::Denied(format!("reading keys: {}", error.what))),
        None => Ok(errors().map(|error| error.op_index).collect()),
    }
}
