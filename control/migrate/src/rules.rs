//! Reads config entries, intentions and prepared queries.

use std::collections::BTreeSet;

use callboard::http::ApiResponse;
use callboard_node::api_target::Target;
use callboard_proto::api::acl::HIDDEN;
use callboard_proto::config_entry::ConfigEntry;
use http::Method;
use serde_json::{Value, json};

use crate::document::{RegistryContents, RowKind};
use crate::error::Error;
use crate::intentions;
use crate::json::{kept, pruned, rows, text, without};
use crate::remote::{Remote, decode};

const QUERY: [&str; 6] = ["ID", "Name", "Token", "Template", "Service", "DNS"];

/// The kinds of config entries, in an order in which they can be written.
pub(crate) const KINDS: [&str; 19] = [
    "proxy-defaults",
    "mesh",
    "service-defaults",
    "service-resolver",
    "service-splitter",
    "service-router",
    "service-intentions",
    "ingress-gateway",
    "terminating-gateway",
    "exported-services",
    "sameness-group",
    "jwt-provider",
    "inline-certificate",
    "file-system-certificate",
    "remote-gateway",
    "http-route",
    "tcp-route",
    "bound-remote-gateway",
    "control-plane-request-limit",
];

/// The position of a kind in the order of writing.
pub(crate) fn kind_order(kind: &str) -> usize {
    KINDS
        .iter()
        .position(|known| *known == kind)
        .unwrap_or(KINDS.len())
}

/// Whether a response says that its version has no such kind. No status tells that.
pub(crate) fn is_unknown_kind(response: &ApiResponse) -> bool {
    !response.status.is_success()
        && String::from_utf8_lossy(&response.body).contains("invalid config entry kind")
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

    pub(crate) async fn read(&mut self, contents: &mut RegistryContents) -> Result<(), Error> {
        for kind in KINDS {
            for entry in self.list(kind).await? {
                let entry = without(entry, &["CreateIndex", "ModifyIndex", "Hash", "Status"]);
                if !["Namespace", "Partition"]
                    .iter()
                    .all(|field| matches!(&*text(&entry, field), "" | "default"))
                {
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
        if is_unknown_kind(&response) {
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
