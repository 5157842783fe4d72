//! The routes of agent, health, catalog and status. Pure.
//!
//! Requests are parsed with the same strict reader as in a control node, and responses are built
//! from the same types. Unsupported routes return a 404 that says so. Used by `serve`.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::CheckStatus;
use callboard_proto::api::agent::{AgentService, NODE_ADDRESS_PARAM, ServiceRequest};
use callboard_proto::api::catalog::{CatalogService, NodeService, NodeShown};
use callboard_proto::api::check::CheckUpdate;
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::query::parse_bool;
use callboard_proto::api::traffic::{INTERVAL_MS, TrafficReceipt};
use callboard_proto::check::AggregatedStatus;
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use http::Method;

use super::request::{Call, Reply};
use super::rows::Row;
use super::state::{NODE, State};
use super::{mesh_routes, store_routes};

/// The maximum number of traffic summaries that are kept.
const SUMMARIES_MAX: usize = 1_000;

/// Handles a request.
pub(super) fn handle(state: &mut State, call: &Call<'_>) -> Reply {
    if *call.method == Method::OPTIONS && call.path == "/v1/openapi.json" {
        // By this route, clients recognize a control node that understands more than Consul's
        // fields.
        return Reply::text(200, "");
    }

    if *call.method == Method::PUT && call.path == "/v1/traffic" {
        return keep_summary(state, call);
    }

    // The mesh comes first, because some of its routes are below `/v1/agent/`.
    if let Some(reply) = mesh_routes::handle(state, call) {
        return reply;
    }
    if call.path.starts_with("/v1/agent/") {
        return if *call.method == Method::PUT {
            agent_write(state, call)
        } else {
            agent_read(state, call)
        };
    }

    store_routes::handle(state, call)
        .or_else(|| catalog(state, call))
        .unwrap_or_else(|| no_route(call.method, call.path))
}

fn keep_summary(state: &mut State, call: &Call<'_>) -> Reply {
    match from_slice(call.body, Unknown::Refuse) {
        Ok(summary) => state.summaries.push_back(summary),
        Err(error) => return Reply::text(400, error.to_string()),
    }
    if state.summaries.len() > SUMMARIES_MAX {
        state.summaries.pop_front();
    }

    let mut receipt = TrafficReceipt::default();
    receipt.stored = true;
    receipt.next_ms = INTERVAL_MS;
    receipt.detailed = true;
    receipt.diagnoses = true;
    receipt.counts_good_calls = true;
    Reply::json(&receipt)
}

fn no_route(method: &Method, path: &str) -> Reply {
    Reply::text(
        404,
        format!("the test registry has no route {method} {path}"),
    )
}

/// Serves the `PUT /v1/agent/…` endpoints of the fake registry for tests: registration,
/// deregistration, maintenance mode and the heartbeats of TTL checks.
fn agent_write(state: &mut State, call: &Call<'_>) -> Reply {
    if call.path == "/v1/agent/service/register" {
        return register(state, call);
    }

    if let Some(id) = call.path_after("/v1/agent/service/deregister/") {
        let is_found = state.remove_at(&call.instance_key(&id));
        return ok_if_found(is_found, "service", &id);
    }

    if let Some(id) = call.path_after("/v1/agent/service/maintenance/") {
        let Some(enable) = call.params.get("enable").and_then(parse_bool) else {
            return Reply::text(400, "Missing value for enable");
        };
        let reason = call.params.get("reason").unwrap_or_default();
        let is_found = state.set_maintenance(&call.instance_key(&id), enable, reason);
        return ok_if_found(is_found, "service", &id);
    }

    // Consul has two forms of heartbeat: `check/update/ID` with the status in a JSON body, and
    // `check/pass/ID`, `check/warn/ID` or `check/fail/ID` with the status in the path.
    if let Some(id) = call.path_after("/v1/agent/check/update/") {
        return match from_slice(call.body, Unknown::Refuse) {
            Ok(update) => heartbeat(state, call, &id, update),
            Err(error) => Reply::text(400, error.to_string()),
        };
    }
    if let Some((id, update)) = heartbeat_in_path(call) {
        return heartbeat(state, call, &id, update);
    }

    no_route(&Method::PUT, call.path)
}

fn register(state: &mut State, call: &Call<'_>) -> Reply {
    let request: ServiceRequest = match from_slice(call.body, Unknown::Refuse) {
        Ok(request) => request,
        Err(error) => return Reply::text(400, error.to_string()),
    };

    let node_address = call
        .params
        .filled(NODE_ADDRESS_PARAM)
        .unwrap_or("127.0.0.1");
    match state.register(request, call.node(), node_address, call.now) {
        Ok(()) => Reply::text(200, ""),
        Err(error) => Reply::text(400, error.to_string()),
    }
}

/// Reads a heartbeat such as `/v1/agent/check/pass/ID`. Returns the check's ID with the update.
fn heartbeat_in_path(call: &Call<'_>) -> Option<(String, CheckUpdate)> {
    for (prefix, status) in [
        ("/v1/agent/check/pass/", CheckStatus::Passing),
        ("/v1/agent/check/warn/", CheckStatus::Warning),
        ("/v1/agent/check/fail/", CheckStatus::Critical),
    ] {
        if let Some(id) = call.path_after(prefix) {
            let update = CheckUpdate {
                status: status.to_string(),
                output: call.params.get("note").unwrap_or_default().to_owned(),
                figures: None,
            };
            return Some((id, update));
        }
    }
    None
}

fn heartbeat(state: &mut State, call: &Call<'_>, id: &str, update: CheckUpdate) -> Reply {
    match state.beat(call.node(), id, update, call.now) {
        Ok(is_found) => ok_if_found(is_found, "check", id),
        Err(error) => Reply::text(400, error.to_string()),
    }
}

/// Returns the reply to a write for a service or a check, as `kind` says.
fn ok_if_found(is_found: bool, kind: &str, id: &str) -> Reply {
    if is_found {
        return Reply::text(200, "");
    }
    Reply::text(
        404,
        format!("Unknown {kind} ID {id:?}. Ensure that the {kind} ID is passed, not the name."),
    )
}

/// Serves the `GET /v1/agent/…` endpoints of the fake registry for tests.
///
/// A real agent knows only the instances of its own node. This registry holds all nodes, so it
/// shows only those of the node that the request names, or of the default node.
fn agent_read(state: &State, call: &Call<'_>) -> Reply {
    let datacenter = datacenter();
    let local_instances = state
        .instances()
        .filter(|row| row.node.name.as_str() == call.node());

    if let Some(id) = call.path_after("/v1/agent/service/") {
        return match state.rows.get(&call.instance_key(&id)) {
            Some(row) => Reply::json(&AgentService::of(&row.instance, &datacenter)),
            None => Reply::text(404, format!("unknown service ID: {id}")),
        };
    }

    match call.path {
        "/v1/agent/services" => {
            let mut services = BTreeMap::new();
            for Row { instance, .. } in local_instances {
                let service = AgentService::of(instance, &datacenter);
                services.insert(instance.id.to_string(), service);
            }
            Reply::json(&services)
        }
        "/v1/agent/checks" => {
            let checks: BTreeMap<_, _> = local_instances
                .flat_map(|row| &row.checks)
                .map(|check| (check.id.to_string(), HealthCheck::of(check)))
                .collect();
            Reply::json(&checks)
        }
        // A fixed, minimal part of Consul's much larger response.
        "/v1/agent/self" => {
            Reply::json(&serde_json::json!({"Config": {"Datacenter": "dc1", "NodeName": NODE}}))
        }
        _ => no_route(&Method::GET, call.path),
    }
}

/// Handles a request for health, catalog or status; `None` if it is for another route.
fn catalog(state: &State, call: &Call<'_>) -> Option<Reply> {
    if let Some(service) = call.path_after("/v1/health/service/") {
        return Some(health_service(state, call, &service));
    }
    if let Some(service) = call.path_after("/v1/health/connect/") {
        return Some(health_connect(state, &service));
    }
    if let Some(service) = call.path_after("/v1/catalog/service/") {
        return Some(catalog_service(state, &service));
    }

    Some(match call.path {
        "/v1/catalog/services" => catalog_services(state),
        "/v1/catalog/nodes" => catalog_nodes(state),
        "/v1/catalog/datacenters" => Reply::json(&["dc1"]),
        "/v1/status/leader" => Reply::json(&"127.0.0.1:8300"),
        "/v1/status/peers" => Reply::json(&["127.0.0.1:8300"]),
        _ => return None,
    })
}

/// Lists the instances of a service with their checks.
fn health_service(state: &State, call: &Call<'_>, service: &str) -> Reply {
    let expression = call.options.filter.as_deref().unwrap_or_default();
    let filter = match Filter::<ServiceEntry>::parse(expression) {
        Ok(filter) => filter,
        Err(error) => return Reply::text(400, error.to_string()),
    };

    let datacenter = datacenter();
    let only_passing = call.params.has("passing");
    let passing = AggregatedStatus::Status(CheckStatus::Passing);
    let entries: Vec<ServiceEntry> = of_service(state, service)
        .map(|row| entry(row, &datacenter))
        .filter(|entry| !only_passing || entry.status() == passing)
        .filter(|entry| filter.matches(entry))
        .collect();

    // A service whose instances are all filtered out still exists, and has an index of its own.
    let reply = Reply::json(&entries).with_index(state.service_index(service));
    let exists = of_service(state, service).next().is_some();
    if exists { reply } else { reply.absent() }
}

/// Lists the instances through which the mesh reaches a service.
fn health_connect(state: &State, service: &str) -> Reply {
    let datacenter = datacenter();
    let entries: Vec<_> = state
        .instances()
        .filter(|row| {
            let served = row.instance.mesh_service();
            served.is_some_and(|name| name.as_str().eq_ignore_ascii_case(service))
        })
        .map(|row| entry(row, &datacenter))
        .collect();

    // A proxy is registered under a name of its own, so the index of `service` is not enough.
    let index = entries
        .iter()
        .map(|entry| state.service_index(entry.service.service.as_str()))
        .fold(state.services_index(), Ord::max);
    Reply::json(&entries).with_index(index)
}

fn catalog_service(state: &State, service: &str) -> Reply {
    let datacenter = datacenter();
    let instances: Vec<_> = of_service(state, service)
        .map(|row| CatalogService::of(&row.node, &row.instance, &datacenter))
        .collect();
    Reply::json(&instances).with_index(state.service_index(service))
}

/// Lists the names of the services, each with the tags of all its instances.
fn catalog_services(state: &State) -> Reply {
    let mut services: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for Row { instance, .. } in state.instances() {
        let tags = services.entry(instance.service.to_string()).or_default();
        tags.extend(instance.tags.iter().map(ToString::to_string));
    }
    Reply::json(&services).with_index(state.services_index())
}

/// Lists the nodes. This registry stores a node only as a part of its instances.
fn catalog_nodes(state: &State) -> Reply {
    let by_name: BTreeMap<_, _> = state
        .instances()
        .map(|row| (row.node.name.clone(), &row.node))
        .collect();

    let datacenter = datacenter();
    let nodes: Vec<_> = by_name
        .values()
        .map(|node| NodeShown::of(node, &datacenter))
        .collect();
    Reply::json(&nodes).with_index(state.services_index())
}

fn datacenter() -> Text {
    "dc1".into()
}

fn of_service<'a>(state: &'a State, service: &'a str) -> impl Iterator<Item = &'a Row> {
    state
        .rows
        .values()
        .filter(move |row| row.instance.service.as_str().eq_ignore_ascii_case(service))
}

fn entry(row: &Row, datacenter: &Text) -> ServiceEntry {
    ServiceEntry {
        node: NodeShown::of(&row.node, datacenter),
        service: NodeService::of(&row.instance),
        checks: row.checks.iter().map(HealthCheck::of).collect(),
    }
}
