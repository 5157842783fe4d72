//! The permission table: every operation with the permission that it needs.
//!
//! `matrix` sends the requests in this order, each with every kind of token.

mod agent;
mod catalog;
mod needs;
mod operator;
mod rules;

pub(crate) use needs::Needs;

/// All rows, in the order in which they are tried.
pub(crate) fn table() -> impl Iterator<Item = &'static needs::Row> {
    [catalog::ROWS, agent::ROWS, rules::ROWS, operator::ROWS]
        .into_iter()
        .flatten()
}

/// Operations that need no permission, or whose rule does not fit the table, with the reason.
pub(crate) const EXEMPT: &[(&str, &str, &str)] = &[
    (
        "PUT",
        "/v1/acl/bootstrap",
        "allowed once, without a token: it creates the first management token",
    ),
    (
        "POST",
        "/v1/acl/login",
        "the bearer token in the body proves the identity of the caller",
    ),
    (
        "POST",
        "/v1/acl/logout",
        "deletes the caller's own token if a login created it",
    ),
    (
        "POST",
        "/v1/site/join/{datacenter}",
        "the token must be the invitation of that host",
    ),
    (
        "GET",
        "/v1/acl/token/self",
        "a token can always read itself",
    ),
    (
        "GET",
        "/v1/agent/presence",
        "it has an effect only through a heartbeat, which needs a permission",
    ),
];
