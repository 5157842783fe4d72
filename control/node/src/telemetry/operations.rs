//! Maps the writes of clients to the operations in Consul's metrics.

/// The operations, by Consul's names.
pub const OPERATIONS: [&str; 12] = [
    "acl.login",
    "acl.logout",
    "acl.apply",
    "catalog.register",
    "catalog.deregister",
    "config_entry.apply",
    "intention.apply",
    "kvs.apply",
    "prepared-query.apply",
    "session.apply",
    "session.renew",
    "txn.apply",
];

/// Route prefixes, each with its operation; the first match applies.
const ROUTES: [(&str, &str); 17] = [
    ("/v1/acl/login", "acl.login"),
    ("/v1/acl/logout", "acl.logout"),
    ("/v1/acl/", "acl.apply"),
    ("/v1/agent/check/deregister/", "catalog.deregister"),
    ("/v1/agent/check/register", "catalog.register"),
    ("/v1/agent/service/deregister/", "catalog.deregister"),
    ("/v1/agent/service/register", "catalog.register"),
    ("/v1/catalog/deregister", "catalog.deregister"),
    ("/v1/catalog/register", "catalog.register"),
    ("/v1/config", "config_entry.apply"),
    ("/v1/connect/intentions", "intention.apply"),
    ("/v1/kv/", "kvs.apply"),
    ("/v1/query", "prepared-query.apply"),
    ("/v1/session/create", "session.apply"),
    ("/v1/session/destroy/", "session.apply"),
    ("/v1/session/renew/", "session.renew"),
    ("/v1/txn", "txn.apply"),
];

/// The index in [`OPERATIONS`] of a write to a route.
#[must_use]
pub fn operation(route: &str) -> Option<usize> {
    let (_, name) = ROUTES
        .iter()
        .find(|(beginning, _)| route.starts_with(beginning))?;
    OPERATIONS.iter().position(|known| known == name)
}
