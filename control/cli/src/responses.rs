//! The parts of responses that several commands read.
//!
//! The commands also talk to Consul and to nodes of other releases. So these types name only the
//! fields that are used, and a missing field has its default.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// An object with the JSON that it was decoded from. It is serialized as that JSON, so that
/// `-format json` and a write of the same object keep the fields that `T` does not know.
#[derive(Debug, Clone)]
pub(crate) struct WithJson<T> {
    fields: T,
    pub(crate) json: Value,
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.fields
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let fields = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(WithJson { fields, json })
    }
}

impl<T> Serialize for WithJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

/// Decodes a list or a map that Go writes as `null` when it is empty.
pub(crate) fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// A row of `/v1/agent/members`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) addr: String,
    pub(crate) port: u16,
    status: u64,
    #[serde(deserialize_with = "or_default")]
    pub(crate) tags: BTreeMap<String, String>,
}

impl Member {
    /// The name of Serf's number for the status.
    pub(crate) fn status_word(&self) -> &'static str {
        match self.status {
            1 => "alive",
            2 => "leaving",
            3 => "left",
            4 => "failed",
            _ => "none",
        }
    }

    /// The value of a tag; empty if the member lacks it.
    pub(crate) fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }
}

/// The response of `/v1/operator/raft/configuration`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct RaftConfiguration {
    #[serde(deserialize_with = "or_default")]
    pub(crate) servers: Vec<RaftServer>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct RaftServer {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) node: String,
    pub(crate) address: String,
    pub(crate) leader: bool,
    pub(crate) voter: bool,
    pub(crate) protocol_version: String,
    pub(crate) last_index: Option<u64>,
}

/// The keys of one gossip pool: a row of `/v1/operator/keyring`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct KeyPool {
    #[serde(rename = "WAN")]
    pub(crate) wan: bool,
    pub(crate) datacenter: String,
    /// The errors of members, by their names.
    #[serde(deserialize_with = "or_default")]
    pub(crate) messages: BTreeMap<String, String>,
    /// How many members have each key, and how many encrypt with it.
    #[serde(deserialize_with = "or_default")]
    pub(crate) keys: BTreeMap<String, u64>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) primary_keys: BTreeMap<String, u64>,
    pub(crate) num_nodes: u64,
}

/// A node with its instances by id: the response of `/v1/catalog/node/`, unless that is `null`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NodeInstances {
    #[serde(deserialize_with = "or_default")]
    pub(crate) services: BTreeMap<String, InstanceOfNode>,
}

/// An instance in the catalog or at an agent.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct InstanceOfNode {
    pub(crate) service: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) tags: Vec<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_and_null_fields_are_printed_as_they_came() {
        let json = json!({"Name": "n1", "Tags": null, "Later": [1]});
        let member: WithJson<Member> = serde_json::from_value(json.clone()).unwrap();

        assert_eq!((member.name.as_str(), member.tag("dc")), ("n1", ""));
        assert_eq!(serde_json::to_value(&member).unwrap(), json);
    }
}
