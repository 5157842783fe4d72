//! `/v1/traffic`: summaries of calls. The leader holds them, and other nodes pass requests on to
//! it.

use std::time::{Duration, Instant, SystemTime};

use callboard_node::traffic::{
    Selection, TimelineReport, TrafficReport, is_critical, report, validate,
};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::traffic::{INTERVAL_MS, TrafficReceipt, TrafficSummary};
use callboard_proto::{InstanceId, NodeName};
use callboard_registry::Registry;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Host, Mark, Right, Route, get, put, ready};

const SELECTION: &[Parameter] = &[
    parameter(
        "service",
        "Only the calls to this service, with its endpoints",
        Value::Text,
    ),
    parameter("caller", "Only the calls of this service", Value::Text),
];

const TIMELINE: &[Parameter] = &[
    parameter("service", "The called service; required", Value::Text),
    parameter(
        "instance",
        "List only the instances with this ID",
        Value::Text,
    ),
    parameter("node", "List only the instances on this node", Value::Text),
];

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/traffic",
        "Show rates, errors, latency and ejections by caller and service",
        |call| ready(read(call)),
    )
    .with(&[SELECTION])
    .returns(schema_of::<TrafficReport>())
    .marked(Mark::Extension)
    .on(Host::Leader),
    put("/v1/traffic", "Report the calls of a process", |call| {
        Box::pin(write(call))
    })
    .accepts(schema_of::<TrafficSummary>())
    .returns(schema_of::<TrafficReceipt>())
    .marked(Mark::Extension)
    .on(Host::Leader)
    .or_else(empty_receipt)
    .marked(Mark::Routine)
    .needs(Right::Writing(&[Resource::Service])),
    get(
        "/v1/traffic/timeline",
        "Show the last hour of the calls to a service, by instance",
        |call| ready(timeline(call)),
    )
    .with(&[TIMELINE])
    .returns(schema_of::<TimelineReport>())
    .marked(Mark::Extension)
    .on(Host::Leader),
];

fn read(call: &Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let access = call.access()?;
    let now = Instant::now();
    let registry = call.api.cluster.registry();
    let table = call.api.traffic.lock().at(now);
    let selection = Selection {
        caller: call.params.filled("caller"),
        service: call.params.filled("service"),
    };
    let may_read = |resource, name: &str| access.allows(resource, name, Level::Read);
    let report = report(&table, selection, now, may_read, |node, id| {
        is_out_of_use(&registry, node, id)
    });
    Ok(call.filtered(&report, &access))
}

fn timeline(call: &Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let Some(service) = call.params.filled("service") else {
        return Err(Failure::BadRequest(
            "Missing service name: add ?service=NAME".to_owned(),
        ));
    };
    call.permit(Resource::Service, service, Level::Read)?;
    let access = call.access()?;
    let term = call.api.cluster.leadership().borrow().term;
    let window = call
        .api
        .timelines
        .lock()
        .in_term(term)
        .window(service, Instant::now());
    let may_read = |resource, name: &str| access.allows(resource, name, Level::Read);
    let is_selected = |id: &str, node: &str| {
        call.params
            .filled("instance")
            .is_none_or(|wanted| wanted == id)
            && call
                .params
                .filled("node")
                .is_none_or(|wanted| wanted.eq_ignore_ascii_case(node))
    };
    Ok(call.filtered(
        &TimelineReport::new(&window, SystemTime::now(), may_read, is_selected),
        &access,
    ))
}

fn is_out_of_use(registry: &Registry, node: &str, id: &str) -> bool {
    let (Ok(node), Ok(id)) = (NodeName::parse(node), InstanceId::parse(id)) else {
        return false;
    };
    is_critical(registry, &node, &id)
}

/// After a server error, the SDK would move its watches away from a node that serves them well.
fn empty_receipt(call: &Call<'_>) -> Response {
    let mut receipt = TrafficReceipt::default();
    receipt.next_ms = INTERVAL_MS;
    json(&receipt, call.pretty())
}

async fn write(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let summary: TrafficSummary = call.decode(&body)?;
    validate(&summary).map_err(Failure::BadRequest)?;
    call.permit(Resource::Service, &summary.caller, Level::Write)?;
    let term = call.api.cluster.leadership().borrow().term;
    let interval = Duration::from_millis(call.api.traffic.lock().interval_ms().into());
    call.api
        .timelines
        .lock()
        .in_term(term)
        .add(&summary, interval, Instant::now());
    let access = call.access()?;
    let may_read = |service: &str| access.allows(Resource::Service, service, Level::Read);
    summary
        .services
        .iter()
        .filter(|calls| may_read(&calls.service))
        .for_each(|calls| call.api.releases.observe(calls));
    let receipt = call
        .api
        .traffic
        .lock()
        .put(summary, may_read, Instant::now());
    Ok(json(&receipt, call.pretty()))
}
