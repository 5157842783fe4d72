//! Applies differences to a registry.
//!
//! A row that is refused does not stop the others. Keys are written only if they are unchanged since they were read.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::acl::rows::ANONYMOUS;
use futures_util::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};

use super::document::{Change, RegistryContents, Row, RowKind, without};
use super::read::kind_order;
use super::{hosts, intentions};
use crate::client::{Api, Target, decode, rows};
use crate::error::{Failure, Kind};
use crate::output::text;
use crate::progress::Progress;

/// The number of keys in a transaction. Each takes up to two of the 64 operations that every Consul version accepts.
const BATCH: usize = 32;
/// The maximum size of a transaction, in bytes.
const BATCH_BYTES: usize = 256 << 10;
/// The number of nodes that are written at a time.
const PARALLEL: usize = 16;

/// The reasons for refused rows, by the row as it is displayed.
pub(crate) type Refused = BTreeMap<String, String>;
type Difference = (Change, Row);

/// Writes to one registry.
pub(crate) struct Writer<'a> {
    api: &'a Api,
    /// The contents of the registry before the writes.
    target: &'a RegistryContents,
    /// The keys that are locked in the same step in which they are written, each with its session.
    pub(crate) locks: BTreeMap<String, String>,
    pub(crate) progress: Option<Progress>,
    /// The generated ids in the target.
    ids: BTreeSet<String>,
    /// The ids of objects that get another name, and so must not be deleted under their old one.
    renamed: BTreeSet<String>,
    refused: Refused,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(api: &'a Api, target: &'a RegistryContents) -> Self {
        let objects = RowKind::ALL.into_iter().filter(|noun| noun.has_id()).flat_map(|noun| target.of(noun));
        let ids = objects.filter_map(|(_, value)| value["ID"].as_str().map(str::to_owned)).collect();
        let (locks, renamed, refused) = Default::default();
        Self { api, target, locks, progress: None, ids, renamed, refused }
    }

    /// Writes the rows, and deletes those that are [`Change::Extra`]. Fails only if the registry does not respond.
    pub(crate) async fn apply(mut self, changes: &[Difference]) -> Result<Refused, Failure> {
        let (mut objects, mut catalog, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        for change in changes {
            match change.1.noun {
                RowKind::Node | RowKind::Service | RowKind::Check => catalog.push(change),
                RowKind::Key => keys.push(change),
                _ => objects.push(change),
            }
        }
        self.objects(objects).await?;
        self.catalog(catalog).await?;
        for batch in keys.chunks(BATCH) {
            self.keys(batch).await?;
        }
        if let Some(progress) = self.progress {
            progress.end();
        }
        Ok(self.refused)
    }

    fn record(&mut self, changes: &[&Difference], result: Result<(), Failure>) -> Result<(), Failure> {
        match result {
            Err(failure) if is_silence(&failure) => return Err(failure),
            Err(failure) => self.refused.extend(changes.iter().map(|(_, row)| (row.to_string(), failure.line()))),
            Ok(()) => self.progress.iter_mut().for_each(|progress| progress.add(changes.len() as u64)),
        }
        Ok(())
    }

    async fn catalog(&mut self, changes: Vec<&Difference>) -> Result<(), Failure> {
        let mut nodes: BTreeMap<String, BTreeMap<String, Vec<&Difference>>> = BTreeMap::new();
        for change in changes {
            let (node, instance) = hosts::place(&change.1);
            nodes.entry(node).or_default().entry(instance).or_default().push(change);
        }
        let api = self.api;
        let writes = stream::iter(nodes).map(|(node, places)| async move {
            let mut results = Vec::new();
            for changes in places.into_values() {
                let result = hosts::write(api, &node, &changes).await;
                // Instances need their node, and are removed with it.
                let is_last = changes[0].1.noun == RowKind::Node && (changes[0].0 == Change::Extra || result.is_err());
                results.push((changes, result));
                if is_last {
                    break;
                }
            }
            results
        });
        let mut writes = writes.buffer_unordered(PARALLEL);
        while let Some(results) = writes.next().await {
            for (changes, result) in results {
                self.record(&changes, result)?;
            }
        }
        Ok(())
    }

    async fn keys(&mut self, batch: &[&Difference]) -> Result<(), Failure> {
        let body = Value::from_iter(batch.iter().flat_map(|change| self.operations(change))).to_string();
        if body.len() <= BATCH_BYTES {
            match self.api.put("writing", Target::new("/v1/txn"), body).await {
                // Single writes find the keys that are refused.
                Err(failure) if !is_silence(&failure) => {}
                result => return self.record(batch, result.map(drop)),
            }
        }
        for change in batch {
            let result = self.key(change).await;
            self.record(&[change], result)?;
        }
        Ok(())
    }

    fn index(&self, key: &str) -> u64 {
        self.target.keys.get(key).map_or(0, |state| state.index)
    }

    fn operations(&self, (change, row): &Difference) -> Vec<Value> {
        let index = self.index(&row.name);
        if *change == Change::Extra {
            return vec![json!({"KV": {"Verb": "delete-cas", "Key": row.name, "Index": index}})];
        }
        match self.locks.get(&row.name) {
            Some(session) => key_operations("lock", &row.name, row.value.unpack(), index, session),
            None => key_operations("set", &row.name, row.value.unpack(), index, ""),
        }
    }

    async fn key(&self, change: &Difference) -> Result<(), Failure> {
        let body = json!(self.operations(change)).to_string();
        if body.len() <= BATCH_BYTES {
            return self.api.put("writing", Target::new("/v1/txn"), body).await.map(drop);
        }
        let (key, value) = (&change.1.name, change.1.value.unpack());
        let bytes = STANDARD.decode(text(&value, "Value"));
        let bytes = bytes.map_err(|error| Failure::caused_by(Kind::Usage, "decoding the value", &error))?;
        let target = Target::of("/v1/kv/", key).parameter("flags", text(&value, "Flags"));
        match decode("writing", &self.api.put("writing", target.parameter("cas", self.index(key)), bytes).await?)? {
            true => Ok(()),
            false => Err(Failure::new(Kind::Conflict, "another client has changed the key")),
        }
    }

    /// Config entries depend on each other, so refused objects are tried again as long as others succeed.
    async fn objects(&mut self, mut pending: Vec<&Difference>) -> Result<(), Failure> {
        pending.sort_by_cached_key(|(change, row)| {
            // A token is revoked before any other write; other objects are deleted after them.
            let (deletes, is_token) = (*change == Change::Extra, row.noun == RowKind::Token);
            (!(deletes && is_token), deletes, row.noun, kind_order(&text(&row.value.unpack(), "Kind")))
        });
        loop {
            for change in &pending {
                let row = &change.1;
                let result = if change.0 == Change::Extra { self.delete(row).await } else { self.put(row).await };
                self.refused.remove(&row.to_string());
                self.record(&[change], result)?;
            }
            let tried = pending.len();
            pending.retain(|(_, row)| self.refused.contains_key(&row.to_string()));
            if pending.len() == tried {
                return Ok(());
            }
        }
    }

    async fn put(&mut self, row: &Row) -> Result<(), Failure> {
        let (mut value, (path, field)) = (row.value.unpack(), endpoint(row.noun));
        if self.is_legacy_intention(&value) {
            return intentions::write_legacy(self.api, &text(&value, "Name"), &rows(value["Sources"].clone())).await;
        }
        if row.noun == RowKind::Config {
            return self.api.put_json("writing", Target::new(path), &value).await.map(drop);
        }
        let own_id = text(&value, field);
        let id = match self.target.get(row.noun, &row.name) {
            Some(known) if row.noun == RowKind::Token && needs_new_token(&value, &known) => {
                self.delete(&Row { value: known.into(), ..row.clone() }).await?;
                return self.create(row).await;
            }
            Some(known) if known[field].is_null() => {
                return Err(Failure::new(
                    Kind::Failed,
                    "the target has these rules in a legacy token; change them there",
                ));
            }
            Some(known) => text(&known, field),
            None if own_id == ANONYMOUS => own_id,
            None if self.ids.contains(&own_id) => {
                self.renamed.insert(own_id.clone());
                own_id
            }
            None => return self.create(row).await,
        };
        if id == ANONYMOUS {
            value["Description"] = json!("Anonymous Token");
        }
        value[field] = json!(id);
        let target = Target::of(&format!("{path}/"), &id);
        self.api.put_json("writing", target, &without(value, &["SecretID"])).await.map(drop)
    }

    async fn create(&self, row: &Row) -> Result<(), Failure> {
        let (value, target) = (row.value.unpack(), Target::new(endpoint(row.noun).0));
        let method = if row.noun == RowKind::Query { Method::POST } else { Method::PUT };
        if !matches!(row.noun, RowKind::AuthMethod | RowKind::BindingRule) {
            // Consul and earlier releases refuse a given id. An object with a name is still useful under another one.
            let has_name = row.noun.has_id() && !value["Name"].is_null();
            match self.api.send("writing", method.clone(), target.clone().flag("import", true), value.to_string()).await
            {
                Err(failure) if has_name && failure.text.contains("ID ") => {}
                result => return result.map(drop),
            }
        }
        self.api.send("writing", method, target, without(value, &["ID"]).to_string()).await.map(drop)
    }

    async fn delete(&self, row: &Row) -> Result<(), Failure> {
        let (value, (path, field)) = (row.value.unpack(), endpoint(row.noun));
        if self.is_legacy_intention(&value) {
            return intentions::write_legacy(self.api, &text(&value, "Name"), &[]).await;
        }
        let id = if row.noun == RowKind::Config { row.name.clone() } else { text(&value, field) };
        let target = Target::of(&format!("{path}/"), &id);
        if id == ANONYMOUS {
            let body = json!({"AccessorID": id, "Description": "Anonymous Token"});
            return self.api.put_json("writing", target, &body).await.map(drop);
        }
        // The policy for the rules of a legacy token has no id, and ends with the token.
        if id.is_empty() || self.renamed.contains(&id) {
            return Ok(());
        }
        self.api.delete("deleting", target).await.map(drop)
    }

    fn is_legacy_intention(&self, value: &Value) -> bool {
        self.target.has_legacy_intentions && value["Kind"] == intentions::KIND
    }
}

/// The operations that write a key with `set`, `lock` or `unlock`, if it still has this index; 0 means that it is absent.
pub(crate) fn key_operations(verb: &str, key: &str, mut value: Value, index: u64, session: &str) -> Vec<Value> {
    let guard = if index == 0 { "check-not-exists" } else { "check-index" };
    for (field, text) in [("Verb", verb), ("Key", key), ("Session", session)] {
        value[field] = json!(text);
    }
    vec![json!({"KV": {"Verb": guard, "Key": key, "Index": index}}), json!({"KV": value})]
}

fn is_silence(failure: &Failure) -> bool {
    matches!(failure.kind, Kind::Unreachable | Kind::TimedOut)
}

/// Whether a token differs in a field that an update cannot change.
fn needs_new_token(wanted: &Value, known: &Value) -> bool {
    !wanted["SecretID"].is_null() && ["SecretID", "ExpirationTime"].iter().any(|field| wanted[field] != known[field])
}

/// The path of a kind of object, and the field that identifies one.
fn endpoint(noun: RowKind) -> (&'static str, &'static str) {
    match noun {
        RowKind::Policy => ("/v1/acl/policy", "ID"),
        RowKind::Role => ("/v1/acl/role", "ID"),
        RowKind::AuthMethod => ("/v1/acl/auth-method", "Name"),
        RowKind::BindingRule => ("/v1/acl/binding-rule", "ID"),
        RowKind::Token => ("/v1/acl/token", "AccessorID"),
        RowKind::Query => ("/v1/query", "ID"),
        _ => ("/v1/config", "Name"),
    }
}
