//! Intentions as rows: one config entry for each destination, also where Consul is older than 1.9 and has no such entries.

use std::collections::BTreeMap;

use http::Method;
use serde_json::{Value, json};

use super::document::{RegistryContents, RowKind, kept, pruned};
use crate::client::{Api, Target, rows};
use crate::error::{Failure, Kind};
use crate::output::text;

/// The kind of the config entries.
pub(super) const KIND: &str = "service-intentions";
const PATH: &str = "/v1/connect/intentions";

/// Adds an entry, with the fields of its sources that a client may write.
pub(super) fn put(contents: &mut RegistryContents, mut entry: Value) {
    let name = text(&entry, "Name");
    if let Some(Value::Array(sources)) = entry.get_mut("Sources") {
        for source in sources.iter_mut() {
            if pruned(&source["LegacyMeta"]).is_some() {
                contents.lose(format!("intention {} => {name}: copied without its metadata", text(source, "Name")));
            }
            *source = kept(source, &["Name", "Peer", "SamenessGroup", "Action", "Permissions", "Description"]);
        }
        sources.sort_by_key(|source| (text(source, "Name"), text(source, "Peer")));
    }
    contents.put(RowKind::Config, format!("{KIND}/{name}"), kept(&entry, &["Kind", "Name", "Sources", "JWT", "Meta"]));
}

async fn list(api: &Api) -> Result<Vec<Value>, Failure> {
    api.json("Error reading intentions", Target::new(PATH)).await.map(rows)
}

/// Reads the intentions of Consul before 1.9.
pub(super) async fn read_legacy(api: &Api, contents: &mut RegistryContents) -> Result<(), Failure> {
    let mut by_destination: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for found in list(api).await? {
        let mut source = kept(&found, &["Action", "Description"]);
        source["Name"] = found["SourceName"].clone();
        source["LegacyMeta"] = found["Meta"].clone();
        by_destination.entry(text(&found, "DestinationName")).or_default().push(source);
    }
    for (name, sources) in by_destination {
        put(contents, json!({"Kind": KIND, "Name": name, "Sources": sources}));
    }
    contents.has_legacy_intentions = true;
    Ok(())
}

/// Replaces the intentions of a destination in Consul before 1.9.
pub(super) async fn write_legacy(api: &Api, destination: &str, sources: &[Value]) -> Result<(), Failure> {
    if sources.iter().any(|source| source["Action"].is_null() || !source["Peer"].is_null()) {
        return Err(Failure::new(Kind::Failed, "Consul before 1.9 has no intentions with permissions or peers"));
    }
    let known = list(api).await?.into_iter().filter(|found| found["DestinationName"] == destination);
    let mut known: BTreeMap<String, Value> = known.map(|found| (text(&found, "SourceName"), found)).collect();
    let by_id = |found: &Value| Target::of(&format!("{PATH}/"), &text(found, "ID"));
    for source in sources {
        let mut body = json!({"SourceName": source["Name"], "DestinationName": destination, "SourceType": "consul",
            "Action": source["Action"], "Description": text(source, "Description")});
        match known.remove(&text(source, "Name")) {
            Some(found) => {
                body["Meta"] = found["Meta"].clone();
                api.put_json("writing", by_id(&found), &body).await?
            }
            None => api.send("writing", Method::POST, Target::new(PATH), body.to_string()).await?,
        };
    }
    for found in known.values() {
        api.delete("deleting", by_id(found)).await?;
    }
    Ok(())
}
