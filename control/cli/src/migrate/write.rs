//! Writes rows to a registry.
//!
//! Nodes, instances, checks and keys are written in transactions, everything else one by one. After an error, earlier
//! rows stay, and the message says how many; running the command again continues.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::document::{Change, Row, RowKind, kept};
use super::read::kind_order;
use crate::client::{Api, PATIENCE, Target, decode, rows, success};
use crate::error::{Failure, Kind};
use crate::output::text;
use crate::progress::{Progress, Unit};

/// The maximum number of operations in a transaction, which every Consul version accepts.
const BATCH: usize = 64;
/// The maximum size of a transaction, in bytes.
const BATCH_BYTES: usize = 256 << 10;

/// Writes every new or changed row.
pub(crate) async fn write(api: &Api, changes: &[(Change, Row)]) -> Result<usize, Failure> {
    let wanted = |change: &Change| matches!(change, Change::Added | Change::Changed);
    let mut wanted: Vec<&Row> = changes.iter().filter(|(change, _)| wanted(change)).map(|(_, row)| row).collect();
    wanted.sort_by_cached_key(|row| match row.noun {
        RowKind::Config => (row.noun, kind_order(&text(&row.value.unpack(), "Kind"))),
        noun => (noun, 0),
    });
    let total = wanted.len();
    let mut writer = Writer { api, batch: Vec::new(), bytes: 0, done: 0, ids: HashMap::new() };
    let mut progress = Progress::new("writing", Some(total as u64), Unit::Items);
    let mut shown = 0;
    let mut failed = None;
    for row in wanted {
        if let Err(failure) = writer.row(row).await {
            failed = Some(failure);
            break;
        }
        progress.add((writer.done - shown) as u64);
        shown = writer.done;
    }
    if failed.is_none() {
        failed = writer.flush().await.err();
        progress.add((writer.done - shown) as u64);
    }
    progress.end();
    match failed {
        None => Ok(writer.done),
        Some(mut failure) => {
            if writer.done > 0 {
                failure.kind = Kind::Partial;
            }
            let hint = format!("{} of {total} rows were written; run the same command again to continue", writer.done);
            Err(failure.hint(hint))
        }
    }
}

struct Writer<'a> {
    api: &'a Api,
    batch: Vec<Value>,
    bytes: usize,
    done: usize,
    // Ids in the target by kind and name, read when first needed.
    ids: HashMap<RowKind, HashMap<String, String>>,
}

impl Writer<'_> {
    async fn row(&mut self, row: &Row) -> Result<(), Failure> {
        match operation(row) {
            Some(operation) => {
                let bytes = operation.to_string().len();
                if row.noun == RowKind::Key && bytes > BATCH_BYTES {
                    return self.large_key(row).await;
                }
                if self.batch.len() == BATCH || self.bytes + bytes > BATCH_BYTES {
                    self.flush().await?;
                }
                self.bytes += bytes;
                self.batch.push(operation);
            }
            None => {
                self.flush().await?;
                self.one(row).await?;
                self.done += 1;
            }
        }
        Ok(())
    }

    /// Writes the collected operations atomically.
    async fn flush(&mut self) -> Result<(), Failure> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let count = self.batch.len();
        let body = Value::Array(std::mem::take(&mut self.batch)).to_string();
        self.bytes = 0;
        let answer = self.api.ask(Method::PUT, Target::new("/v1/txn"), body, PATIENCE).await?;
        success("Error writing a batch; none of it was applied", answer)?;
        self.done += count;
        Ok(())
    }

    async fn large_key(&mut self, row: &Row) -> Result<(), Failure> {
        let value = row.value.unpack();
        let bytes = STANDARD.decode(text(&value, "Value"));
        let doing = format!("Error writing key {}", row.name);
        let bytes = bytes.map_err(|error| Failure::caused_by(Kind::Usage, doing.clone(), &error))?;
        let target = Target::of("/v1/kv/", &row.name).parameter("flags", text(&value, "Flags"));
        self.api.put(&doing, target, bytes).await?;
        self.done += 1;
        Ok(())
    }

    /// Writes a row that is not part of a transaction.
    async fn one(&mut self, row: &Row) -> Result<(), Failure> {
        let doing = format!("Error writing {} {}", row.noun.as_str(), row.name);
        let known = self.id(row).await?;
        let value = &row.value.unpack();
        match row.noun {
            RowKind::Config => {
                let answer = self.api.put_json(&doing, Target::new("/v1/config"), value).await?;
                if decode::<Value>(&doing, &answer)? != Value::Bool(true) {
                    return Err(Failure::new(Kind::Conflict, doing));
                }
            }
            RowKind::Query => match known {
                Some(id) => drop(self.api.put_json(&doing, Target::of("/v1/query/", &id), value).await?),
                None => drop(self.api.send(&doing, Method::POST, Target::new("/v1/query"), value.to_string()).await?),
            },
            RowKind::Policy => self.access(&doing, "/v1/acl/policy", known, "ID", value).await?,
            RowKind::Role => self.access(&doing, "/v1/acl/role", known, "ID", value).await?,
            RowKind::BindingRule => self.access(&doing, "/v1/acl/binding-rule", known, "ID", value).await?,
            RowKind::AuthMethod => self.access(&doing, "/v1/acl/auth-method", known, "Name", value).await?,
            RowKind::Token => self.access(&doing, "/v1/acl/token", known, "AccessorID", value).await?,
            // These rows are written in transactions.
            RowKind::Node | RowKind::Service | RowKind::Check | RowKind::Key => {}
        }
        Ok(())
    }

    /// Updates the object with this id, or creates a new one.
    async fn access(
        &self,
        doing: &str,
        path: &str,
        known: Option<String>,
        member: &str,
        value: &Value,
    ) -> Result<(), Failure> {
        let mut body = value.clone();
        let target = match known {
            Some(id) => {
                // A secret cannot be changed.
                body.as_object_mut().map(|members| members.remove("SecretID"));
                body[member] = json!(id);
                Target::of(&format!("{path}/"), &id)
            }
            None => Target::new(path),
        };
        self.api.put_json(doing, target, &body).await.map(drop)
    }

    /// The id of an existing row in the target.
    async fn id(&mut self, row: &Row) -> Result<Option<String>, Failure> {
        let (path, member) = match row.noun {
            RowKind::Query => ("/v1/query", "ID"),
            RowKind::Policy => ("/v1/acl/policies", "ID"),
            RowKind::Role => ("/v1/acl/roles", "ID"),
            RowKind::BindingRule => ("/v1/acl/binding-rules", "ID"),
            RowKind::AuthMethod => ("/v1/acl/auth-methods", "Name"),
            RowKind::Token => ("/v1/acl/tokens", "AccessorID"),
            RowKind::Config | RowKind::Node | RowKind::Service | RowKind::Check | RowKind::Key => return Ok(None),
        };
        if !self.ids.contains_key(&row.noun) {
            let answer = self.api.ask(Method::GET, Target::new(path), "", PATIENCE).await?;
            let doing = format!("Error looking up {}", row.noun.as_str());
            let found = match answer.status {
                StatusCode::NOT_FOUND => Vec::new(),
                _ => rows(decode(&doing, &success(&doing, answer)?)?),
            };
            let named = |found: &Value| match row.noun {
                RowKind::Token => text(found, "AccessorID"),
                RowKind::BindingRule => {
                    kept(found, &["AuthMethod", "Description", "BindType", "BindName", "Selector"]).to_string()
                }
                _ => text(found, "Name"),
            };
            self.ids.insert(row.noun, found.iter().map(|found| (named(found), text(found, member))).collect());
        }
        Ok(self.ids.get(&row.noun).and_then(|known| known.get(&row.name)).cloned())
    }
}

/// The transaction operation that writes a row.
fn operation(row: &Row) -> Option<Value> {
    let value = row.value.unpack();
    let node = row.name.split_once('/').map(|(node, _)| node).unwrap_or_default();
    match row.noun {
        RowKind::Node => Some(json!({"Node": {"Verb": "set", "Node": value}})),
        RowKind::Service => Some(json!({"Service": {"Verb": "set", "Node": node, "Service": value}})),
        RowKind::Check => Some(json!({"Check": {"Verb": "set", "Check": value}})),
        RowKind::Key => Some(json!({"KV": {"Verb": "set", "Key": row.name, "Flags": value["Flags"],
            "Value": value["Value"]}})),
        _ => None,
    }
}
