//! `/v1/traffic`: summaries of calls. The leader holds them, and other nodes pass requests on to
//! it.

use std::time::{Instant, SystemTime};

use callboard_cluster::acl::Access;
use callboard_common::consul::CONSUL_SERVICE;
use callboard_diagnosis::traffic::{
    CallSelection, SampledCalls, Selection, TimelineReport, TrafficReport, name_statuses, report,
    validate,
};
use callboard_node::traffic::{has_outlived_crashes, is_critical, preceding_change, stays_up};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::traffic::{INTERVAL_MS, TrafficReceipt, TrafficSummary};
use callboard_proto::{CheckStatus, InstanceId, NodeName, ServiceName, conceal, ports, spill};
use callboard_registry::Registry;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Host, Mark, Right, Route, get, put, ready};

const SELECTION: &[Parameter] = &[
    parameter(
        "service",
        "Only the calls to this service, with its endpoints and routes",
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

const CALLS: &[Parameter] = &[
    parameter("service", "The called service; required", Value::Text),
    parameter("caller", "Only the calls of this service", Value::Text),
    parameter(
        "instance",
        "Only the calls to the instances with this ID",
        Value::Text,
    ),
    parameter(
        "route",
        "Only the calls whose route contains this text",
        Value::Text,
    ),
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
    get(
        "/v1/traffic/calls",
        "List recent failed calls to a service, and the slowest ones",
        |call| ready(sampled_calls(call)),
    )
    .with(&[CALLS])
    .returns(schema_of::<SampledCalls>())
    .marked(Mark::Extension)
    .on(Host::Leader),
];

fn read(call: &Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let access = call.access()?;
    let now = Instant::now();
    let registry = call.api.cluster.registry();
    let term = call.api.cluster.leadership().borrow().term;
    let table = call.api.traffic.lock().in_term(term).at(now);
    let selection = Selection {
        caller: call.params.filled("caller"),
        service: call.params.filled("service"),
    };
    let may_read = |resource, name: &str| access.allows(resource, name, Level::Read);
    let mut report = report(&table, selection, now, may_read, |node, id| {
        is_out_of_use(&registry, node, id)
    });

    let now_s = callboard_cluster::acl::now().as_secs();
    let traffic = call.api.traffic.lock();
    let refused = traffic.refused_reporters(now);
    report.young_seconds = traffic.young_seconds(now);
    report.processes = traffic.processes(now);
    report.crashes = traffic.crashes(|name, time| stays_up(&registry, name, time, now_s), now);
    drop(traffic);

    let is_shown = |name: &str| selection.has_service(name) && may_read(Resource::Service, name);
    report.processes.retain(|it| is_shown(&it.service));
    report.crashes.retain(|it| {
        let is_over =
            it.down && has_outlived_crashes(&registry, &it.service, it.age_seconds, now_s);
        is_shown(&it.service) && !is_over
    });
    for problem in &mut report.problems {
        // The restart after a crash is no deployment.
        if report
            .crashes
            .iter()
            .all(|it| it.service != problem.service)
        {
            let change = preceding_change(problem, &registry, &call.api.changes, &access, now_s);
            problem.preceded_by = change.or(problem.preceded_by.take());
        }
    }

    report.conceal_routes(selection, |service| may_write(&access, service));
    report.add_refused(refused, selection, may_read);
    report.add_unreported(&table, selection, applications(&registry, &access));
    Ok(call.filtered(&report, &access))
}

/// Whether the caller may see the routes of a called name, which may have a port and a datacenter.
fn may_write(access: &Access, called: &str) -> bool {
    let service = spill::split(ports::split(called).0).0;
    access.may(Resource::Service, service, Level::Write)
}

/// The readable services, without the servers' own, proxies and gateways.
fn applications<'a>(registry: &'a Registry, access: &'a Access) -> impl Iterator<Item = &'a str> {
    registry
        .services()
        .filter(|row| row.name.as_str() != CONSUL_SERVICE)
        .filter(|row| {
            let first = registry.service(&row.name).next();
            first.is_some_and(|(_, instance)| instance.kind.is_empty())
        })
        .map(|row| row.name.as_str())
        .filter(|name| access.may(Resource::Service, name, Level::Read))
}

/// The service that the request must name, if it is readable.
fn named_service<'a>(call: &'a Call<'_>) -> Result<&'a str, Failure> {
    let Some(service) = call.params.filled("service") else {
        return Err(Failure::BadRequest(
            "Missing service name: add ?service=NAME".to_owned(),
        ));
    };
    call.permit(Resource::Service, service, Level::Read)?;
    Ok(service)
}

fn sampled_calls(call: &Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let service = named_service(call)?;
    let access = call.access()?;
    let selection = CallSelection {
        caller: call.params.filled("caller"),
        instance: call.params.filled("instance"),
        route: call.params.filled("route"),
    };

    // The selection would otherwise tell a concealed route letter by letter.
    let shows_routes = may_write(&access, service);
    if selection.route.is_some() && !shows_routes {
        call.permit(Resource::Service, service, Level::Write)?;
    }

    let kept = call.api.traffic.lock().samples(service, Instant::now());
    let may_read = |resource, name: &str| access.allows(resource, name, Level::Read);
    let mut report = kept.report(selection, SystemTime::now(), may_read);
    if !shows_routes {
        for sampled in report.failed.iter_mut().chain(&mut report.slowest) {
            sampled.route = conceal::routes(&sampled.route);
        }
    }
    Ok(call.filtered(&report, &access))
}

fn timeline(call: &Call<'_>) -> Result<Response, Failure> {
    call.read_options()?;
    let service = named_service(call)?;
    let access = call.access()?;

    let term = call.api.cluster.leadership().borrow().term;
    let window = call
        .api
        .traffic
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

    // Only the weight for the status warning can be 0.
    let instance = registry.instance(&node, id.as_str());
    let mut checks = registry.checks_of(&node, &id);
    let has_no_weight = instance.is_some_and(|instance| instance.weights.warning == 0)
        && checks.any(|check| check.status == CheckStatus::Warning);
    has_no_weight || is_critical(registry, &node, &id)
}

/// After a server error, the SDK would move its watches away from a node that serves them well.
fn empty_receipt(call: &Call<'_>) -> Response {
    let mut receipt = TrafficReceipt::default();
    receipt.next_ms = INTERVAL_MS;
    json(&receipt, call.pretty())
}

async fn write(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let mut summary: TrafficSummary = call.decode(&body)?;
    validate(&summary).map_err(Failure::BadRequest)?;
    keep_permitted(call, &mut summary)?;
    name_nodes(call, &mut summary);
    name_statuses(&mut summary);

    let term = call.api.cluster.leadership().borrow().term;
    let access = call.access()?;
    let may_read = |service: &str| access.allows(Resource::Service, service, Level::Read);
    let compared = call.api.releases.observe(&summary, may_read);
    let mut receipt = call
        .api
        .traffic
        .lock()
        .in_term(term)
        .put(summary, may_read, Instant::now());
    receipt.compared = compared;
    Ok(json(&receipt, call.pretty()))
}

/// Refuses a summary whose token may not write its caller, and removes the served rows of services
/// that it may not write. Both are noted, so that the tools can say why calls are missing.
fn keep_permitted(call: &Call<'_>, summary: &mut TrafficSummary) -> Result<(), Failure> {
    let access = call.access()?;
    let (permitted, refused): (Vec<_>, Vec<_>) = std::mem::take(&mut summary.served)
        .into_iter()
        .partition(|row| access.may(Resource::Service, &row.calls.service, Level::Write));
    summary.served = permitted;
    for row in &refused {
        let service = &row.calls.service;
        note_refusal(call, &access, service, &summary.process, [service]);
    }

    let permission = access.permit(Resource::Service, &summary.caller, Level::Write);
    if permission.is_err() {
        let called = summary.services.iter().map(|calls| &calls.service);
        note_refusal(call, &access, &summary.caller, &summary.process, called);
    }
    Ok(permission?)
}

fn note_refusal<'a>(
    call: &Call<'_>,
    access: &Access,
    reporter: &str,
    process: &str,
    services: impl IntoIterator<Item = &'a String>,
) {
    let readable = services
        .into_iter()
        .filter(|service| access.may(Resource::Service, service, Level::Read))
        .cloned()
        .collect();
    let mut traffic = call.api.traffic.lock();
    traffic.refuse(reporter, process, readable, Instant::now());
}

/// Adds the node to the served rows of a process that may not read it, so that they match the rows
/// of its callers.
fn name_nodes(call: &Call<'_>, summary: &mut TrafficSummary) {
    let registry = call.api.cluster.registry();
    for row in &mut summary.served {
        let calls = &mut row.calls;
        let Some(endpoint) = calls.endpoints.first_mut().filter(|at| at.node.is_empty()) else {
            continue;
        };
        let Ok(service) = ServiceName::parse(&calls.service) else {
            continue;
        };

        // Instances on several nodes may have one ID. A process reports through its own agent.
        let node = registry
            .service(&service)
            .filter(|(_, instance)| instance.id.as_str() == endpoint.id)
            .map(|(node, _)| node.name.as_str())
            .max_by_key(|node| node.eq_ignore_ascii_case(call.asked_node().as_str()));
        node.unwrap_or_default().clone_into(&mut endpoint.node);
        for sample in &mut calls.samples {
            sample.node.clone_from(&endpoint.node);
        }
    }
}
