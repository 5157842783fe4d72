//! A watch as the configuration defines it.

use callboard_cluster::acl::Secret;

use super::handler::Handler;
use super::query::Type;
use crate::api_shared::target::Target;

/// A watch of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchDefinition {
    /// The type of the watch.
    pub kind: Type,
    /// The query without its index.
    pub target: Target,
    /// `None` for the agent's default token.
    pub token: Option<Secret>,
    /// The handler that receives each change.
    pub handler: Handler,
}
