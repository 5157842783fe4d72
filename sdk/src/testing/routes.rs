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
use callboard_proto::check::AggregatedStatus;
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use http::Method;

use super::request::{Call, Reply};
use super::rows::Row;
use super::state::{NODE, State};
use super::{mesh_routes, store_routes};

/// Handles a request.
pub(super) fn answer(state: &mut State, call: &Call<'_>) -> Reply {
    let put = *call.method == Method::PUT;
    if *call.method == Method::OPTIONS && call.path == "/v1/openapi.json" {
        // By this route, clients recognize a control node that understands more than Consul's
        // fields.
        return Reply::text(200, "");
    }
    if let Some(reply) = mesh_routes::answer(state, call) {
        return reply;
    }
    if call.path.starts_with("/v1/agent/") {
        return if put {
            agent_write(state, call)
        } else {
            agent_read(state, call)
        };
    }
    if let Some(reply) = store_routes::answer(state, call) {
        return reply;
    }
    catalog(state, call).unwrap_or_else(|| {
        Reply::text(
            404,
            format!(
                "the test registry has no route {} {}",
                call.method, call.path
            ),
        )
    })
}

fn agent_write(state: &mut State, call: &Call<'_>) -> Reply {
    if call.path == "/v1/agent/service/register" {
        let request: ServiceRequest = match from_slice(call.body, Unknown::Refuse) {
            Ok(request) => request,
            Err(error) => return Reply::text(400, error.to_string()),
        };
        let address = call
            .params
            .filled(NODE_ADDRESS_PARAM)
            .unwrap_or("127.0.0.1");
        return match state.register(request, call.node(), address, call.now) {
            Ok(()) => Reply::text(200, ""),
            Err(text) => Reply::text(400, text),
        };
    }
    let known = |known: bool, what: &str, id: &str| match known {
        true => Reply::text(200, ""),
        false => Reply::text(
            404,
            format!("Unknown {what} ID {id:?}. Ensure that the {what} ID is passed, not the name."),
        ),
    };
    if let Some(id) = call.after("/v1/agent/service/deregister/") {
        return known(state.remove_at(&call.key(&id)), "service", &id);
    }
    if let Some(id) = call.after("/v1/agent/service/maintenance/") {
        let Some(on) = call.params.get("enable").and_then(parse_bool) else {
            return Reply::text(400, "Missing value for enable");
        };
        return known(
            state.maintain(
                &call.key(&id),
                on,
                call.params.get("reason").unwrap_or_default(),
            ),
            "service",
            &id,
        );
    }
    let short = [
        ("pass", CheckStatus::Passing),
        ("warn", CheckStatus::Warning),
        ("fail", CheckStatus::Critical),
    ];
    let short = short.into_iter().find_map(|(word, status)| {
        Some((call.after(&format!("/v1/agent/check/{word}/"))?, status))
    });
    let (id, update) = match (call.after("/v1/agent/check/update/"), short) {
        (Some(id), _) => match from_slice::<CheckUpdate>(call.body, Unknown::Refuse) {
            Ok(update) => (id, update),
            Err(error) => return Reply::text(400, error.to_string()),
        },
        (None, Some((id, status))) => {
            let output = call.params.get("note").unwrap_or_default().to_owned();
            (
                id,
                CheckUpdate {
                    status: status.to_string(),
                    output,
                    figures: None,
                },
            )
        }
        (None, None) => {
            return Reply::text(
                404,
                format!("the test registry has no route PUT {}", call.path),
            );
        }
    };
    match state.beat(call.node(), &id, update, call.now) {
        Ok(found) => known(found, "check", &id),
        Err(text) => Reply::text(400, text),
    }
}

fn agent_read(state: &State, call: &Call<'_>) -> Reply {
    let mine = || {
        state
            .rows
            .values()
            .filter(|row| row.node.name.as_str() == call.node())
    };
    let datacenter = datacenter();
    match call.path {
        "/v1/agent/services" => {
            let rows = mine().map(|row| {
                (
                    row.instance.id.to_string(),
                    AgentService::of(&row.instance, &datacenter),
                )
            });
            Reply::json(&rows.collect::<BTreeMap<_, _>>())
        }
        "/v1/agent/checks" => {
            let checks = mine().flat_map(|row| &row.checks);
            Reply::json(
                &checks
                    .map(|check| (check.id.to_string(), HealthCheck::of(check)))
                    .collect::<BTreeMap<_, _>>(),
            )
        }
        "/v1/agent/self" => {
            Reply::json(&serde_json::json!({"Config": {"Datacenter": "dc1", "NodeName": NODE}}))
        }
        _ => match call.after("/v1/agent/service/") {
            Some(id) => match state.rows.get(&call.key(&id)) {
                Some(row) => Reply::json(&AgentService::of(&row.instance, &datacenter)),
                None => Reply::text(404, format!("unknown service ID: {id}")),
            },
            None => Reply::text(
                404,
                format!("the test registry has no route GET {}", call.path),
            ),
        },
    }
}

fn catalog(state: &State, call: &Call<'_>) -> Option<Reply> {
    let datacenter = datacenter();
    if let Some(service) = call.after("/v1/health/service/") {
        let filter =
            match Filter::<ServiceEntry>::parse(call.options.filter.as_deref().unwrap_or_default())
            {
                Ok(filter) => filter,
                Err(error) => return Some(Reply::text(400, error.to_string())),
            };
        let passing = call.params.has("passing");
        let rows: Vec<ServiceEntry> = of_service(state, &service)
            .map(|row| entry(row, &datacenter))
            .filter(|entry| {
                !passing || entry.status() == AggregatedStatus::Status(CheckStatus::Passing)
            })
            .filter(|entry| filter.matches(entry))
            .collect();
        let reply = Reply::json(&rows).at(state.service_index(&service));
        return Some(if of_service(state, &service).next().is_none() {
            reply.absent()
        } else {
            reply
        });
    }
    if let Some(service) = call.after("/v1/health/connect/") {
        let serves = |row: &&Row| {
            row.instance
                .mesh_service()
                .is_some_and(|name| name.as_str().eq_ignore_ascii_case(&service))
        };
        let rows: Vec<_> = state
            .rows
            .values()
            .filter(serves)
            .map(|row| entry(row, &datacenter))
            .collect();
        let indexes = rows
            .iter()
            .map(|row| state.service_index(row.service.service.as_str()));
        return Some(Reply::json(&rows).at(indexes.fold(state.services_index(), Ord::max)));
    }
    if let Some(service) = call.after("/v1/catalog/service/") {
        let rows = of_service(state, &service)
            .map(|row| CatalogService::of(&row.node, &row.instance, &datacenter));
        return Some(Reply::json(&rows.collect::<Vec<_>>()).at(state.service_index(&service)));
    }
    let reply = match call.path {
        "/v1/catalog/services" => {
            let mut services: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
            for row in state.rows.values() {
                let tags = services
                    .entry(row.instance.service.to_string())
                    .or_default();
                tags.extend(row.instance.tags.iter().map(ToString::to_string));
            }
            Reply::json(&services).at(state.services_index())
        }
        "/v1/catalog/nodes" => {
            let nodes: BTreeMap<_, _> = state
                .rows
                .values()
                .map(|row| (row.node.name.clone(), &row.node))
                .collect();
            Reply::json(
                &nodes
                    .values()
                    .map(|node| NodeShown::of(node, &datacenter))
                    .collect::<Vec<_>>(),
            )
            .at(state.services_index())
        }
        "/v1/catalog/datacenters" => Reply::json(&["dc1"]),
        "/v1/status/leader" => Reply::json(&"127.0.0.1:8300"),
        "/v1/status/peers" => Reply::json(&["127.0.0.1:8300"]),
        _ => return None,
    };
    Some(reply)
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
