//! Applies differences to a registry, apart from those of keys.
//!
//! A row that is refused does not stop the others.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::target::Target;
use callboard_node::catalog::entry_order::kind_order;
use callboard_proto::acl::rows::ANONYMOUS;
use futures_util::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};

use crate::document::{Change, Refused, RegistryContents, Row, RowKind};
use crate::error::Error;
use crate::json::{rows, text, without};
use crate::remote::Remote;
use crate::{hosts, intentions};

/// The number of nodes that are written at a time.
const PARALLEL: usize = 16;

type Difference = (Change, Row);

/// Writes to one registry.
pub(crate) struct Writer<'a> {
    remote: &'a Remote,
    /// The contents of the registry before the writes.
    target: &'a RegistryContents,
    /// The generated ids in the target.
    ids: BTreeSet<String>,
    /// The ids of objects that get another name, and so must not be deleted under their old one.
    renamed: BTreeSet<String>,
    refused: Refused,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(remote: &'a Remote, target: &'a RegistryContents) -> Self {
        let objects = RowKind::ALL
            .into_iter()
            .filter(|noun| noun.has_id())
            .flat_map(|noun| target.of(noun));
        let ids = objects
            .filter_map(|(_, value)| value["ID"].as_str().map(str::to_owned))
            .collect();
        Self {
            remote,
            target,
            ids,
            renamed: BTreeSet::new(),
            refused: Refused::new(),
        }
    }

    /// Writes the rows, and deletes those that are [`Change::Extra`]. Fails only if the registry
    /// does not respond.
    pub(crate) async fn apply(mut self, changes: &[Difference]) -> Result<Refused, Error> {
        let (catalog, objects) = changes.iter().partition(|(_, row)| {
            matches!(row.noun, RowKind::Node | RowKind::Service | RowKind::Check)
        });
        self.objects(objects).await?;
        self.catalog(catalog).await?;
        Ok(self.refused)
    }

    /// Notes the refusal of the rows of one write. Fails if the cluster has failed, and not the
    /// write.
    fn record(&mut self, changes: &[&Difference], result: Result<(), Error>) -> Result<(), Error> {
        match result {
            Err(failure) if failure.is_transient() => return Err(failure),
            Err(failure) => self.refused.extend(
                changes
                    .iter()
                    .map(|(_, row)| (row.id(), failure.to_string())),
            ),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Writes the differences in the catalog, several nodes at a time. The rows of a node itself
    /// come first, and then each of its instances.
    async fn catalog(&mut self, changes: Vec<&Difference>) -> Result<(), Error> {
        // By node, and then by instance id. The node's own rows have the empty id, and sort first.
        let mut nodes: BTreeMap<String, BTreeMap<String, Vec<&Difference>>> = BTreeMap::new();
        for change in changes {
            let (node, instance) = hosts::place(&change.1);
            nodes
                .entry(node)
                .or_default()
                .entry(instance)
                .or_default()
                .push(change);
        }

        let remote = self.remote;
        let writes = stream::iter(nodes).map(|(node, places)| async move {
            let mut results = Vec::new();
            for changes in places.into_values() {
                let result = hosts::write(remote, &node, &changes).await;
                // If the node was removed or could not be written, its instances are skipped: they
                // went with it, or would lack it.
                let skips_instances = changes[0].1.noun == RowKind::Node
                    && (changes[0].0 == Change::Extra || result.is_err());
                results.push((changes, result));
                if skips_instances {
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

    /// Writes and deletes ACL objects, config entries and queries. Config entries depend on each
    /// other, so refused objects are tried again as long as others succeed.
    async fn objects(&mut self, mut pending: Vec<&Difference>) -> Result<(), Error> {
        // An *abridged* entry of the target has intention sources that were left out when it was
        // read, and a write would delete them.
        for (_, row) in pending.extract_if(.., |(_, row)| self.target.abridged.contains(&row.name))
        {
            self.refused.insert(
                row.id(),
                "it has sources of peers or namespaces there; change it there".to_owned(),
            );
        }

        // A token is revoked before any other write; other objects are deleted after them.
        pending.sort_by_cached_key(|(change, row)| {
            let deletes = *change == Change::Extra;
            let revokes_token = deletes && row.noun == RowKind::Token;
            let entry_order = kind_order(&text(&row.value.unpack(), "Kind"));
            (!revokes_token, deletes, row.noun, entry_order)
        });

        loop {
            for change in &pending {
                let row = &change.1;
                let result = if change.0 == Change::Extra {
                    self.delete(row).await
                } else {
                    self.put(row).await
                };
                self.refused.remove(&row.id());
                self.record(&[change], result)?;
            }

            // A pass without a success is the last one. Intentions that are still refused are then
            // written in a form in which only unconditional allowances remain and all other sources
            // deny, or the target could allow what the original denies.
            let tried = pending.len();
            pending.retain(|(_, row)| self.refused.contains_key(&row.id()));
            if pending.len() == tried {
                return self.deny(&pending).await;
            }
        }
    }

    /// Keeps refused intentions from allowing what they would have denied.
    async fn deny(&mut self, refused: &[&Difference]) -> Result<(), Error> {
        for (change, row) in refused {
            if *change == Change::Extra || row.value.unpack()["Kind"] != intentions::KIND {
                continue;
            }
            let entry = intentions::denying(&row.value.unpack());
            let written = match self.target.get(row.noun, &row.name) {
                Some(known) if known == entry => Ok(()),
                _ => {
                    self.put(&Row {
                        value: entry.into(),
                        ..row.clone()
                    })
                    .await
                }
            };

            self.refused
                .entry(row.id())
                .or_default()
                .push_str(&match written {
                    Ok(()) => "; its sources with conditions deny instead".to_owned(),
                    Err(error) if error.is_transient() => return Err(error),
                    Err(error) => format!("; denying its sources failed too: {error}"),
                });
        }
        Ok(())
    }

    /// Creates an object, or updates the one that the target has under its name or its id.
    async fn put(&mut self, row: &Row) -> Result<(), Error> {
        let mut value = row.value.unpack();
        let (path, id_field) = endpoint(row.noun);
        if self.is_legacy_intention(&value) {
            if !value["JWT"].is_null() {
                return Err(Error::failed(
                    "Consul before 1.9 has no intentions that require a JWT",
                ));
            }
            return intentions::write_legacy(
                self.remote,
                &text(&value, "Name"),
                &rows(value["Sources"].clone()),
            )
            .await;
        }

        // A config entry is written by its name, whether or not it exists.
        if row.noun == RowKind::Config {
            return self
                .remote
                .put_json("writing", Target::new(path), &value)
                .await
                .map(drop);
        }

        // The others are updated by the id that they have in the target.
        let source_id = text(&value, id_field);
        let id = match self.target.get(row.noun, &row.name) {
            // An update cannot change the secret or the expiry of a token.
            Some(known) if row.noun == RowKind::Token && needs_new_token(&value, &known) => {
                self.delete(&Row {
                    value: known.into(),
                    ..row.clone()
                })
                .await?;
                return self.create(row).await;
            }
            Some(known) if known[id_field].is_null() => {
                return Err(Error::failed(
                    "the target has these rules in a legacy token; change them there",
                ));
            }
            Some(known) => text(&known, id_field),
            // The anonymous token always exists, even if it is no row because it has no rights.
            None if source_id == ANONYMOUS => source_id,
            // The target has this id under another name, so the object was renamed.
            None if self.ids.contains(&source_id) => {
                self.renamed.insert(source_id.clone());
                source_id
            }
            None => return self.create(row).await,
        };

        if id == ANONYMOUS {
            value["Description"] = json!("Anonymous Token");
        }
        value[id_field] = json!(id);

        // These fields of a token cannot be changed.
        if row.noun == RowKind::Token {
            value = without(value, &["SecretID", "AuthMethod"]);
        }
        let target = Target::of(&format!("{path}/"), &id);
        self.remote
            .put_json("writing", target, &value)
            .await
            .map(drop)
    }

    /// Creates an object, with its original id or auth method if the target accepts that.
    async fn create(&self, row: &Row) -> Result<(), Error> {
        let value = row.value.unpack();
        let target = Target::new(endpoint(row.noun).0);
        let method = if row.noun == RowKind::Query {
            Method::POST
        } else {
            Method::PUT
        };

        // The first attempt keeps the `generated` field, with `?import`. Consul and earlier
        // versions of Callboard set that field themselves and refuse it, so a second attempt omits
        // it. A query without a name gets no second attempt, since it is known only by its id.
        // Auth methods and binding rules are sent without the field at once.
        let generated = if row.noun == RowKind::Token {
            "AuthMethod"
        } else {
            "ID"
        };
        if !matches!(row.noun, RowKind::AuthMethod | RowKind::BindingRule) {
            let is_optional = !value[generated].is_null()
                && (row.noun == RowKind::Token || !value["Name"].is_null());
            let import = target.clone().flag("import", true);
            match self
                .remote
                .send("writing", method.clone(), import, value.to_string())
                .await
            {
                Err(error) if is_optional && !error.is_transient() => {}
                result => return result.map(drop),
            }
        }

        let body = without(value, &[generated]).to_string();
        self.remote
            .send("writing", method, target, body)
            .await
            .map(drop)
    }

    async fn delete(&self, row: &Row) -> Result<(), Error> {
        let value = row.value.unpack();
        let (path, _) = endpoint(row.noun);
        if self.is_legacy_intention(&value) {
            return intentions::write_legacy(self.remote, &text(&value, "Name"), &[]).await;
        }

        // The anonymous token cannot be deleted. It loses its permissions instead.
        let id = id_in_path(row);
        let target = Target::of(&format!("{path}/"), &id);
        if id == ANONYMOUS {
            let body = json!({"AccessorID": id, "Description": "Anonymous Token"});
            return self
                .remote
                .put_json("writing", target, &body)
                .await
                .map(drop);
        }

        // The policy for the rules of a legacy token has no id, and ends with the token.
        if id.is_empty() || self.renamed.contains(&id) {
            return Ok(());
        }
        self.remote.delete("deleting", target).await.map(drop)
    }

    fn is_legacy_intention(&self, value: &Value) -> bool {
        self.target.has_legacy_intentions && value["Kind"] == intentions::KIND
    }
}

/// The end of the path of an object.
pub(crate) fn id_in_path(row: &Row) -> String {
    if row.noun == RowKind::Config {
        row.name.clone()
    } else {
        text(&row.value.unpack(), endpoint(row.noun).1)
    }
}

/// Whether a token differs in a field that an update cannot change.
fn needs_new_token(wanted: &Value, known: &Value) -> bool {
    !wanted["SecretID"].is_null()
        && ["SecretID", "ExpirationTime"]
            .iter()
            .any(|field| wanted[field] != known[field])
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
