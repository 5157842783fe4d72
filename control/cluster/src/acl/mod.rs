//! Access control: resolves a caller's token to its permissions.
//!
//! [`Acl`] resolves a token to an [`Access`]: what one caller may do in one state of the registry.
//! The HTTP API and DNS use both. A handler asks for an [`Access`] for the state that it responds
//! from, because a token can lose permissions while its read waits. With access control off,
//! nothing is looked up and nothing is allocated.
//!
//! `secret` hashes tokens, `seed` creates the built-in rows, `login` exchanges JWTs for tokens,
//! `expiry` deletes expired tokens, `agent_tokens` holds the tokens of this node,
//! `readable_secrets` decides who sees secrets. `cluster_rules` combines the settings of this node
//! with those of the leader, which `follow` reads.

mod access;
mod agent_tokens;
mod cluster_rules;
mod expiry;
mod follow;
pub mod login;
mod readable_secrets;
mod resolver;
mod secret;
pub mod seed;

pub use access::{Access, Denial, MissingPermission, of_check};
pub use agent_tokens::{AgentTokens, SharedTokens, TokenUse, UnwritableTokens};
pub use cluster_rules::{AccessRules, LeaderRules};
pub use expiry::{delete_expired_tokens, now};
pub use follow::follow_leader;
pub use resolver::{Acl, AclSettings, UnknownToken};
pub use secret::{Secret, digest, sha256};
