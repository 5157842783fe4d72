//! Reads config entries, intentions and prepared queries.

use std::collections::BTreeSet;

use callboard_common::target::Target;
use callboard_proto::api::acl::HIDDEN;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use http::Method;
use serde_json::{Value, json};

use crate::document::{RegistryContents, RowKind};
use crate::error::Error;
use crate::intentions;
use crate::json::{kept, pruned, rows, text, without};
use crate::remote::{Remote, decode, response_lacks_list};

const QUERY: [&str; 6] = ["ID", "Name", "Token", "Template", "Service", "DNS"];

/// The kinds of config entries: Callboard's, and the one that only Consul Enterprise has.
pub(crate) fn kinds() -> impl Iterator<Item = &'static str> {
    let own = EntryKind::ALL.into_iter().map(EntryKind::as_str);
    own.chain(["sameness-group"])
}

/// Adds an entry in the form in which Callboard stores it. One that Callboard cannot decode stays
/// as it is, so that its write is refused with the reason.
fn put_entry(contents: &mut RegistryContents, kind: &str, mut entry: Value) {
    entry["Kind"] = json!(kind);
    let entry = pruned(&entry).unwrap_or_default();
    let typed = ConfigEntry::decode(entry.to_string().as_bytes()).ok();
    let name = typed
        .as_ref()
        .map_or_else(|| text(&entry, "Name"), |typed| typed.name().to_owned());
    let entry = typed
        .and_then(|typed| pruned(&json!(typed)))
        .unwrap_or(entry);
    // Consul's only entry of this kind has no field for its name.
    let entry = if kind == "mesh" {
        without(entry, &["Name"])
    } else {
        entry
    };
    contents.put(RowKind::Config, format!("{kind}/{name}"), entry);
}

/// Reads the rules of one registry.
pub(crate) struct RulesReader<'a> {
    remote: &'a Remote,
    /// The kinds of config entries that the registry does not have.
    unknown_kinds: BTreeSet<&'static str>,
}

impl<'a> RulesReader<'a> {
    pub(crate) fn new(remote: &'a Remote) -> Self {
        Self {
            remote,
            unknown_kinds: BTreeSet::new(),
        }
    }

    /// Adds the config entries, intentions and prepared queries to `contents`.
    pub(crate) async fn read(&mut self, contents: &mut RegistryContents) -> Result<(), Error> {
        for kind in kinds() {
            for entry in self.list(kind).await? {
                let entry = without(entry, &["CreateIndex", "ModifyIndex", "Hash", "Status"]);
                let is_default = |field: &str| matches!(&*text(&entry, field), "" | "default");
                if !is_default("Namespace") || !is_default("Partition") {
                    contents.lose(format!(
                        "config {kind}/{} of another namespace or partition",
                        text(&entry, "Name")
                    ));
                    continue;
                }

                let entry = without(entry, &["Namespace", "Partition"]);
                if kind == intentions::KIND {
                    intentions::put(contents, entry);
                } else {
                    put_entry(contents, kind, entry);
                }
            }
        }

        if self.unknown_kinds.contains(intentions::KIND) {
            intentions::read_legacy(self.remote, contents).await?;
        }
        self.queries(contents).await
    }

    async fn list(&mut self, kind: &'static str) -> Result<Vec<Value>, Error> {
        if self.unknown_kinds.contains(kind) {
            return Ok(Vec::new());
        }
        let response = self
            .remote
            .ask(Method::GET, Target::of("/v1/config/", kind), "")
            .await?;
        if response_lacks_list(&response) {
            self.unknown_kinds.insert(kind);
            return Ok(Vec::new());
        }
        let doing = format!("reading config entries of kind {kind}");
        decode(&doing, &response.success(&doing)?).map(rows)
    }

    async fn queries(&self, contents: &mut RegistryContents) -> Result<(), Error> {
        for query in rows(
            self.remote
                .json("reading prepared queries", Target::new("/v1/query"))
                .await?,
        ) {
            let id = text(&query, "ID");
            let name = text(&query, "Name");
            let mut row = kept(&query, &QUERY);
            if !text(&query, "Session").is_empty() {
                contents.lose(format!(
                    "query {id} {name:?}: bound to a session, which is not copied"
                ));
                continue;
            }
            if row["Token"] == HIDDEN {
                contents.lose(format!("query {id} {name:?}: its token is not readable"));
                row = without(row, &["Token"]);
            }
            contents.put(RowKind::Query, if name.is_empty() { id } else { name }, row);
        }
        Ok(())
    }
}
