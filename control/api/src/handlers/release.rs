//! `/v1/release/…`: guarded releases. The leader of the primary datacenter runs them, and other
//! nodes pass requests on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_cluster::LeaderTerm;
use callboard_common::responses::release::ReleaseReport;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::Consistency;
use callboard_release::{Action, ChangedRoutes, Error, ReleasePlan, Releases};
use http::Method;
use tracing::warn;

use super::kv::exclusive;
use crate::api::Api;
use crate::audit_log::{AuditLine, AuditResult};
use crate::guard::input::index;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Bridged, Host, Mark, Route, delete, get, put};

const PATH: &str = "/v1/release/";
/// How often the leader looks at each release.
const TURN: Duration = Duration::from_secs(1);

const ACTIONS: &[Parameter] = &[
    parameter(
        "prepare",
        "Only keep calls away from the new instances",
        Value::Flag,
    ),
    parameter("pause", "Stay at the present step", Value::Flag),
    parameter(
        "resume",
        "Continue a release that is paused or held",
        Value::Flag,
    ),
    parameter(
        "promote",
        "Give all calls to the new instances",
        Value::Flag,
    ),
    parameter("abort", "Give all calls to the old instances", Value::Flag),
];

const CHANGED: &[Parameter] = &[parameter(
    "changed-route",
    "At the start: a route that is meant to change, such as `GET /old` or `/v1/**`",
    Value::Texts,
)];

const ID: &[Parameter] = &[parameter(
    "id",
    "Only the release with this id; a write is refused if a later one has begun",
    Value::Number,
)];

const STATE: &[Parameter] = &[parameter(
    "state",
    "Write only if the last release is in this state, such as `running`; `none`: if there is none",
    Value::Text,
)];

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/release/{service}",
        "Show the last release of a service, or all releases that are in effect",
        |call| Box::pin(read(call)),
    )
    .at_primary()
    .with(&[ID])
    .returns(schema_of::<Vec<ReleaseReport>>())
    .marked(Mark::Extension)
    .on(Host::Leader),
    put(
        "/v1/release/{service}",
        "Start or change the release of a service",
        |call| Box::pin(write(call, Method::PUT)),
    )
    .bridged(Bridged::Refused)
    .at_primary()
    .with(&[ACTIONS, CHANGED, ID, STATE])
    .accepts(maybe::<ReleasePlan>())
    .returns(schema_of::<ReleaseReport>())
    .marked(Mark::Extension)
    .on(Host::Leader),
    delete(
        "/v1/release/{service}",
        "End the effect of a release, so that every version gets calls",
        |call| Box::pin(write(call, Method::DELETE)),
    )
    .bridged(Bridged::Refused)
    .at_primary()
    .with(&[ID, STATE])
    .returns(schema_of::<bool>())
    .marked(Mark::Extension)
    .on(Host::Leader),
];

async fn read(call: &mut Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let id = id(call)?;
    let access = call.access_in(&call.api.cluster.query(Consistency::Leader).await?.registry)?;
    let services = if call.rest.is_empty() {
        call.api.releases.services()
    } else {
        access.permit(Resource::Service, call.rest, Level::Read)?;
        vec![call.rest.to_owned()]
    };
    let readable = services
        .iter()
        .filter(|service| access.allows(Resource::Service, service, Level::Read));
    let mut reports: Vec<_> = readable
        .filter_map(|service| call.api.releases.report(service, id))
        .collect();
    for report in &mut reports {
        if !access.may(Resource::Service, &report.service, Level::Write) {
            report.conceal_routes();
        }
    }
    if let Some(id) = id.filter(|_| reports.is_empty()) {
        return Err(Failure::NotFound(format!("no release has the id {id}")));
    }
    Ok(call.filtered(&reports, &access))
}

async fn write(call: &mut Call<'_>, method: Method) -> Result<Response, Failure> {
    let service = call.argument("Missing service name")?.to_owned();
    call.permit(Resource::Service, &service, Level::Write)?;
    let action = if method == Method::DELETE {
        Action::Clear
    } else {
        action(call).await?
    };
    let id = id(call)?;

    let id = call
        .api
        .releases
        .act(&service, id, call.params.get("state"), action)
        .await
        .map_err(|error| match error {
            Error::Invalid(_) => Failure::BadRequest(error.to_string()),
            Error::NotFound(_) => Failure::NotFound(error.to_string()),
            Error::Conflict(text) => Failure::Conflict(text),
            Error::Cluster(error) => error.into(),
        })?;
    Ok(match method {
        Method::DELETE => json(&true, call.pretty()),
        _ => json(&call.api.releases.report(&service, id), call.pretty()),
    })
}

fn id(call: &Call<'_>) -> Result<Option<u64>, Failure> {
    let given = call.params.get("id").map(|text| index("id", text));
    Ok(given.transpose()?.map(|id| id.0))
}

async fn action(call: &mut Call<'_>) -> Result<Action, Failure> {
    exclusive(
        call,
        &[
            "prepare",
            "pause",
            "resume",
            "promote",
            "abort",
            "changed-route",
        ],
    )?;
    let plain = [
        ("pause", Action::Pause),
        ("resume", Action::Resume),
        ("promote", Action::Promote),
        ("abort", Action::Abort),
    ];
    if let Some((_, action)) = plain.into_iter().find(|(name, _)| call.params.has(name)) {
        return Ok(action);
    }
    let body = call.body(BODY_MAX).await?;
    let plan = call.decode(&body)?;
    Ok(if call.params.has("prepare") {
        Action::Prepare(plan)
    } else {
        let changed = ChangedRoutes::parse(call.params.all("changed-route"));
        Action::Start(
            plan,
            changed.map_err(|error| Failure::BadRequest(error.to_string()))?,
        )
    })
}

/// Advances the guarded releases (the stepwise rollouts of new service versions) at a fixed
/// interval, until this node stops. Only the leader of the primary datacenter does any work.
pub async fn advance_releases(api: Arc<Api>) {
    let mut failing = BTreeSet::new();
    while api
        .stop
        .run_until_cancelled(tokio::time::sleep(TURN))
        .await
        .is_some()
    {
        // A node that is not in charge drops what it holds in memory about every release.
        let Some(term) = api
            .cluster
            .term()
            .filter(|_| !api.replication.is_secondary())
        else {
            api.releases.retain(&[]);
            failing.clear();
            continue;
        };
        let services = api.releases.services();
        api.releases.retain(&services);
        if !services.is_empty() {
            let refused = api.traffic.lock().refused_reporters(Instant::now());
            api.releases.set_refused(&refused);
        }

        if let Some(Err(error)) = api
            .stop
            .run_until_cancelled(Releases::forget_unused(&term))
            .await
        {
            warn!(%error, "could not remove the releases of former services; retrying");
        }
        failing = advance_each(&api, &term, services, &failing).await;
    }
}

/// Advances the release of each service, and returns the services for which that failed. A failure
/// is logged only if the service is not among those that `failed_before`.
async fn advance_each(
    api: &Api,
    term: &LeaderTerm,
    services: Vec<String>,
    failed_before: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut failing = BTreeSet::new();
    for service in services {
        let number = api.cluster.leadership().borrow().term;
        let traffic = api.traffic.lock().in_term(number).at(Instant::now());
        let advance = api.releases.advance(term, &service, &traffic);
        match api.stop.run_until_cancelled(advance).await {
            Some(Ok(Some(decision))) => audit(api, service, decision),
            Some(Err(error)) => {
                if !failed_before.contains(&service) {
                    warn!(service, %error, "could not advance a release; retrying");
                }
                failing.insert(service);
            }
            Some(Ok(None)) | None => {}
        }
    }
    failing
}

/// Writes a decision of the leader, for which there is no request, to the audit log.
fn audit(api: &Api, target: String, decision: String) {
    if let Some(log) = &api.audit_log {
        let operations = vec![decision];
        log.enqueue(AuditLine {
            route: Some(PATH),
            target,
            operations,
            result: AuditResult::Ok,
            ..AuditLine::default()
        });
    }
}
