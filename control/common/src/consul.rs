//! How a node presents itself to the clients of Consul.

/// The Consul API version that clients see.
pub const VERSION: &str = "1.22.0";
/// The service under which control nodes are registered.
pub const CONSUL_SERVICE: &str = "consul";
