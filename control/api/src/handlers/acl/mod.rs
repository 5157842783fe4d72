//! `/v1/acl/…`: tokens, policies, roles, auth methods, and logins.

pub(crate) mod auth_method;
pub(crate) mod authorize;
pub(crate) mod bootstrap;
pub(crate) mod input;
pub(crate) mod login;
pub(crate) mod management;
pub(crate) mod policy;
pub(crate) mod read;
pub(crate) mod role;
pub(crate) mod show;
pub(crate) mod token;
pub(crate) mod token_write;
