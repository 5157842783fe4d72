//! The table of all routes.
//!
//! A path that ends in a slash takes the rest as its argument; the longest matching prefix wins.

use std::sync::LazyLock;

use bytes::Bytes;
use http::{HeaderValue, Method};
use serde_json::{Map, Value};

use crate::handlers::{
    acl, acme, agent, catalog, changes, config_entry, config_plan, connect, coordinate, decisions,
    enforcement, event, gateway, health, history, kv, operator, problems, prometheus, query,
    release, resolve, session, site, snapshot, status, traffic, txn, ui, xds,
};
use crate::response::reply;
use crate::route::schema::schema_of;
use crate::route::{self, Host, Mark, Route};
use crate::serve::openapi;

/// All routes. Each handler module declares its own.
// With a `const`, every crate that reads the table would compile all handlers again.
static FAMILIES: &[&[Route]] = &[
    acl::authorize::ROUTES,
    acl::bootstrap::ROUTES,
    acl::login::ROUTES,
    acl::auth_method::ROUTES,
    acl::policy::ROUTES,
    acl::role::ROUTES,
    acl::token::ROUTES,
    agent::services::ROUTES,
    agent::health::ROUTES,
    agent::maintenance::ROUTES,
    agent::checks::ROUTES,
    agent::presence::ROUTES,
    agent::process::ROUTES,
    agent::self_info::ROUTES,
    agent::members::ROUTES,
    agent::connect::ROUTES,
    agent::dns::ROUTES,
    catalog::read::ROUTES,
    catalog::write::ROUTES,
    changes::rows::ROUTES,
    changes::topics::ROUTES,
    config_entry::ROUTES,
    config_plan::ROUTES,
    enforcement::ROUTES,
    connect::ca::ROUTES,
    connect::discovery_chain::ROUTES,
    connect::intentions::ROUTES,
    coordinate::ROUTES,
    decisions::ROUTES,
    acme::ROUTES,
    site::ROUTES,
    event::ROUTES,
    gateway::ROUTES,
    health::ROUTES,
    history::ROUTES,
    kv::ROUTES,
    operator::autopilot::ROUTES,
    operator::bridge::ROUTES,
    operator::datacenters::ROUTES,
    operator::keyring::ROUTES,
    operator::raft::ROUTES,
    operator::snapshots::ROUTES,
    operator::usage::ROUTES,
    prometheus::ROUTES,
    query::ROUTES,
    release::ROUTES,
    resolve::ROUTES,
    session::ROUTES,
    snapshot::ROUTES,
    status::ROUTES,
    problems::ROUTES,
    traffic::ROUTES,
    xds::ROUTES,
    txn::ROUTES,
    ui::ROUTES,
    OPENAPI,
];

/// Declared here because the document is generated from this table.
const OPENAPI: &[Route] = &[route::get(
    "/v1/openapi.json",
    "The OpenAPI document of this API",
    |_| {
        static DOCUMENT: LazyLock<Bytes> =
            LazyLock::new(|| reply::encode(&openapi::describe(all()), true));
        Box::pin(async { Ok(reply::json_bytes(DOCUMENT.clone())) })
    },
)
.local()
.returns(schema_of::<Map<String, Value>>())
.marked(Mark::Extension)
.on(Host::Any)];

/// A path with its routes.
pub(crate) struct Entry {
    pub(crate) path: &'static str,
    pub(crate) routes: &'static [Route],
    /// The `Allow` header for `OPTIONS`.
    pub(crate) allowed: HeaderValue,
    /// The index in [`names`].
    pub(crate) index: usize,
}

impl Entry {
    pub(crate) fn route(&self, method: &Method) -> Option<&'static Route> {
        self.routes
            .iter()
            .find(|route| route.method == method.as_str())
    }
}

/// Sorted by path.
static TABLE: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let entry = |(index, routes): (usize, &'static [Route])| {
        let methods: Vec<&str> = routes.iter().map(|route| route.method).collect();
        let allowed = HeaderValue::try_from(format!("OPTIONS,{}", methods.join(",")));
        Entry {
            path: routes[0].path(),
            routes,
            allowed: allowed.expect("names of methods fit into a header"),
            index,
        }
    };
    let mut entries: Vec<Entry> = by_path().enumerate().map(entry).collect();
    entries.sort_unstable_by_key(|entry| entry.path);
    entries
});

/// The routes of one path are declared next to each other.
fn by_path() -> impl Iterator<Item = &'static [Route]> {
    FAMILIES
        .iter()
        .flat_map(|family| family.chunk_by(|one, next| one.template == next.template))
}

/// All routes.
pub(crate) fn all() -> impl Iterator<Item = &'static Route> {
    FAMILIES.iter().copied().flatten()
}

/// The path of every route without its argument; the label in metrics.
pub fn names() -> impl Iterator<Item = &'static str> {
    by_path().map(|routes| routes[0].path())
}

/// Finds the route of a decoded path, and its argument.
pub(crate) fn find(path: &str) -> Option<(&'static Entry, &str)> {
    // The prefixes of a path sort before it, the longest one last.
    let end = TABLE.partition_point(|entry| entry.path <= path);
    TABLE[..end].iter().rev().find_map(|entry| {
        let rest = path.strip_prefix(entry.path)?;
        (rest.is_empty() || entry.path.ends_with('/')).then_some((entry, rest))
    })
}

#[cfg(test)]
mod tests {
    use callboard_node::telemetry::operations::{OPERATIONS, operation};

    use super::*;

    #[test]
    fn paths_are_matched_to_routes_and_arguments() {
        let check = |path: &str, expect: Option<(&str, &str)>| {
            assert_eq!(
                find(path).map(|(entry, rest)| (entry.path, rest)),
                expect,
                "{path}"
            );
        };
        check("/v1/kv/", Some(("/v1/kv/", "")));
        check("/v1/kv/a/b c/d", Some(("/v1/kv/", "a/b c/d")));
        check("/v1/kv", None);
        check(
            "/v1/agent/service/register",
            Some(("/v1/agent/service/register", "")),
        );
        check("/v1/agent/service/web", Some(("/v1/agent/service/", "web")));
        check(
            "/v1/agent/service/deregister/a/b",
            Some(("/v1/agent/service/deregister/", "a/b")),
        );
        check(
            "/v1/agent/health/service/name/x",
            Some(("/v1/agent/health/service/name/", "x")),
        );
        check(
            "/v1/agent/service/registered",
            Some(("/v1/agent/service/", "registered")),
        );
        check("/v1/status/leader", Some(("/v1/status/leader", "")));
        check("/v1/status/leader/x", None);
        check("/v1/nope", None);
        check("/", None);
    }

    #[test]
    fn allowed_methods_are_listed() {
        let (kv, _) = find("/v1/kv/x").unwrap();
        assert_eq!(kv.allowed, "OPTIONS,GET,PUT,DELETE");
        assert!(kv.route(&Method::PUT).is_some());
        assert!(kv.route(&Method::POST).is_none());
    }

    #[test]
    fn route_paths_are_unique() {
        assert!(TABLE.is_sorted_by(|one, next| one.path < next.path));
    }

    #[test]
    fn every_operation_in_the_metrics_has_a_route() {
        let counted: Vec<Option<usize>> = names().map(operation).collect();
        for (place, name) in OPERATIONS.iter().enumerate() {
            assert!(counted.contains(&Some(place)), "{name}");
        }
        assert_eq!(operation("/v1/catalog/nodes"), None);
    }
}
