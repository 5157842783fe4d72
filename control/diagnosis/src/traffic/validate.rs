//! Checks the names, texts and sizes of a summary before the leader keeps any of it.

use std::ops::RangeInclusive;

use callboard_proto::ServiceName;
use callboard_proto::api::traffic::latencies::BUCKETS;
use callboard_proto::api::traffic::{
    BAD_CALL_ROWS_MAX, CONTAINER_TEXT_MAX, CONTAINERS_MAX, CallSample, ContainerHost,
    EDGE_ROUTES_MAX, EDGE_ROWS_MAX, EDGE_TEXT_MAX, ENDPOINT_ROUTES_MAX, ENDPOINTS_MAX, EdgeState,
    FAILURE_TEXT_MAX, FAILURES_MAX, FailureCount, ROUTES_MAX, SAMPLES_MAX, SERVICES_MAX,
    SUMMARY_ROUTES_MAX, ServiceCalls, TrafficSummary,
};
use callboard_proto::name::NAME_MAX;

use super::rows::rows;

/// The longest name of a process, in bytes.
const PROCESS_MAX: usize = 64;

/// Checks a summary.
///
/// # Errors
/// Names the invalid field and what is accepted.
pub fn validate(summary: &TrafficSummary) -> Result<(), String> {
    ServiceName::parse(&summary.caller).map_err(|error| format!("Invalid Caller: {error}"))?;
    if !(1..=PROCESS_MAX).contains(&summary.process.len()) {
        return Err(format!("Invalid Process: it has 1 to {PROCESS_MAX} bytes"));
    }
    let of_clock = summary.clock.iter().map(|clock| &clock.host);
    let mut hosts = of_clock.chain(summary.life.iter().map(|life| &life.host));
    if hosts.any(|host| !is_text(host) || host.contains(' ')) {
        return Err(format!(
            "Invalid Host: at most {FAILURE_TEXT_MAX} printable ASCII characters"
        ));
    }
    if summary.period_ms == 0 {
        return Err("Invalid PeriodMs: it is at least 1".to_owned());
    }
    validate_totals(summary)?;
    if let Some(edge) = &summary.edge {
        validate_edge(edge)?;
    }
    if let Some(containers) = &summary.containers {
        validate_containers(containers)?;
    }

    for row in &summary.served {
        if let Some(caller) = &row.caller {
            ServiceName::parse(caller).map_err(|error| format!("Invalid Caller: {error}"))?;
        }
        if row.calls.endpoints.len() > 1 {
            return Err("Invalid Served: the only endpoint of a row is the instance".to_owned());
        }
    }
    rows(summary).try_for_each(|(_, calls)| validate_calls(calls))
}

/// The limits that all rows of a summary share.
fn validate_totals(summary: &TrafficSummary) -> Result<(), String> {
    let total = |count: fn(&ServiceCalls) -> usize| -> usize {
        rows(summary).map(|(_, calls)| count(calls)).sum()
    };

    if total(|_| 1) > SERVICES_MAX || total(|calls| calls.endpoints.len()) > ENDPOINTS_MAX {
        return Err(format!(
            "Invalid Services: at most {SERVICES_MAX} with those of Served, and {ENDPOINTS_MAX} \
             endpoints together"
        ));
    }

    let bad_calls = total(|calls| calls.endpoints.iter().map(|at| at.bad_calls.len()).sum());
    let times = total(|calls| calls.endpoints.iter().map(|at| at.routes.len()).sum());
    for (field, count, max) in [
        (
            "Routes",
            total(|calls| calls.routes.len()),
            SUMMARY_ROUTES_MAX,
        ),
        ("Samples", total(|calls| calls.samples.len()), SAMPLES_MAX),
        ("BadCalls", bad_calls, BAD_CALL_ROWS_MAX),
        ("Routes of Endpoints", times, ENDPOINT_ROUTES_MAX),
    ] {
        if count > max {
            return Err(format!("Invalid {field}: at most {max} in a summary"));
        }
    }
    Ok(())
}

fn validate_edge(edge: &EdgeState) -> Result<(), String> {
    /// The years 0 to 9999 of X.509, in seconds since 1970.
    const TIMES: RangeInclusive<i64> = -62_167_219_200..=253_402_300_799;

    let names = edge.certificates.iter().map(|row| &row.name);
    let wanted = edge
        .refused
        .iter()
        .flat_map(|it| [&it.wanted_host, &it.similar_host]);
    let routes = edge.routes.iter().flat_map(|it| [&it.from, &it.to]);
    let orders = edge
        .failed_orders
        .iter()
        .flat_map(|it| [&it.name, &it.detail]);
    let mut texts = names
        .chain(wanted)
        .chain(routes)
        .chain(orders)
        .chain(&edge.faults)
        .chain([&edge.host]);

    let rows = [
        edge.certificates.len(),
        edge.faults.len(),
        edge.failed_orders.len(),
    ];
    if rows.iter().any(|count| *count > EDGE_ROWS_MAX)
        || edge.routes.len() > EDGE_ROUTES_MAX
        || !texts.all(|text| text.len() <= EDGE_TEXT_MAX && is_printable(text))
    {
        return Err(format!(
            "Invalid Edge: at most {EDGE_ROWS_MAX} Certificates, Faults and FailedOrders and \
             {EDGE_ROUTES_MAX} Routes, with texts of {EDGE_TEXT_MAX} printable ASCII characters"
        ));
    }

    let certificates = edge.certificates.iter();
    let retries = edge.failed_orders.iter().map(|it| it.retry_at);
    let mut times = certificates
        .flat_map(|row| [row.not_before, row.not_after])
        .chain(retries);
    if !times.all(|time| TIMES.contains(&time)) {
        return Err("Invalid Edge: a time of a certificate is in the years 0 to 9999".to_owned());
    }
    Ok(())
}

fn validate_containers(containers: &ContainerHost) -> Result<(), String> {
    let of_rows = containers
        .refused
        .iter()
        .flat_map(|it| [&it.name, &it.reason]);
    let mut texts = of_rows.chain([&containers.host]);
    if containers.refused.len() > CONTAINERS_MAX
        || !texts.all(|text| text.len() <= CONTAINER_TEXT_MAX && is_printable(text))
    {
        return Err(format!(
            "Invalid Containers: at most {CONTAINERS_MAX}, with texts of {CONTAINER_TEXT_MAX} \
             printable ASCII characters"
        ));
    }
    Ok(())
}

fn validate_calls(calls: &ServiceCalls) -> Result<(), String> {
    ServiceName::parse(&calls.service).map_err(|error| format!("Invalid Service: {error}"))?;

    validate_failures("Failures", &calls.failures)?;
    validate_failures("Retried", &calls.retried)?;
    for endpoint in &calls.endpoints {
        validate_failures("BadCalls", &endpoint.bad_calls)?;
        if !endpoint.routes.iter().all(|row| is_text(&row.route)) {
            return Err(invalid_rows("Routes of Endpoints", ENDPOINT_ROUTES_MAX));
        }
    }

    if calls.routes.len() > ROUTES_MAX || !calls.routes.iter().all(|row| is_text(&row.route)) {
        return Err(invalid_rows("Routes", ROUTES_MAX));
    }
    let of_routes = calls.routes.iter().flat_map(|row| {
        let usual = row.usual.iter().flat_map(|it| &it.latencies);
        usual.chain(&row.latencies).chain(&row.bad_latencies)
    });
    let times = calls.endpoints.iter().flat_map(|at| &at.routes);
    let mut buckets = of_routes.chain(times.flat_map(|row| &row.latencies));
    if buckets.any(|(bucket, _)| usize::from(*bucket) >= BUCKETS) {
        return Err(format!("Invalid Latencies: a bucket is below {BUCKETS}"));
    }
    calls.samples.iter().try_for_each(validate_sample)
}

fn validate_failures(field: &str, rows: &[FailureCount]) -> Result<(), String> {
    let has_texts = |row: &FailureCount| is_text(&row.cause) && is_text(&row.route);
    if rows.len() > FAILURES_MAX || !rows.iter().all(has_texts) {
        return Err(invalid_rows(field, FAILURES_MAX));
    }
    Ok(())
}

fn validate_sample(sample: &CallSample) -> Result<(), String> {
    if !is_text(&sample.route) || !sample.cause.as_deref().is_none_or(is_text) {
        return Err(invalid_rows("Samples", SAMPLES_MAX));
    }
    if sample.id.len().max(sample.node.len()) > NAME_MAX {
        return Err(format!(
            "Invalid Samples: an ID or a Node has at most {NAME_MAX} bytes"
        ));
    }
    if !sample.trace_id.as_deref().is_none_or(is_trace_id) {
        return Err("Invalid TraceID: it has 32 lowercase hexadecimal digits".to_owned());
    }
    Ok(())
}

fn invalid_rows(field: &str, max: usize) -> String {
    format!(
        "Invalid {field}: at most {max}, with texts of {FAILURE_TEXT_MAX} printable ASCII \
         characters"
    )
}

fn is_text(text: &str) -> bool {
    text.len() <= FAILURE_TEXT_MAX && is_printable(text)
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

fn is_trace_id(text: &str) -> bool {
    text.len() == 32
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
