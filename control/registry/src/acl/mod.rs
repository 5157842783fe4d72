//! Tokens, policies, roles, auth methods and binding rules.
//!
//! References are ids, and always valid: a removed row is unlinked everywhere. A token is found by
//! the hash of its secret. Secrets that stay readable are in a table of their own.
//! `callboard_cluster::acl` decides about rights.

mod read;
mod write;
