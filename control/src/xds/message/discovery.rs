//! `envoy.service.discovery.v3`: requests and responses of a stream, and the client that sends them.

use std::collections::HashMap;

use prost::Message;

use super::{Any, Locality};

/// Names the resources of one type that a client wants, and acknowledges or refuses the last response.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct DiscoveryRequest {
    #[prost(string, tag = "1")]
    pub(in crate::xds) version_info: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) node: Option<Node>,
    #[prost(string, repeated, tag = "3")]
    pub(in crate::xds) resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    pub(in crate::xds) type_url: String,
    #[prost(string, tag = "5")]
    pub(in crate::xds) response_nonce: String,
    #[prost(message, optional, tag = "6")]
    pub(in crate::xds) error_detail: Option<RpcStatus>,
}

/// Resources of one type.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct DiscoveryResponse {
    #[prost(string, tag = "1")]
    pub(in crate::xds) version_info: String,
    #[prost(message, repeated, tag = "2")]
    pub(in crate::xds) resources: Vec<Any>,
    #[prost(string, tag = "4")]
    pub(in crate::xds) type_url: String,
    #[prost(string, tag = "5")]
    pub(in crate::xds) nonce: String,
    #[prost(message, repeated, tag = "7")]
    pub(in crate::xds) resource_errors: Vec<ResourceError>,
}

/// Why a client does not get a resource.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ResourceError {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) resource_name: Option<ResourceName>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) error_detail: Option<RpcStatus>,
}

/// The name of a resource.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ResourceName {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
}

/// A gRPC status.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub(in crate::xds) code: i32,
    #[prost(string, tag = "2")]
    pub(in crate::xds) message: String,
}

/// The client.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Node {
    #[prost(string, tag = "1")]
    pub(in crate::xds) id: String,
    #[prost(string, tag = "2")]
    pub(in crate::xds) cluster: String,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) metadata: Option<Metadata>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) locality: Option<Locality>,
    #[prost(string, tag = "6")]
    pub(in crate::xds) user_agent_name: String,
}

/// `google.protobuf.Struct`, as far as its values are texts.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Metadata {
    #[prost(map = "string, message", tag = "1")]
    pub(in crate::xds) fields: HashMap<String, MetadataValue>,
}

/// `google.protobuf.Value`, as far as it is a text.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct MetadataValue {
    #[prost(string, optional, tag = "3")]
    pub(in crate::xds) string_value: Option<String>,
}
