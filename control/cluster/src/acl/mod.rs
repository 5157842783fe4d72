//! Access control: resolves a caller's token to its permissions.
//!
//! [`Acl`] resolves a token to an [`Access`]: what one caller may do in one state of the registry.
//! The HTTP API and DNS use both. A handler asks for an [`Access`] for the state that it responds
//! from, because a token can lose permissions while its read waits. With access control off,
//! nothing is looked up and nothing is allocated.
//!
//! `seed` creates the built-in rows, `login` exchanges JWTs for tokens, `expiry` deletes expired
//! tokens, `readable_secrets` decides who sees secrets, and `follow` reads the leader's settings.
//! `grounds` tells which callers can share a response.

mod access;
mod expiry;
mod follow;
mod grounds;
pub mod login;
mod readable_secrets;
mod resolver;
pub mod seed;

pub use crate::tokens::agent_tokens::{AgentTokens, SharedTokens, TokenUse};
pub use crate::tokens::cluster_rules::{AccessRules, LeaderRules};
pub use crate::tokens::replaced::UnwritableTokens;
pub use crate::tokens::secret::{Secret, digest, sha256};
pub use access::{Access, Denial, MissingPermission, of_check};
pub use expiry::{delete_expired_tokens, now};
pub use follow::follow_leader;
pub use grounds::Grounds;
pub use resolver::{Acl, AclSettings, UnknownToken};
