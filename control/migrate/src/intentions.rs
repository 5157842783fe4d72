//! Intentions as rows: one config entry for each destination, also where Consul is older than 1.9
//! and has no such entries.

use std::collections::BTreeMap;

use callboard_common::target::Target;
use http::Method;
use serde_json::{Value, json};

use crate::document::{RegistryContents, RowKind};
use crate::error::Error;
use crate::json::{kept, pruned, rows, text, without};
use crate::remote::{Remote, decode, response_lacks_list};

/// The kind of the config entries.
pub(super) const KIND: &str = "service-intentions";
const PATH: &str = "/v1/connect/intentions";

/// The fields of a source that say where it runs.
const ORIGIN: [&str; 4] = ["Peer", "SamenessGroup", "Partition", "Namespace"];
/// The fields of a source that a registry sets itself, or that have no effect.
const INCIDENTAL: [&str; 6] = [
    "Precedence",
    "Type",
    "LegacyID",
    "LegacyMeta",
    "LegacyCreateTime",
    "LegacyUpdateTime",
];

/// Which callers of this cluster a source applies to, in the order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// Those with its name.
    Named,
    /// Perhaps those: it depends on the members of a sameness group.
    SamenessGroup,
    /// All, as part of all namespaces.
    AnyNamespace,
    /// None: it is about a peer, or another partition or namespace.
    Foreign,
}

fn reach(source: &Value) -> Reach {
    match ORIGIN.map(|field| source[field].as_str().unwrap_or_default()) {
        ["", "", "" | "default", "" | "default"] => Reach::Named,
        ["", "", "" | "default", "*"] => Reach::AnyNamespace,
        ["", _, "" | "default", "" | "default" | "*"] => Reach::SamenessGroup,
        _ => Reach::Foreign,
    }
}

/// Adds a `service-intentions` entry to `contents`, reduced to the sources that apply to callers in
/// this cluster. Sources of peers, other partitions and other namespaces are dropped, and those of
/// sameness groups deny, so that no caller gains a right.
pub(super) fn put(contents: &mut RegistryContents, mut entry: Value) {
    let name = text(&entry, "Name");
    let row = format!("{KIND}/{name}");

    // Several sources may have the name of one caller. The one with the highest precedence, which
    // `Reach` sorts first, stays.
    let mut given = rows(entry["Sources"].take());
    given.sort_by_key(reach);
    let mut sources = BTreeMap::new();
    for source in given {
        let caller = text(&source, "Name");
        let intention = format!("intention {caller} => {name}");
        if pruned(&source["LegacyMeta"]).is_some() {
            contents.lose(format!("{intention}: copied without its metadata"));
        }
        // `contents` will lack something of this source. The mark `abridged` keeps a copy from
        // being written back over the full entry in the cluster that it was read from.
        if reach(&source) != Reach::Named {
            contents.abridged.insert(row.clone());
        }

        let origin = kept(&source, &ORIGIN);
        let source = match reach(&source) {
            Reach::Named | Reach::AnyNamespace => without(without(source, &ORIGIN), &INCIDENTAL),
            Reach::SamenessGroup => {
                contents.lose(format!(
                    "{intention} for {origin}: there are no sameness groups, so it denies"
                ));
                json!({"Name": caller, "Action": "deny"})
            }
            Reach::Foreign => {
                contents.lose(format!(
                    "{intention} for {origin}: there are no peers, partitions or namespaces"
                ));
                continue;
            }
        };
        sources.entry(caller).or_insert(source);
    }

    if !sources.is_empty() {
        entry["Sources"] = sources.values().filter_map(pruned).collect();
        contents.put(RowKind::Config, row, pruned(&entry).unwrap_or_default());
    }
}

/// What is written in place of a refused entry: every source denies, unless it allows without any
/// condition.
pub(super) fn denying(entry: &Value) -> Value {
    let has_only = |object: &Value, fields: &[&str]| without(object.clone(), fields) == json!({});
    let is_plain = has_only(entry, &["Kind", "Name", "Sources", "Meta"]);
    let sources = rows(entry["Sources"].clone()).into_iter().map(|source| {
        let allows = is_plain
            && source["Action"] == "allow"
            && has_only(&source, &["Name", "Action", "Description"]);
        json!({"Name": source["Name"], "Action": if allows { "allow" } else { "deny" }})
    });
    json!({"Kind": KIND, "Name": entry["Name"], "Sources": Value::from_iter(sources)})
}

async fn list(remote: &Remote) -> Result<Vec<Value>, Error> {
    let doing = "reading intentions";
    let response = remote.ask(Method::GET, Target::new(PATH), "").await?;
    if response_lacks_list(&response) {
        return Ok(Vec::new());
    }
    decode(doing, &response.success(doing)?).map(rows)
}

/// Reads the intentions of Consul before 1.9, which has one object for each pair of services, and
/// adds them to `contents` as one config entry for each destination.
pub(super) async fn read_legacy(
    remote: &Remote,
    contents: &mut RegistryContents,
) -> Result<(), Error> {
    // Those for all namespaces come last, so that a more specific one for the same caller wins.
    let mut listed = list(remote).await?;
    listed.sort_by_key(|found| found["DestinationNS"] == "*");

    let mut by_destination: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for found in listed {
        let namespace = text(&found, "DestinationNS");
        if !matches!(&*namespace, "" | "default") {
            contents
                .abridged
                .insert(format!("{KIND}/{}", text(&found, "DestinationName")));
            if namespace != "*" {
                contents.lose(format!("intentions for the namespace {namespace}"));
                continue;
            }
        }

        // From here on it has the form of a source in a config entry.
        let mut source = kept(&found, &["Action", "Description"]);
        source["Name"] = found["SourceName"].clone();
        source["Namespace"] = found["SourceNS"].clone();
        source["LegacyMeta"] = found["Meta"].clone();
        by_destination
            .entry(text(&found, "DestinationName"))
            .or_default()
            .push(source);
    }

    for (name, sources) in by_destination {
        put(
            contents,
            json!({"Kind": KIND, "Name": name, "Sources": sources}),
        );
    }
    contents.has_legacy_intentions = true;
    Ok(())
}

/// Replaces the intentions of a destination in Consul before 1.9.
pub(super) async fn write_legacy(
    remote: &Remote,
    destination: &str,
    sources: &[Value],
) -> Result<(), Error> {
    if sources.iter().any(|source| source["Action"].is_null()) {
        return Err(Error::failed(
            "Consul before 1.9 has no intentions with permissions",
        ));
    }

    // That API has one object for each pair of caller and destination, which is updated by its id.
    let known = list(remote)
        .await?
        .into_iter()
        .filter(|found| found["DestinationName"] == destination);
    let mut known: BTreeMap<String, Value> = known
        .map(|found| (text(&found, "SourceName"), found))
        .collect();
    let by_id = |found: &Value| Target::of(&format!("{PATH}/"), &text(found, "ID"));

    for source in sources {
        let mut body = json!({
            "SourceName": source["Name"],
            "DestinationName": destination,
            "SourceType": "consul",
            "Action": source["Action"],
            "Description": text(source, "Description"),
        });
        match known.remove(&text(source, "Name")) {
            Some(found) => {
                body["Meta"] = found["Meta"].clone();
                remote.put_json("writing", by_id(&found), &body).await?
            }
            None => {
                remote
                    .send("writing", Method::POST, Target::new(PATH), body.to_string())
                    .await?
            }
        };
    }

    // What is left of the known intentions is not among the sources.
    for found in known.values() {
        remote.delete("deleting", by_id(found)).await?;
    }
    Ok(())
}
