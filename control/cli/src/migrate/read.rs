//! Reads the contents of a registry from a Callboard or Consul agent.
//!
//! Objects that cannot be read, or that an agent manages itself, are left out with a note.

use std::collections::BTreeSet;

use callboard_proto::api::acl::HIDDEN;
use http::Method;
use serde_json::json;

use super::access::AccessReader;
use super::document::{BRIDGE_KEYS, KeyState, RegistryContents, RowKind, kept, pruned, without};
use super::{hosts, intentions};
use crate::client::{Api, PATIENCE, Target, decode, rows, success};
use crate::error::Failure;
use crate::output::text;

const QUERY: [&str; 6] = ["ID", "Name", "Token", "Template", "Service", "DNS"];

/// The kinds of config entries, in an order in which they can be written.
const KINDS: [&str; 19] = [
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
    "api-gateway",
    "http-route",
    "tcp-route",
    "bound-api-gateway",
    "control-plane-request-limit",
];

/// The position of a kind in the order of writing.
pub(crate) fn kind_order(kind: &str) -> usize {
    KINDS.iter().position(|known| *known == kind).unwrap_or(KINDS.len())
}

/// Reads one registry. Repeated reads skip keys, policies and tokens that have not changed.
pub(crate) struct Reader<'a> {
    api: &'a Api,
    prefix: &'a str,
    /// The keys, and the index at which they were read.
    keys: (Option<String>, RegistryContents),
    /// The kinds of config entries that the registry does not have.
    unknown_kinds: BTreeSet<&'static str>,
    pub(crate) access: AccessReader<'a>,
}

impl<'a> Reader<'a> {
    /// Only the keys with the prefix are read.
    pub(crate) fn new(api: &'a Api, prefix: &'a str) -> Self {
        let keys = (None, RegistryContents::default());
        Self { api, prefix, keys, unknown_kinds: BTreeSet::new(), access: AccessReader::new(api) }
    }

    /// Reads the data and the catalog, without the mirrors of a bridge.
    pub(crate) async fn everything(&mut self) -> Result<RegistryContents, Failure> {
        let hosts = hosts::read(self.api).await?;
        let mut contents = self.data().await?;
        for host in hosts.values().filter(|host| !host.is_mirror()) {
            let name = &host.name;
            if host.has_agent {
                contents.agents.insert(name.clone());
                if host.services.is_empty() && host.checks.is_empty() {
                    // A node without services only runs an agent.
                    continue;
                }
                contents.leave(format!("node {name}: its health is copied as it is now, until its agent moves"));
            }
            host.put_into(&mut contents);
        }
        Ok(contents)
    }

    /// Reads everything but the catalog.
    pub(crate) async fn data(&mut self) -> Result<RegistryContents, Failure> {
        let mut contents = self.keys().await?;
        self.config(&mut contents).await?;
        self.queries(&mut contents).await?;
        self.access.read(&mut contents).await?;
        Ok(contents)
    }

    async fn keys(&mut self) -> Result<RegistryContents, Failure> {
        let target = Target::of("/v1/kv/", self.prefix);
        let top = target.clone().flag("keys", true).parameter("separator", "/");
        let index = self.api.ask(Method::GET, top, "", PATIENCE).await?.header("x-consul-index").map(str::to_owned);
        if index.is_none() || index != self.keys.0 {
            let found = self.api.json_if("Error reading keys", target.flag("recurse", true)).await?;
            let mut contents = RegistryContents::default();
            for row in rows(found.unwrap_or_default()) {
                let (key, session) = (text(&row, "Key"), Some(text(&row, "Session")).filter(|id| !id.is_empty()));
                if key.starts_with(BRIDGE_KEYS) {
                    continue;
                }
                if let Some(session) = &session {
                    contents.leave(format!("key {key}: locked by session {session}; copied without the lock"));
                }
                contents.put(RowKind::Key, &key, json!({"Flags": row["Flags"], "Value": text(&row, "Value")}));
                contents.keys.insert(key, KeyState { index: row["ModifyIndex"].as_u64().unwrap_or_default(), session });
            }
            self.keys = (index, contents);
        }
        Ok(self.keys.1.clone())
    }

    async fn config(&mut self, contents: &mut RegistryContents) -> Result<(), Failure> {
        for kind in KINDS {
            if self.unknown_kinds.contains(kind) {
                continue;
            }
            let answer = self.api.ask(Method::GET, Target::of("/v1/config/", kind), "", PATIENCE).await?;
            if !answer.status.is_success()
                && String::from_utf8_lossy(&answer.body).contains("invalid config entry kind")
            {
                self.unknown_kinds.insert(kind);
                continue;
            }
            let doing = format!("Error reading config entries of kind {kind}");
            for row in rows(decode(&doing, &success(&doing, answer)?)?) {
                let row = without(row, &["CreateIndex", "ModifyIndex", "Hash", "Partition", "Namespace", "Status"]);
                if kind == intentions::KIND {
                    intentions::put(contents, row);
                } else if let Some(row) = pruned(&row) {
                    contents.put(RowKind::Config, format!("{kind}/{}", text(&row, "Name")), row);
                }
            }
        }
        if self.unknown_kinds.contains(intentions::KIND) {
            intentions::read_legacy(self.api, contents).await?;
        }
        Ok(())
    }

    async fn queries(&self, contents: &mut RegistryContents) -> Result<(), Failure> {
        for query in rows(self.api.json("Error reading prepared queries", Target::new("/v1/query")).await?) {
            let (id, name) = (text(&query, "ID"), text(&query, "Name"));
            let mut row = kept(&query, &QUERY);
            if !text(&query, "Session").is_empty() {
                contents.lose(format!("query {id} {name:?}: bound to a session, which is not copied"));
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
