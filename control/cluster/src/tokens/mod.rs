//! What requests between nodes need of access control: secrets, the tokens of this node, and the
//! settings that nodes tell each other. [`acl`](crate::acl) builds on it.

pub(crate) mod agent_tokens;
pub(crate) mod cluster_rules;
pub(crate) mod replaced;
pub(crate) mod secret;
