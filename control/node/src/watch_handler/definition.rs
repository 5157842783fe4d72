//! A watch as the configuration defines it.

use callboard_cluster::acl::Secret;
use callboard_common::target::Target;
use callboard_common::watch::Type;

use super::handler::Handler;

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
