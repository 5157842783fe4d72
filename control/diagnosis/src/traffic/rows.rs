//! The rows of a summary with their callers, whichever side of the calls has reported them.

use callboard_proto::acl::Resource;
use callboard_proto::api::traffic::{
    CONTAINER_TEXT_MAX, CallSample, EDGE_TEXT_MAX, EndpointCalls, FAILURE_TEXT_MAX, FailureCount,
    RouteCalls, ServedCalls, ServiceCalls, TrafficSummary,
};

/// The caller of calls from outside the mesh. No service has an empty name.
pub(super) const OUTSIDE: &str = "";
/// The approximate memory of a summary without its rows and its caller's name, in bytes.
const SUMMARY_SIZE: usize = 512;

/// The calls that a process has made and served, each with its caller.
pub(super) fn rows(summary: &TrafficSummary) -> impl Iterator<Item = (&str, &ServiceCalls)> {
    let made = summary
        .services
        .iter()
        .map(|calls| (summary.caller.as_str(), calls));
    let served = summary
        .served
        .iter()
        .map(|row| (row.caller.as_deref().unwrap_or(OUTSIDE), &row.calls));
    made.chain(served)
}

/// The name of a caller in a report.
pub(super) fn shown_name(caller: &str) -> &str {
    if caller == OUTSIDE {
        "(outside)"
    } else {
        caller
    }
}

/// Calls from outside need only the permission on the called service.
pub(super) fn may_read_caller(caller: &str, may_read: impl Fn(Resource, &str) -> bool) -> bool {
    caller == OUTSIDE || may_read(Resource::Service, caller)
}

/// The approximate memory of a summary, in bytes.
pub(super) fn size(summary: &TrafficSummary) -> usize {
    let lists = summary.services.capacity() * size_of::<ServiceCalls>()
        + summary.served.capacity() * size_of::<ServedCalls>();
    let contents: usize = rows(summary)
        .map(|(caller, calls)| caller.len() + contents_size(calls))
        .sum();
    let edge_rows = summary
        .edge
        .iter()
        .map(|it| 1 + it.certificates.len() + it.faults.len());
    let edge = edge_rows.sum::<usize>() * EDGE_TEXT_MAX;
    let container_texts = summary.containers.iter().map(|it| 1 + 2 * it.refused.len());
    let containers = container_texts.sum::<usize>() * CONTAINER_TEXT_MAX;
    SUMMARY_SIZE + 2 * summary.caller.len() + lists + contents + edge + containers
}

/// The approximate memory of a sampled call, in bytes.
pub(super) fn sample_size(sample: &CallSample) -> usize {
    size_of::<CallSample>() + sample.id.len() + sample.node.len() + 2 * FAILURE_TEXT_MAX
}

fn route_size(row: &RouteCalls) -> usize {
    let usual = row.usual.as_ref().map_or(0, |it| it.latencies.len());
    let buckets = row.latencies.len() + row.bad_latencies.len() + usual;
    row.route.len() + buckets * size_of::<(u8, u32)>()
}

fn contents_size(calls: &ServiceCalls) -> usize {
    const FAILURE_SIZE: usize = size_of::<FailureCount>() + 2 * FAILURE_TEXT_MAX;
    let of_endpoints: usize = calls
        .endpoints
        .iter()
        .map(|at| at.id.len() + at.node.len() + at.bad_calls.capacity() * FAILURE_SIZE)
        .sum();

    calls.service.len()
        + (calls.failures.capacity() + calls.retried.capacity()) * FAILURE_SIZE
        + calls.endpoints.capacity() * size_of::<EndpointCalls>()
        + of_endpoints
        + calls.routes.capacity() * size_of::<RouteCalls>()
        + calls.routes.iter().map(route_size).sum::<usize>()
        + calls.samples.iter().map(sample_size).sum::<usize>()
}
