//! `acl`: tokens, policies, roles, auth methods and binding rules.

mod auth_method;
mod command;
mod format;
mod policy;
mod token;

pub(crate) use command::{Acl, run};
