//! Access control as the cluster needs it: what a server checks before it responds to a client
//! agent.
//!
//! The HTTP API implements it, because it knows the rights that each request needs.

use std::pin::Pin;

use bytes::Bytes;
use callboard_registry::Command;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;

use crate::tokens::cluster_rules::AccessRules;
use crate::tokens::secret::Secret;

/// A client agent that sent a request.
#[derive(Debug, Clone, Default)]
pub struct Agent {
    /// Its node name; empty if it did not say so.
    pub name: String,
    /// The token that the request acts with; none is the anonymous one.
    pub token: Option<Secret>,
}

/// The response to a request of an agent's client.
pub type AgentResponse<'a> =
    Pin<Box<dyn Future<Output = Response<UnsyncBoxBody<Bytes, std::io::Error>>> + Send + 'a>>;

/// Responds to a lookup of a DNS name that a client sent to an agent. Fails when the lookup cannot
/// be decoded.
pub type NameLookup =
    Box<dyn Fn(Agent, Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

/// Responds to a gRPC stream that a client opened at an agent.
pub type StreamHandler = Box<
    dyn Fn(Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<tonic::body::Body>> + Send>>
        + Send
        + Sync,
>;

/// Why a client agent may not write, with the text for its caller.
#[derive(Debug)]
pub enum NotPermitted {
    /// The token lacks a permission.
    Denied(String),
    /// The token is unknown, or the write is not one that agents send.
    Other(String),
}

/// Decides what callers may do.
pub trait AccessControl: Send + Sync {
    /// The settings that apply on this node.
    fn rules(&self) -> AccessRules;
    /// Checks that a client agent may write these commands.
    ///
    /// # Errors
    /// Names the missing permission.
    fn permit(&self, agent: &Agent, commands: &[Command]) -> Result<(), NotPermitted>;
    /// Responds to an HTTP request that a client sent to an agent.
    fn answer(&self, agent: Agent, request: Request<Incoming>) -> AgentResponse<'_>;
}
