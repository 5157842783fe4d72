//! Reads and writes the catalog, node by node.

use std::collections::BTreeMap;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_common::target::Target;
use callboard_proto::bridge::{BRIDGE, MASK};
use callboard_proto::check::{RELEASE_HOLD, SERF_HEALTH};
use serde_json::{Value, json};

use crate::document::{Change, RegistryContents, Row, RowKind};
use crate::error::Error;
use crate::json::{kept, rows, text, without};
use crate::remote::Remote;

/// The prefix of metadata keys and address names that a registry sets itself.
const RESERVED: &str = "consul-";
/// The end of the notes of a mirrored check.
pub(crate) const MIRRORED: &str = "(mirrored by callboard-bridge)";
const NODE: [&str; 4] = ["Node", "Address", "TaggedAddresses", "Meta"];

const SERVICE: [&str; 14] = [
    "ID",
    "Service",
    "Tags",
    "Address",
    "TaggedAddresses",
    "Meta",
    "Port",
    "Ports",
    "SocketPath",
    "Weights",
    "EnableTagOverride",
    "Kind",
    "Proxy",
    "Connect",
];

const CHECK: [&str; 9] = [
    "Node",
    "CheckID",
    "Name",
    "Status",
    "Notes",
    "Output",
    "ServiceID",
    "Type",
    "Definition",
];

/// Hosts by their names in lower case.
pub(crate) type Hosts = BTreeMap<String, Host>;

/// A node with its instances and checks.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) node: Value,
    /// By id.
    pub(crate) services: BTreeMap<String, Value>,
    /// By id. `serfHealth` is among them only while it fails.
    pub(crate) checks: BTreeMap<String, Value>,
    /// The mirrored instances and checks that an agent found on its node, and has neither replaced
    /// nor removed. They are not among the others.
    #[serde(skip)]
    pub(crate) leftovers: Vec<(RowKind, Value)>,
    pub(crate) has_agent: bool,
    pub(crate) has_id: bool,
    pub(crate) is_server: bool,
    /// Whether it has the check [`MASK`], which is not among the others.
    pub(crate) is_masked: bool,
}

impl Host {
    /// Converts a node of `/v1/internal/ui/nodes` to a host, with only the rows and fields that can
    /// be copied to another registry.
    fn parse(mut found: Value) -> Host {
        let mut services = rows(found["Services"].take());
        let mut checks = rows(found["Checks"].take());

        // Only an agent gives its node both an id and this check.
        let has_id = !text(&found, "ID").is_empty();
        let has_agent = has_id && checks.iter().any(|check| check["CheckID"] == SERF_HEALTH);
        // The bridge mirrors the rows of the other registry. On a node with an agent, such rows are
        // left from before the agent arrived.
        let leftovers = if has_agent {
            take_mirrored(&mut services, &mut checks)
        } else {
            Vec::new()
        };

        let mut services = by_id(services, "ID", &SERVICE);
        let mut checks = by_id(checks, "CheckID", &CHECK);

        // What a registry or the bridge keeps by itself is not copied: the servers' service, the
        // check that hides a moving host, and the agent's check. If the latter fails, it is copied,
        // because the instances of a dead host would otherwise look healthy.
        let is_server = services.remove(CONSUL_SERVICE).is_some();
        let is_masked = checks.remove(MASK).is_some();
        checks.retain(|id, check| id != SERF_HEALTH || check["Status"] != "passing");
        // These checks keep callers from a version of a service during its release, and a release
        // is not copied to the other cluster.
        checks.retain(|id, _| !id.starts_with(RELEASE_HOLD));

        let node = kept(&without_reserved(found, "Meta"), &NODE);
        Host {
            name: text(&node, "Node"),
            node,
            services,
            checks,
            leftovers,
            has_agent,
            has_id,
            is_server,
            is_masked,
        }
    }

    /// Whether an agent runs on the node, and responds.
    pub(crate) fn is_alive(&self) -> bool {
        self.has_agent && !self.checks.contains_key(SERF_HEALTH)
    }

    /// Whether the bridge wrote the node, and no agent has taken it over.
    pub(crate) fn is_mirror(&self) -> bool {
        // A user's registration replaces the metadata, but leaves the check.
        let has_check = !self.has_id && self.checks.contains_key(BRIDGE);
        let is_marked = |row: &Value| !row["Meta"][BRIDGE].is_null();
        // Consul may remove a former member's node between two writes. The second then creates one
        // without an address.
        let is_remnant = || {
            text(&self.node, "Address").is_empty()
                && (self.services.values().any(is_marked)
                    || self.checks.values().any(is_mirrored_check))
        };
        has_check || (!self.has_agent && (is_marked(&self.node) || is_remnant()))
    }

    /// Adds the rows of the host, under its present name.
    pub(crate) fn put_into(&self, contents: &mut RegistryContents) {
        let name = &self.name;
        let named = |row: &Value| {
            let mut row = row.clone();
            row["Node"] = json!(name);
            row
        };
        contents.put(RowKind::Node, name, named(&self.node));
        for (id, service) in &self.services {
            contents.put(RowKind::Service, format!("{name}/{id}"), service.clone());
        }
        for (id, check) in &self.checks {
            contents.put(RowKind::Check, format!("{name}/{id}"), named(check));
        }
    }
}

/// The `fields` of the rows of a list, by the field `id`. The bridge's own rows are left out.
fn by_id(list: Vec<Value>, id: &str, fields: &[&str]) -> BTreeMap<String, Value> {
    list.into_iter()
        .filter(|row| row["ID"] != BRIDGE && row["ServiceID"] != BRIDGE)
        .map(|row| {
            (
                text(&row, id),
                kept(&without_reserved(row, "TaggedAddresses"), fields),
            )
        })
        .collect()
}

/// Takes out the rows with the bridge's mark. The checks of such an instance go with it, and are
/// not returned.
fn take_mirrored(services: &mut Vec<Value>, checks: &mut Vec<Value>) -> Vec<(RowKind, Value)> {
    let services = services.extract_if(.., |service| !service["Meta"][BRIDGE].is_null());
    let mut taken: Vec<_> = services
        .map(|service| (RowKind::Service, service))
        .collect();
    checks.retain(|check| {
        taken
            .iter()
            .all(|(_, service)| service["ID"] != check["ServiceID"])
    });
    let checks = checks.extract_if(.., |check| is_mirrored_check(check));
    taken.extend(checks.map(|check| (RowKind::Check, check)));
    taken
}

fn is_mirrored_check(check: &Value) -> bool {
    text(check, "Notes").ends_with(MIRRORED)
}

/// A row without the entries of a map that a registry sets itself.
fn without_reserved(mut row: Value, field: &str) -> Value {
    if let Some(Value::Object(map)) = row.get_mut(field) {
        map.retain(|key, _| !key.starts_with(RESERVED));
    }
    row
}

/// Reads the catalog in one request, so that instances and checks are of one moment.
pub(crate) async fn read(remote: &Remote) -> Result<Hosts, Error> {
    let nodes = rows(
        remote
            .json("reading the catalog", Target::new("/v1/internal/ui/nodes"))
            .await?,
    );
    let own = nodes
        .into_iter()
        .filter(|node| node.is_object() && text(node, "PeerName").is_empty());
    Ok(own
        .map(Host::parse)
        .filter(|host| host.name != BRIDGE)
        .map(|host| (host.name.to_lowercase(), host))
        .collect())
}

/// The node of a row of the catalog, and its instance; empty for rows of the node itself.
pub(crate) fn place(row: &Row) -> (String, String) {
    let value = row.value.unpack();
    if row.noun != RowKind::Service {
        return (text(&value, "Node"), text(&value, "ServiceID"));
    }
    let id = text(&value, "ID");
    (
        row.name
            .strip_suffix(&format!("/{id}"))
            .unwrap_or_default()
            .to_owned(),
        id,
    )
}

/// Writes the catalog changes of one [`place`]: a node with its own checks, or one instance with
/// its checks. An instance is written together with its checks, so that it never looks healthy for
/// lack of them.
pub(super) async fn write(
    remote: &Remote,
    node: &str,
    changes: &[&(Change, Row)],
) -> Result<(), Error> {
    // Unless the node itself is among the changes, its row stays as it is.
    let mut body = json!({"Node": node, "SkipNodeUpdate": true});
    let mut checks = Vec::new();
    let mut removals = Vec::new();

    // `Extra` is a row that only the target has, and is removed. A node or an instance takes its
    // checks with it, so its removal is all that is needed.
    for (change, row) in changes.iter().copied() {
        let value = row.value.unpack();
        match (change, row.noun) {
            (Change::Extra, RowKind::Node) => return remove_node(remote, node).await,
            (Change::Extra, RowKind::Service) => {
                return deregister(remote, &json!({"Node": node, "ServiceID": value["ID"]})).await;
            }
            (Change::Extra, _) => removals.push(json!({"Node": node, "CheckID": value["CheckID"]})),
            (_, RowKind::Node) => {
                body = without(value.clone(), &["Meta"]);
                body["NodeMeta"] = value["Meta"].clone();
            }
            (_, RowKind::Service) => body["Service"] = value,
            _ => checks.push(value),
        }
    }

    // New checks are written before old ones are removed, so that there is no moment without any.
    if removals.len() < changes.len() {
        body["Checks"] = json!(checks);
        remote
            .put_json("registering", Target::new("/v1/catalog/register"), &body)
            .await?;
    }
    for removal in &removals {
        deregister(remote, removal).await?;
    }
    Ok(())
}

/// Removes a node, an instance or a check.
pub(crate) async fn deregister(remote: &Remote, body: &Value) -> Result<(), Error> {
    remote
        .put_json("deregistering", Target::new("/v1/catalog/deregister"), body)
        .await
        .map(drop)
}

/// Removes a node, unless an agent has taken it over meanwhile.
async fn remove_node(remote: &Remote, name: &str) -> Result<(), Error> {
    let found: Value = remote
        .json("deregistering", Target::of("/v1/catalog/node/", name))
        .await?;
    if found["Node"]["ID"] == "" {
        let node = kept(&found["Node"], &["Node", "Address", "ModifyIndex"]);
        let body = json!([{"Node": {"Verb": "delete-cas", "Node": node}}]);
        remote
            .put_json("deregistering", Target::new("/v1/txn"), &body)
            .await?;
    }
    Ok(())
}
