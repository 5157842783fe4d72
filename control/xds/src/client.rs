//! The identity of an xDS client: its kind, its zone, its service and its token.

use callboard_cluster::acl::Secret;
use tonic::metadata::MetadataMap;

use crate::build::ClientKind;
use crate::message::Node;

/// The header with the node name of a client agent that relays the stream. IDs of proxies are
/// unique only on their node.
pub(crate) const AGENT_HEADER: &str = "x-callboard-agent";
/// The header in which a client agent passes on its `translate_wan_addrs`, as 0 or 1.
pub(crate) const TRANSLATE_HEADER: &str = "x-callboard-translate-addresses";

/// A client of xDS, from the first request of its stream.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) kind: ClientKind,
    /// Its ID; for Envoy the ID of its registration.
    pub(crate) id: String,
    /// The node that a proxy is registered on, if the proxy or its client agent names it.
    pub(crate) node_name: Option<String>,
    /// Its own service, whose settings for calls apply.
    pub(crate) service: String,
    pub(crate) zone: String,
    pub(crate) token: Option<Secret>,
    /// The setting of its client agent, if it has one.
    pub(crate) translates_addresses: Option<bool>,
}

impl Client {
    /// Identifies a client by the `node` of its first request, and by the headers of its stream.
    ///
    /// The token is the field `token` of the node's metadata, or the header of Consul's clients.
    pub(crate) fn of(node: Node, headers: &MetadataMap) -> Client {
        let agent = node.user_agent_name;
        let kind = if agent == "envoy" {
            ClientKind::Envoy
        } else if agent.starts_with("gRPC C-core") {
            ClientKind::GrpcCore
        } else {
            ClientKind::Grpc
        };

        // An empty field counts as missing.
        let mut metadata = node.metadata.unwrap_or_default().fields;
        let mut text = |key: &str| {
            metadata
                .remove(key)?
                .string_value
                .filter(|text| !text.is_empty())
        };
        let header = headers
            .get("x-consul-token")
            .and_then(|token| token.to_str().ok());
        let token =
            text("token").or_else(|| header.filter(|token| !token.is_empty()).map(str::to_owned));

        Client {
            kind,
            id: node.id,
            node_name: text("node_name")
                .or_else(|| String::from_utf8(headers.get(AGENT_HEADER)?.as_bytes().to_vec()).ok()),
            translates_addresses: headers.get(TRANSLATE_HEADER).map(|value| value == "1"),
            service: node.cluster,
            zone: node.locality.unwrap_or_default().zone,
            token: token.map(|token| Secret::new(&token)),
        }
    }
}
