//! The input from which resources are built, and an encoded resource.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::net::IpAddr;

use callboard_proto::api::discovery_chain::{Chain, Node, ResolverNode};
use callboard_proto::config_entry::{LoadBalancer, UpstreamConfig};
use callboard_proto::text::Text;
use twox_hash::XxHash3_64;

use crate::message::{Any, Typed};

/// A callable instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Backend {
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    pub(crate) weight: u32,
    pub(crate) zone: Text,
    /// Whether several callers fail at it.
    pub(crate) is_suspect: bool,
}

/// The kind of xDS client, which determines the features that it supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ClientKind {
    /// A gRPC library.
    Grpc,
    /// A gRPC library that ends calls too early when routes have timeouts (grpc/grpc#40633): C++,
    /// Python, Ruby, PHP.
    GrpcCore,
    /// Envoy.
    Envoy,
}

impl ClientKind {
    pub(super) fn is_grpc(self) -> bool {
        self != ClientKind::Envoy
    }
}

/// An encoded resource.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Resource {
    pub(crate) name: String,
    /// A hash of the contents.
    pub(crate) version: u64,
    pub(crate) body: Any,
}

impl Resource {
    pub(crate) fn new(name: impl Into<String>, message: &impl Typed) -> Resource {
        let body = message.to_any();
        let mut hasher = XxHash3_64::with_seed(0);
        hasher.write(&body.value);
        Resource {
            name: name.into(),
            version: hasher.finish(),
            body,
        }
    }
}

/// The input: a service as one kind of client calls it.
pub(crate) struct Input<'a> {
    pub(crate) service: &'a str,
    pub(crate) chain: &'a Chain,
    /// Limits and ejection.
    pub(crate) settings: &'a UpstreamConfig,
    pub(crate) client: ClientKind,
    /// The zone of the caller, or empty.
    pub(crate) zone: &'a str,
    /// The callable instances by target.
    pub(crate) backends: &'a BTreeMap<String, Vec<Backend>>,
    /// By target: itself and its failover targets in the order of preference, with their shares of
    /// its calls.
    pub(crate) shares: &'a BTreeMap<String, Vec<(String, f64)>>,
}

/// The end of a chain: a resolver with its policy.
pub(crate) struct ChainEnd<'a> {
    pub(super) resolver: &'a ResolverNode,
    pub(super) policy: Option<&'a LoadBalancer>,
}

impl<'a> Input<'a> {
    fn end(node: &'a Node) -> Option<ChainEnd<'a>> {
        Some(ChainEnd {
            resolver: node.resolver.as_ref()?,
            policy: node.load_balancer.as_ref(),
        })
    }

    /// The resolvers that calls can reach.
    pub(super) fn ends(&self) -> impl Iterator<Item = ChainEnd<'a>> {
        self.chain.nodes.values().filter_map(Self::end)
    }

    pub(super) fn cluster_name(&self, target: &str) -> String {
        let name = format!("{}/{target}", self.service);
        if self.client != ClientKind::GrpcCore {
            return name;
        }
        // This library puts names into JSON without escaping them, and ignores the update or
        // crashes if that is invalid.
        let escaped = |letter: char| match letter {
            '"' | '\\' | '\0'..='\x1f' => format!("%{:02X}", u32::from(letter)),
            _ => letter.to_string(),
        };
        name.chars().map(escaped).collect()
    }

    /// Whether requests and responses are HTTP, so that routes apply.
    pub(crate) fn is_http(&self) -> bool {
        self.client.is_grpc() || matches!(self.chain.protocol.as_str(), "http" | "http2" | "grpc")
    }
}
