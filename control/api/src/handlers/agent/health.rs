//! `/v1/agent/health/…`: the aggregated health of instances on one node.

use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::agent::{AgentService, AgentServiceHealth};
use callboard_proto::api::health::HealthCheck;
use callboard_proto::check::AggregatedStatus;
use callboard_proto::{CheckStatus, Instance, InstanceId, NodeName};
use callboard_registry::Registry;
use http::{HeaderName, HeaderValue, StatusCode};
use serde::Serialize;

use super::checks::shown;
use super::instances::local;
use super::services::LocatedService;
use crate::request::call::Call;
use crate::response::reply::{self, Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Route, get, ready};

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/agent/health/service/id/{id}",
        "Show the health of an instance",
        |call| ready(health_by_id(call)),
    )
    .with(&[SCOPE, FORMAT])
    .returns(schema_of::<AgentServiceHealth>())
    .of_agent(),
    get(
        "/v1/agent/health/service/name/{name}",
        "Show the health of a service's instances on a node",
        |call| ready(health_by_name(call)),
    )
    .with(&[SCOPE, FORMAT])
    .returns(schema_of::<Vec<AgentServiceHealth>>())
    .of_agent(),
];

/// [`AgentServiceHealth`] with the locality of the instance.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    aggregated_status: &'static str,
    service: Option<LocatedService>,
    checks: Option<Vec<HealthCheck>>,
}

/// The health of one instance, including its node's checks.
fn health(
    call: &Call<'_>,
    registry: &Registry,
    node: &NodeName,
    instance: &Instance,
) -> (AggregatedStatus, Health) {
    let of_node = registry
        .checks_of(node, &InstanceId::none())
        .filter(|check| check.id.as_str() != callboard_proto::check::SERF_HEALTH);
    // A script waits here until a new instance is ready, before it starts the release.
    let checks: Vec<HealthCheck> = registry
        .checks_of(node, &instance.id)
        .filter(|check| !check.is_hold())
        .chain(of_node)
        .map(|check| shown(call.api, check))
        .collect();
    let status = AggregatedStatus::of(checks.iter().map(|check| (check.id.as_str(), check.status)));
    let service = LocatedService::of(AgentService::of(instance, call.api.datacenter()));
    (
        status,
        Health {
            aggregated_status: status.as_str(),
            service: Some(service),
            checks: Some(checks),
        },
    )
}

fn health_status(status: AggregatedStatus) -> StatusCode {
    match status {
        AggregatedStatus::Status(CheckStatus::Passing) => StatusCode::OK,
        AggregatedStatus::Status(CheckStatus::Warning) => StatusCode::TOO_MANY_REQUESTS,
        AggregatedStatus::Status(CheckStatus::Critical) | AggregatedStatus::Maintenance => {
            StatusCode::SERVICE_UNAVAILABLE
        }
    }
}

fn wants_text(call: &Call<'_>) -> bool {
    call.params.get("format") == Some("text") || call.accept_text
}

/// Sets the status of a response, and the header with its reason.
fn with_status(mut response: Response, status: StatusCode, reason: &str) -> Response {
    *response.status_mut() = status;
    if let Ok(reason) = HeaderValue::from_bytes(reason.as_bytes()) {
        response.headers_mut().insert(
            HeaderName::from_static(callboard_proto::api::meta::REASON),
            reason,
        );
    }
    response
}

/// The health of one instance. The HTTP status tells it too, for load balancers that read no body.
fn health_by_id(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let id = call.argument("Missing serviceID")?;
    let registry = call.api.local.view();
    let access = call.access_in(&registry)?;

    let Some(instance) =
        local(&registry, &scope.node.name).find(|instance| instance.id.as_str() == id)
    else {
        let absent = Health {
            aggregated_status: "critical",
            service: None,
            checks: None,
        };
        let reason = format!("ServiceId {id} not found");
        let body = if wants_text(call) {
            reply::text(StatusCode::NOT_FOUND, reason.clone())
        } else {
            json(&absent, call.pretty())
        };
        return Ok(with_status(body, StatusCode::NOT_FOUND, &reason));
    };

    access.permit(Resource::Service, instance.service.as_str(), Level::Read)?;
    let (status, health) = health(call, &registry, &scope.node.name, instance);
    let body = if wants_text(call) {
        reply::text(StatusCode::OK, status.as_str())
    } else {
        json(&health, call.pretty())
    };
    Ok(with_status(body, health_status(status), status.as_str()))
}

/// The health of a service's instances on a node. The worst of them decides the HTTP status.
fn health_by_name(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let name = call.argument("Missing service Name")?;
    call.permit(Resource::Service, name, Level::Read)?;
    let registry = call.api.local.view();
    let found: Vec<_> = local(&registry, &scope.node.name)
        .filter(|instance| instance.service.as_str().eq_ignore_ascii_case(name))
        .map(|instance| health(call, &registry, &scope.node.name, instance))
        .collect();

    // Maintenance ranks above critical.
    let rank = |status: &AggregatedStatus| match status {
        AggregatedStatus::Status(status) => *status as u8,
        AggregatedStatus::Maintenance => u8::MAX,
    };
    let Some(worst) = found.iter().map(|(status, _)| *status).max_by_key(rank) else {
        let reason = format!("ServiceName {name} Not Found");
        let nothing: [Health; 0] = [];
        let body = if wants_text(call) {
            reply::text(StatusCode::NOT_FOUND, "critical")
        } else {
            json(&nothing, call.pretty())
        };
        return Ok(with_status(body, StatusCode::NOT_FOUND, &reason));
    };

    let list: Vec<_> = found.into_iter().map(|(_, health)| health).collect();
    let body = if wants_text(call) {
        reply::text(StatusCode::OK, worst.as_str())
    } else {
        json(&list, call.pretty())
    };
    Ok(with_status(body, health_status(worst), worst.as_str()))
}
