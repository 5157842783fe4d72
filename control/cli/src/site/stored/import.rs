//! `site import`: prints the file for a directory of `init`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use callboard_common::site_file::names::UNIT_PREFIX;
use clap::Args;
use serde_json::{Value, json};

use super::unit::{self, StoredUnit};
use crate::error::{CommandResult, Failure};
use crate::init::{self, Node, failed};
use crate::input::file_text;
use crate::output::{self, print_note};
use crate::site::changes::leaves;
use crate::site::check;
use crate::site::host::variables;

type Leaves = BTreeMap<Vec<String>, Value>;

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Directory of the cluster
    #[arg(value_name = "DIR", default_value = "cluster")]
    folder: PathBuf,
}

impl Import {
    pub(in crate::site) fn run(self) -> CommandResult {
        let nodes = init::nodes_in(&self.folder)?;
        let mut text = "[hosts]\n".to_owned();
        // By the name of the table, and then by the host.
        let mut tables: BTreeMap<String, BTreeMap<&str, Leaves>> = BTreeMap::new();

        for node in &nodes {
            text += &line(std::slice::from_ref(&node.name), &json!(node.address));
            let part = self.folder.join(&node.name);
            for (service, unit) in units(&part.join("services"), node)? {
                let section = if unit.is_edge { "edges" } else { "services" };
                let hosts = tables.entry(format!("{section}.{service}")).or_default();
                hosts.insert(&node.name, leaves(&unit.keys));
            }
            if part.join("sidecar.toml").exists() {
                print_note(format!(
                    "note: {} has an application that you start yourself, beside the unit \
                     callboard-sidecar. Both go on running. The file cannot have it without its \
                     command",
                    node.name
                ));
            }
        }

        for (name, hosts) in &tables {
            text += &format!("\n[{name}]\n{}", table(hosts));
        }
        output::write(text.as_bytes())?;

        // It is printed first, so that a mistake can be mended in it.
        check::read("the printed file", &text).map(|_| 0)
    }
}

/// The units in the part of a host, with the names of their services.
fn units(folder: &Path, node: &Node) -> Result<Vec<(String, StoredUnit)>, Failure> {
    if !folder.exists() {
        return Ok(Vec::new());
    }
    let unreadable = |error| failed("reading", folder, &error);

    let mut units = Vec::new();
    for entry in folder.read_dir().map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        let service = name.to_str().and_then(|it| it.strip_prefix(UNIT_PREFIX));
        let Some(service) = service.and_then(|it| it.strip_suffix(".service")) else {
            continue;
        };

        let path = folder.join(&name).display().to_string();
        let unit = unit::read(&file_text(&path)?, service, &node.name, node.address);
        let mut unit = unit.map_err(|reason| Failure::usage(format!("{path}: {reason}")))?;

        // Nothing tells which variables are secret. So all stay in the file that the host has.
        let path = folder.join(format!("{service}.env"));
        if path.exists() {
            let path = path.display().to_string();
            let variables = variables::parse_file(&file_text(&path)?);
            let variables = variables.map_err(|why| Failure::usage(format!("{path}, {why}")))?;
            let names = Vec::from_iter(variables.into_keys());
            unit.keys.insert("secrets".to_owned(), json!(names));
        }
        units.push((service.to_owned(), unit));
    }
    Ok(units)
}

/// The lines of a service. A key that all hosts have gets the value of the first, and the
/// differences follow.
fn table(hosts: &BTreeMap<&str, Leaves>) -> String {
    let mut common = hosts.values().next().cloned().unwrap_or_default();
    common.retain(|key, _| hosts.values().all(|keys| keys.contains_key(key)));

    let mut text = line(&["hosts".to_owned()], &json!(Vec::from_iter(hosts.keys())));
    for (key, value) in &common {
        text += &line(key, value);
    }
    for (host, keys) in hosts {
        let prefix = ["on".to_owned(), (*host).to_owned()];
        for (key, value) in keys.iter().filter(|it| common.get(it.0) != Some(it.1)) {
            text += &line(&[&prefix[..], key].concat(), value);
        }
    }
    text
}

/// Texts, numbers and lists of them are written alike in TOML and in JSON.
fn line(key: &[String], value: &Value) -> String {
    let is_bare = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let part = |name: &String| {
        if name.chars().all(is_bare) {
            name.clone()
        } else {
            json!(name).to_string()
        }
    };
    let value = match value.as_array() {
        Some(items) => format!(
            "[{}]",
            Vec::from_iter(items.iter().map(Value::to_string)).join(", ")
        ),
        None => value.to_string(),
    };
    format!(
        "{} = {value}\n",
        Vec::from_iter(key.iter().map(part)).join(".")
    )
}
