//! `/v1/catalog/…`: nodes and services, regardless of health.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::decode::Ignored;
use super::instance::{AddressRequest, ConnectRequest, WeightsRequest};
use crate::index::Index;
use crate::instance::{Instance, ServiceAddress, Weights};
use crate::json::null_as_empty;
use crate::name::{InstanceId, NodeName, ServiceName};
use crate::node::Node;
use crate::text::{Map, Meta, Tags, Text};

/// A node in a response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct NodeShown {
    #[serde(rename = "ID", default)]
    /// A UUID, or empty.
    pub id: Text,
    /// Its name.
    pub node: NodeName,
    /// Its address.
    pub address: Text,
    #[serde(default)]
    /// Its datacenter.
    pub datacenter: Text,
    #[serde(default)]
    /// Addresses by network.
    pub tagged_addresses: Meta,
    #[serde(default)]
    /// Arbitrary key-value metadata.
    pub meta: Meta,
    #[serde(default)]
    /// The index of its registration.
    pub create_index: Index,
    #[serde(default)]
    /// The index of its last change.
    pub modify_index: Index,
}

impl NodeShown {
    /// Converts a row to its response format.
    #[must_use]
    pub fn of(node: &Node, datacenter: &Text) -> NodeShown {
        NodeShown {
            id: node.id.clone(),
            node: node.name.clone(),
            address: node.address.clone(),
            datacenter: datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            meta: node.meta.clone(),
            create_index: node.created,
            modify_index: node.modified,
        }
    }
}

/// The proxy settings shown for an ordinary service.
fn no_proxy() -> serde_json::Value {
    serde_json::json!({"Mode": "", "MeshGateway": {}, "Expose": {}})
}

fn proxy_of(instance: &Instance) -> serde_json::Value {
    serde_json::from_str(&instance.proxy).unwrap_or_else(|_| no_proxy())
}

fn connect_of(instance: &Instance) -> serde_json::Value {
    if instance.connect_native {
        serde_json::json!({"Native": true})
    } else {
        serde_json::Value::Object(serde_json::Map::new())
    }
}

/// An instance in a response that names its node separately.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = crate::schema::with_ports))]
#[serde(rename_all = "PascalCase", remote = "NodeService")]
pub struct NodeService {
    #[serde(default, skip_serializing_if = "str::is_empty")]
    /// Empty for an ordinary service.
    pub kind: Text,
    #[serde(rename = "ID")]
    /// The id, unique on its node.
    pub id: InstanceId,
    /// The service name.
    pub service: ServiceName,
    #[serde(default)]
    /// Tags.
    pub tags: Tags,
    #[serde(default)]
    /// IP or host name; the node's when empty.
    pub address: Text,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    /// Addresses by network.
    pub tagged_addresses: Map<ServiceAddress>,
    #[serde(default)]
    /// Arbitrary key-value metadata.
    pub meta: Meta,
    #[serde(default)]
    /// Port, 0 for none.
    pub port: u16,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    /// The path of a Unix socket, instead of address and port.
    pub socket_path: Text,
    #[serde(default)]
    /// The weights for load balancing.
    pub weights: Weights,
    #[serde(default)]
    /// Whether other clients may change the tags.
    pub enable_tag_override: bool,
    #[serde(default)]
    /// Proxy settings.
    pub proxy: serde_json::Value,
    #[serde(default)]
    /// Mesh settings.
    pub connect: serde_json::Value,
    #[serde(default)]
    /// Always empty: cluster peering is not supported.
    pub peer_name: Text,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// The slot: a small number, unique and stable among the instances of its service. Only in
    /// responses to requests with [`SLOTS_PARAM`](super::query::SLOTS_PARAM).
    pub slot: Option<u32>,
    #[serde(default)]
    /// The index of its registration.
    pub create_index: Index,
    #[serde(default)]
    /// The index of its last change.
    pub modify_index: Index,
}

super::port_list::with_ports!(NodeService, "Ports", meta, port);

impl NodeService {
    /// Converts a row to its response format.
    #[must_use]
    pub fn of(instance: &Instance) -> NodeService {
        NodeService {
            kind: instance.kind.clone(),
            id: instance.id.clone(),
            service: instance.service.clone(),
            tags: instance.tags.clone(),
            address: instance.address.clone(),
            tagged_addresses: instance.tagged_addresses.clone(),
            meta: instance.meta.clone(),
            port: instance.port,
            socket_path: instance.socket_path.clone(),
            weights: instance.weights,
            enable_tag_override: instance.enable_tag_override,
            proxy: proxy_of(instance),
            connect: connect_of(instance),
            peer_name: Text::default(),
            slot: None,
            create_index: instance.created,
            modify_index: instance.modified,
        }
    }
}

/// An element of `GET /v1/catalog/service/:name`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = crate::schema::with_service_ports))]
#[serde(rename_all = "PascalCase", remote = "CatalogService")]
pub struct CatalogService {
    #[serde(rename = "ID", default)]
    /// The node's UUID, or empty.
    pub id: Text,
    /// The node.
    pub node: NodeName,
    /// The node's address.
    pub address: Text,
    #[serde(default)]
    /// Its datacenter.
    pub datacenter: Text,
    #[serde(default)]
    /// The node's addresses by network.
    pub tagged_addresses: Meta,
    #[serde(default)]
    /// The node's key-value pairs.
    pub node_meta: Meta,
    #[serde(default)]
    /// Empty for an ordinary service.
    pub service_kind: Text,
    #[serde(rename = "ServiceID")]
    /// The id, unique on its node.
    pub service_id: InstanceId,
    /// The service name.
    pub service_name: ServiceName,
    #[serde(default)]
    /// Tags.
    pub service_tags: Tags,
    #[serde(default)]
    /// IP or host name; the node's when empty.
    pub service_address: Text,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    /// Addresses by network.
    pub service_tagged_addresses: Map<ServiceAddress>,
    #[serde(default)]
    /// The weights for load balancing.
    pub service_weights: Weights,
    #[serde(default)]
    /// Arbitrary key-value metadata.
    pub service_meta: Meta,
    #[serde(default)]
    /// Port, 0 for none.
    pub service_port: u16,
    #[serde(default)]
    /// The path of a Unix socket, instead of address and port.
    pub service_socket_path: Text,
    #[serde(default)]
    /// Whether other clients may change the tags.
    pub service_enable_tag_override: bool,
    #[serde(default)]
    /// Proxy settings.
    pub service_proxy: serde_json::Value,
    #[serde(default)]
    /// Mesh settings.
    pub service_connect: serde_json::Value,
    #[serde(default)]
    /// The region and the zone, which are stored as metadata; null without them.
    pub service_locality: serde_json::Value,
    #[serde(default)]
    /// When the instance was first registered.
    pub create_index: Index,
    #[serde(default)]
    /// When its row last changed.
    pub modify_index: Index,
}

super::port_list::with_ports!(CatalogService, "ServicePorts", service_meta, service_port);

impl CatalogService {
    /// Converts an instance and its node to one flat row. The fields of the instance have the
    /// prefix `service_`; the indexes are those of the instance, too.
    #[must_use]
    pub fn of(node: &Node, instance: &Instance, datacenter: &Text) -> CatalogService {
        CatalogService {
            id: node.id.clone(),
            node: node.name.clone(),
            address: node.address.clone(),
            datacenter: datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            service_kind: instance.kind.clone(),
            service_id: instance.id.clone(),
            service_name: instance.service.clone(),
            service_tags: instance.tags.clone(),
            service_address: instance.address.clone(),
            service_tagged_addresses: instance.tagged_addresses.clone(),
            service_weights: instance.weights,
            service_meta: instance.meta.clone(),
            service_port: instance.port,
            service_socket_path: instance.socket_path.clone(),
            service_enable_tag_override: instance.enable_tag_override,
            service_proxy: proxy_of(instance),
            service_connect: connect_of(instance),
            service_locality: locality(&instance.meta),
            create_index: instance.created,
            modify_index: instance.modified,
        }
    }
}

/// The field `ServiceLocality`, from the metadata in which it is stored.
fn locality(meta: &Meta) -> serde_json::Value {
    let region = meta.get("region").map(Text::to_string);
    let zone = meta.get("zone").map(Text::to_string);
    if region.is_none() && zone.is_none() {
        return serde_json::Value::Null;
    }
    serde_json::json!({"Region": region.unwrap_or_default(), "Zone": zone.unwrap_or_default()})
}

/// The response of `GET /v1/catalog/node/:node`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CatalogNode {
    /// The node.
    pub node: NodeShown,
    /// Its instances by id.
    #[serde(deserialize_with = "null_as_empty")]
    pub services: BTreeMap<InstanceId, NodeService>,
}

/// The response of `GET /v1/catalog/node-services/:node`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct CatalogNodeServices {
    /// The node; null when unknown.
    pub node: Option<NodeShown>,
    /// Its instances, by id.
    #[serde(deserialize_with = "null_as_empty")]
    pub services: Vec<NodeService>,
}

/// A service in a catalog registration.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = crate::schema::with_ports_and_locality))]
#[serde(default, rename_all(serialize = "PascalCase"))]
#[allow(
    missing_docs,
    reason = "the fields are those of ServiceRequest, under the catalog's names"
)]
pub struct CatalogServiceRequest {
    #[serde(rename(serialize = "ID", deserialize = "id"))]
    pub id: String,
    pub service: String,
    #[serde(deserialize_with = "null_as_empty")]
    pub tags: Vec<String>,
    pub address: String,
    #[serde(
        rename(serialize = "TaggedAddresses", deserialize = "taggedaddresses"),
        deserialize_with = "null_as_empty"
    )]
    pub tagged_addresses: BTreeMap<String, AddressRequest>,
    #[serde(deserialize_with = "null_as_empty")]
    pub meta: BTreeMap<String, String>,
    pub port: u16,
    #[serde(rename(serialize = "SocketPath", deserialize = "socketpath"))]
    pub socket_path: String,
    pub weights: Option<WeightsRequest>,
    #[serde(rename(serialize = "EnableTagOverride", deserialize = "enabletagoverride"))]
    pub enable_tag_override: bool,
    pub kind: String,
    pub proxy: Option<serde_json::Value>,
    pub connect: Option<ConnectRequest>,
    #[serde(rename(serialize = "ModifyIndex", deserialize = "modifyindex"))]
    pub modify_index: u64,
}

/// A check in a catalog registration.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct CatalogCheckRequest {
    /// The node, which may be repeated here.
    pub node: String,
    #[serde(rename(serialize = "CheckID", deserialize = "checkid"), alias = "id")]
    /// The id, unique on the node; the name when empty.
    pub id: String,
    /// A human-readable name.
    pub name: String,
    /// Notes for operators.
    pub notes: String,
    /// The status; critical when empty.
    pub status: String,
    /// The output of the check.
    pub output: String,
    #[serde(rename(serialize = "ServiceID", deserialize = "serviceid"))]
    /// The checked instance.
    pub service_id: String,
    #[serde(rename(serialize = "Type", deserialize = "type"))]
    /// The kind of check, for display.
    pub kind: String,
    /// The definition of the check; its status is updated by whichever program runs it.
    pub definition: Option<serde_json::Value>,
    #[serde(rename(serialize = "ModifyIndex", deserialize = "modifyindex"))]
    /// The index of its last change; used only by transactions with a condition.
    pub modify_index: u64,
}

/// Body of `PUT /v1/catalog/register`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = crate::schema::with_locality))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct RegisterRequest {
    #[serde(rename(serialize = "ID", deserialize = "id"))]
    /// The node's UUID.
    pub id: String,
    /// The node.
    pub node: String,
    /// The node's address.
    pub address: String,
    /// If given, it must be the local datacenter.
    pub datacenter: String,
    #[serde(
        rename(serialize = "TaggedAddresses", deserialize = "taggedaddresses"),
        deserialize_with = "null_as_empty"
    )]
    /// The node's addresses by network.
    pub tagged_addresses: BTreeMap<String, String>,
    #[serde(
        rename(serialize = "NodeMeta", deserialize = "nodemeta"),
        deserialize_with = "null_as_empty"
    )]
    /// The node's key-value pairs.
    pub node_meta: BTreeMap<String, String>,
    /// An instance on it.
    pub service: Option<CatalogServiceRequest>,
    /// A check.
    pub check: Option<CatalogCheckRequest>,
    /// More checks.
    #[serde(deserialize_with = "null_as_empty")]
    pub checks: Vec<CatalogCheckRequest>,
    #[serde(rename(serialize = "SkipNodeUpdate", deserialize = "skipnodeupdate"))]
    /// Keeps the node's row unchanged.
    pub skip_node_update: bool,
    #[serde(rename(serialize = "WriteRequest", deserialize = "writerequest"))]
    /// Contains a token; accepted and ignored.
    pub write_request: Ignored,
}

/// Body of `PUT /v1/catalog/deregister`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct DeregisterRequest {
    /// The node.
    pub node: String,
    /// If given, it must be the local datacenter.
    pub datacenter: String,
    #[serde(rename(serialize = "ServiceID", deserialize = "serviceid"))]
    /// Only this instance.
    pub service_id: String,
    #[serde(rename(serialize = "CheckID", deserialize = "checkid"))]
    /// Only this check.
    pub check_id: String,
}
