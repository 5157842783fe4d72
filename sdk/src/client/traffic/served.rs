//! Puts the calls that a server has served into a summary.

use callboard_proto::api::traffic::{EndpointCalls, ServedCalls, ServiceCalls, TrafficSummary};

use crate::call::{ITSELF, ServedLog};
use crate::endpoint::Period;
use crate::registry::Api;

/// Adds a row for each caller with calls or open connections. `own_node` is the node that the
/// client registers on, if its settings name one.
pub(super) async fn add_served(
    summary: &mut TrafficSummary,
    log: &ServedLog,
    api: &Api,
    own_node: Option<&str>,
) {
    let Some(instance) = log.instance() else {
        return;
    };
    let (mut periods, has_omitted) = log.take();
    summary.omitted += u32::from(has_omitted);
    periods.retain(|(_, period)| {
        period.begun + period.ended.calls > 0
            || period.connections.is_some()
            || !period.times.is_empty()
    });
    if periods.is_empty() {
        return;
    }

    // With Consul nothing is sent, so the node is not worth a request.
    let node = match own_node {
        Some(node) => Some(node.to_owned()),
        None if api.transport.is_callboard(api.request_timeout).await => instance.node(api).await,
        None => None,
    };
    let mut itself = EndpointCalls::default();
    itself.id = instance.id().to_owned();
    itself.node = node.unwrap_or_default();

    for (caller, period) in periods {
        let mut row = ServedCalls::default();
        row.caller = caller;
        row.calls = service_calls(log.service(), itself.clone(), period);
        summary.served.push(row);
    }
}

/// Puts a period into the form of a caller's row, with the server `itself` as its only endpoint.
fn service_calls(service: &str, mut itself: EndpointCalls, mut period: Period) -> ServiceCalls {
    // As for callers, a refusal is a failure of the service, and no call to the instance.
    itself.calls = period.begun.saturating_sub(period.refused);
    itself.errors = period.ended.errors.saturating_sub(period.refused);
    itself.unanswered = period.ended.unanswered;
    itself.bad_calls = period.bad_calls.remove(&ITSELF).unwrap_or_default();
    itself.routes = period.times.remove(&ITSELF).unwrap_or_default();
    itself.latency_us = period.mean_us;
    itself.typical_us = period.geometric_mean_us;

    let mut calls = ServiceCalls::default();
    calls.service = service.to_owned();
    calls.calls = period.begun;
    calls.errors = period.ended.errors;
    calls.unanswered = period.ended.unanswered;
    calls.durations = period.ended.durations;
    calls.failures = period.failures;
    calls.routes = period.routes;
    calls.connections = period.connections;
    if period.connections.is_none() {
        calls.waiting = period.ended.calls == 0 && period.abandoned.is_empty();
        calls.ended = Some(period.ended.calls);
    }

    for (_, mut sample) in period.samples {
        sample.id.clone_from(&itself.id);
        sample.node.clone_from(&itself.node);
        calls.samples.push(sample);
    }
    calls.endpoints.push(itself);
    calls
}
