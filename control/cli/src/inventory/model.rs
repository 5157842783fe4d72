//! Nodes with their instances and checks, as the commands read them.

use std::collections::BTreeMap;

use callboard_proto::api::catalog::NodeShown;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::check::SERF_HEALTH;
use callboard_proto::spelling;
use serde::Deserialize;

use crate::client::{Api, Target};
use crate::error::{Failure, Kind};
use crate::responses::{WithJson, or_default};

/// The path of all nodes with everything on them.
pub(super) const NODES: &str = "/v1/internal/ui/nodes";
/// The path of the instances of a service, without its name.
pub(super) const HEALTH: &str = "/v1/health/service/";

/// A node.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node {
    #[serde(rename = "Node")]
    pub(super) name: String,
    pub(super) address: String,
    pub(super) meta: Option<BTreeMap<String, String>>,
    /// The instances, with their JSON so that one can be registered again without losing a field.
    pub(super) services: Vec<WithJson<Definition>>,
    pub(super) checks: Vec<HealthCheck>,
}

/// An instance as it is registered.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Definition {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) service: String,
    pub(super) address: String,
    /// Signed, as in Consul, whose catalog may hold a negative one.
    pub(super) port: i64,
    pub(super) socket_path: String,
    #[serde(deserialize_with = "or_default")]
    pub(super) weights: Weights,
    pub(super) tags: Option<Vec<String>>,
    pub(super) meta: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Weights {
    pub(super) passing: Option<u64>,
    pub(super) warning: Option<u64>,
}

/// An instance with its node and its checks.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub(super) node: EntryNode,
    pub(super) service: Definition,
    pub(super) checks: Vec<HealthCheck>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EntryNode {
    pub(super) node: String,
    pub(super) address: String,
}

impl Node {
    /// Reads all nodes.
    pub(super) async fn all(api: &Api) -> Result<Vec<Node>, Failure> {
        api.json("reading the catalog", Target::new(NODES)).await
    }

    /// Reads the nodes that have an instance or a check with this id. Consul returns all nodes.
    pub(super) async fn with_id(api: &Api, id: &str) -> Result<Vec<Node>, Failure> {
        let target = Target::new(NODES).parameter("id", id);
        api.json("reading the catalog", target).await
    }

    /// Reads one node.
    pub(super) async fn named(api: &Api, name: &str) -> Result<Node, Failure> {
        if let Some(node) = api
            .json_if(
                "reading the node",
                Target::of("/v1/internal/ui/node/", name),
            )
            .await?
        {
            return Ok(node);
        }
        let all: Vec<NodeShown> = api
            .json("listing nodes", Target::new("/v1/catalog/nodes"))
            .await?;
        Err(unknown(
            "node",
            name,
            all.iter().map(|node| node.node.to_string()),
            "callboard nodes list",
        ))
    }

    /// The checks of the node itself, and those of the instance with this id.
    pub(super) fn checks_of(&self, id: &str) -> Vec<&HealthCheck> {
        self.checks
            .iter()
            .filter(|check| check.instance.is_none() || check.instance.as_str() == id)
            .collect()
    }

    /// The check that tells whether the node's agent is alive; none if it has no agent.
    pub(super) fn agent_check(&self) -> Option<&HealthCheck> {
        self.checks
            .iter()
            .find(|check| check.id.as_str() == SERF_HEALTH)
    }

    /// Whether this is the node of the contacted agent.
    pub(super) async fn is_contacted(&self, api: &Api) -> Result<bool, Failure> {
        if self.agent_check().is_none() || api.remote_datacenter().await?.is_some() {
            return Ok(false);
        }
        Ok(api
            .agent("reading the name of the agent")
            .await?
            .node_name
            .eq_ignore_ascii_case(&self.name))
    }
}

/// The error for an unknown name. It suggests the most similar name, or else the command that lists
/// all names.
pub(super) fn unknown(
    what: &str,
    name: &str,
    known: impl Iterator<Item = String>,
    list: &str,
) -> Failure {
    let nearest = spelling::nearest(known, name).filter(|near| near != name);
    Failure::new(Kind::NotFound, format!("there is no {what} {name:?}")).hint(match nearest {
        Some(near) => format!("did you mean {near}?"),
        None => format!("`{list}` shows those that the token may read"),
    })
}
