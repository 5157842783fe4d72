//! `/v1/agent/check…`: checks of a node, and heartbeats of TTL checks.

use std::collections::BTreeMap;

use callboard_cluster::acl::of_check;
use callboard_node::health::check::Heartbeat;
use callboard_node::local_state::Written;
use callboard_proto::acl::Level;
use callboard_proto::acl::Resource;
use callboard_proto::api::check::{CheckRequest, CheckUpdate};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::health::HealthCheck;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::check::{CALLERS_VERDICT, SERF_HEALTH};
use callboard_proto::condition::Condition;
use callboard_proto::definition::Figures;
use callboard_proto::text::{Text, clip};
use callboard_proto::{Check, CheckId, CheckStatus, Index, InstanceId};
use callboard_registry::{Command, Missing, Registration};

use super::presence::{self, PRESENCE};
use crate::Api;
use crate::placement::heartbeat;
use crate::read::row_filter::filter;
use crate::request::call::{BODY_MAX, Call, Owner};
use crate::response::reply;
use crate::response::reply::{Failure, Response};
use crate::route::schema::*;
use crate::route::{Mark, Right, Route, get, put, ready};

const CONDITION: &[Parameter] = &[
    parameter(
        "phase",
        "The phase of the instance: starting, running or draining",
        Value::Text,
    ),
    parameter(
        "cause",
        "Why the check fails: not-listening, listens-elsewhere, timed-out or other",
        Value::Text,
    ),
];

pub(crate) const ROUTES: &[Route] = &[
    get("/v1/agent/checks", "List the checks on a node", |call| {
        ready(checks(call))
    })
    .with(&[SCOPE, FILTER])
    .returns(schema_of::<BTreeMap<Text, HealthCheck>>())
    .of_agent(),
    put(
        "/v1/agent/check/register",
        "Register a check on a node",
        |call| Box::pin(register(call)),
    )
    .with(&[SCOPE])
    .accepts(schema_of::<CheckRequest>())
    .marked(Mark::Registers)
    .of_agent()
    .needs(Right::Writing(&[Resource::Node, Resource::Service])),
    put(
        "/v1/agent/check/deregister/{id}",
        "Deregister a check from a node",
        |call| Box::pin(deregister(call)),
    )
    .with(&[SCOPE])
    .of_agent(),
    put(
        "/v1/agent/check/pass/{id}",
        "Send a heartbeat for a TTL check: passing",
        |call| Box::pin(update_ttl(call, CheckStatus::Passing)),
    )
    .with(&[SCOPE, NOTE, PRESENCE, CONDITION])
    .of_agent()
    .marked(Mark::Routine),
    put(
        "/v1/agent/check/warn/{id}",
        "Send a heartbeat for a TTL check: warning",
        |call| Box::pin(update_ttl(call, CheckStatus::Warning)),
    )
    .with(&[SCOPE, NOTE, PRESENCE, CONDITION])
    .of_agent()
    .marked(Mark::Routine),
    put(
        "/v1/agent/check/fail/{id}",
        "Send a heartbeat for a TTL check: critical",
        |call| Box::pin(update_ttl(call, CheckStatus::Critical)),
    )
    .with(&[SCOPE, NOTE, PRESENCE, CONDITION])
    .of_agent()
    .marked(Mark::Routine),
    put(
        "/v1/agent/check/update/{id}",
        "Send a heartbeat for a TTL check with status and output",
        |call| Box::pin(update(call)),
    )
    .with(&[SCOPE, PRESENCE, CONDITION])
    .accepts(schema_of::<CheckUpdate>())
    .of_agent()
    .marked(Mark::Routine)
    .needs(Right::Writing(&[Resource::Node, Resource::Service])),
];

/// A check as the agent shows it: with the latest output, which may not be in the registry yet, and
/// without catalog indexes.
pub(crate) fn shown(api: &Api, check: &Check) -> HealthCheck {
    let mut shown = HealthCheck::of(check);
    shown.create_index = Index::ZERO;
    shown.modify_index = Index::ZERO;
    if let Some(output) = api.checks.newest_output(check) {
        shown.output = output;
    }
    shown
}

fn checks(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let options = ReadOptions::from_params(&call.params)?;
    let filter = filter::<HealthCheck>(&options)?;
    let registry = call.api.local.view();
    let access = call.access_in(&registry)?;
    let checks: BTreeMap<&CheckId, HealthCheck> = registry
        .checks_on(&scope.node.name)
        .filter(|check| {
            let (resource, name) = of_check(check);
            access.allows(resource, name, Level::Read)
        })
        .filter(|check| {
            check.id.as_str() != SERF_HEALTH && !check.id.as_str().starts_with(CALLERS_VERDICT)
        })
        .filter(|check| !check.is_hold())
        .map(|check| (&check.id, shown(call.api, check)))
        .filter(|(_, check)| filter.matches(check))
        .collect();
    Ok(call.filtered(&checks, &access))
}

async fn register(call: &mut Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let body = call.body(BODY_MAX).await?;
    let request: CheckRequest = from_slice(&body, Unknown::Refuse)?;
    let instance = match request.service_id.as_str() {
        "" => InstanceId::none(),
        text => InstanceId::parse(text)
            .map_err(|error| Failure::BadRequest(format!("Invalid ServiceID: {error}")))?,
    };
    let new = request.validate(&scope.node.name, instance, None, None)?;
    call.api.checks.allows(&new.check)?;

    let mut registration = Registration {
        node: scope.node,
        node_update: scope.update,
        instance: None,
        checks: vec![new.into()],
        checks_replace: false,
    };
    call.permit_own_registration(&mut registration)?;
    call.register_as(scope.owner, registration).await?;
    Ok(reply::empty())
}

fn check_id(text: &str) -> Result<CheckId, Failure> {
    // An id that cannot be registered is reported as unknown.
    CheckId::parse(text).map_err(|_invalid_id| {
        Failure::NotFound(format!(
            "Unknown check ID {text:?}. Ensure that the check ID is passed, not the check name."
        ))
    })
}

async fn deregister(call: &Call<'_>) -> Result<Response, Failure> {
    let scope = call.scope()?;
    let node = scope.node.name;
    let id = check_id(call.rest)?;
    call.permit_check(&node, &id)?;
    call.write_as(
        scope.owner,
        Command::DeregisterCheck {
            node,
            id,
            missing: Missing::Refuse,
        },
    )
    .await?;
    Ok(reply::empty())
}

/// `pass`, `warn` and `fail`: the path contains the status, the query the output.
async fn update_ttl(call: &Call<'_>, status: CheckStatus) -> Result<Response, Failure> {
    let output = call.params.get("note").unwrap_or("").to_owned();
    deliver(call, status, output, None).await
}

/// `update`: the body contains status and output.
async fn update(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let update: CheckUpdate = from_slice(&body, Unknown::Refuse)?;
    let status = update.status.parse().map_err(|_unknown_status| {
        let status = clip(&update.status);
        Failure::BadRequest(format!(
            "Invalid check status: '{status}'; Status must be passing, warning or critical"
        ))
    })?;
    deliver(call, status, update.output, update.figures).await
}

/// Records a heartbeat of a TTL check. For a check of this agent it succeeds without a leader too.
/// `figures` are the application's measurements, to which the limits of the check are applied.
async fn deliver(
    call: &Call<'_>,
    status: CheckStatus,
    output: String,
    figures: Option<Figures>,
) -> Result<Response, Failure> {
    let scope = call.scope()?;
    // The heartbeat may name an open request to `/v1/agent/presence`. The check then becomes
    // critical when that request ends.
    let presence = presence::named(call)?;
    let beat = Heartbeat {
        node: scope.node.name,
        id: check_id(call.rest)?,
        status,
        output,
        condition: Condition::from_query(call.params.get("phase"), call.params.get("cause")),
        figures,
        presence,
    };
    call.permit_check(&beat.node, &beat.id)?;

    // Only the checks in the agent's local state can keep a status until there is a leader.
    if scope.owner == Owner::Elsewhere || !call.api.local.has_check(&beat.id) {
        call.api.checks.heartbeat(beat).await?;
        return Ok(reply::empty());
    }

    let local = &call.api.local;
    let written = local
        .heartbeat(&call.api.checks, call.writer(), beat)
        .await?;
    if written == Written::Locally && call.api.cluster.is_server() {
        Box::pin(heartbeat::pass_on(call)).await;
    }
    Ok(reply::empty())
}
