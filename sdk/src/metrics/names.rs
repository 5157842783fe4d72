//! The names and descriptions of the metrics that the SDK records.

use crate::call::{CALL_DURATION, RETRIES, TRIES_FAILED};
use crate::recorder;

/// Counter by `service`: endpoints picked, one for each attempt.
pub const PICKS: &str = "callboard_client_picks_total";
/// Counter by `service`: attempts that were cancelled or dropped without an outcome.
pub const ABANDONED: &str = "callboard_client_abandoned_total";
/// Counter by `service`: failures recorded for endpoints, including failing statuses, broken bodies
/// and timeouts.
pub const OUTCOMES_FAILED: &str = "callboard_client_outcomes_failed_total";
/// Counter by `service`: attempts that timed out, or were cancelled before their response.
pub const UNANSWERED: &str = "callboard_client_unanswered_total";
/// Counter by `service` and `policy`: started calls, regardless of their attempts.
pub const CALLS: &str = "callboard_client_calls_total";
/// Counter by `service`, `policy` and `reason`: calls that ended without a response, including
/// refused ones (`overloaded`).
pub const CALLS_FAILED: &str = "callboard_client_calls_failed_total";
/// Counter by `service` and `policy`: requests sent to a second endpoint because the first took
/// long.
pub const HEDGES: &str = "callboard_client_hedges_total";
/// Counter by `service` and `policy`: hedges that responded first.
pub const HEDGES_WON: &str = "callboard_client_hedges_won_total";
/// Counter by `service`, `policy` and `class` (`1xx` to `5xx`): calls with an HTTP response.
/// gRPC counts by its status: `OK` as `2xx`, an error of the server as `5xx`, any other as `4xx`.
pub const RESPONSES: &str = "callboard_client_responses_total";
/// Counter by `service`: ejections of endpoints.
pub const EJECTIONS: &str = "callboard_client_ejections_total";
/// Gauge by `service`: calls in flight.
pub const IN_FLIGHT: &str = "callboard_client_in_flight";
/// Gauge by `service` and `state`: `healthy` endpoints may be called, `unhealthy` are all others
/// that the registry lists, and `aside` are the healthy ones that this process has ejected.
pub const ENDPOINTS: &str = "callboard_client_endpoints";
/// Gauge by `service` and `policy`: seconds since the registry last confirmed the snapshot.
pub const SNAPSHOT_AGE: &str = "callboard_client_snapshot_age_seconds";
/// Counter by `service`: requests without a certificate that a server of the mesh has served only
/// because of permissive mode. The server records it at once.
pub const PLAINTEXT: &str = "callboard_server_plaintext_total";
/// Counter by `service`, `route` and `class` (`1xx` to `5xx`, `cancelled`): requests to a server,
/// without health checks. The server records it at the end of each response.
pub const SERVER_REQUESTS: &str = "callboard_server_requests_total";
/// Histogram by `service` and `route`: seconds from a request to the headers of its response.
pub const SERVER_DURATION: &str = "callboard_server_request_duration_seconds";

/// Registers the help texts and units of the SDK's metrics with the installed `metrics` recorder,
/// for exporters such as Prometheus. [`crate::Client::report_metrics`] calls this.
///
/// A call is one request of the application. It can have several attempts (the first, retries and
/// hedges), and each attempt goes to one endpoint.
pub fn describe() {
    // These count attempts, and `PICKS` is the total. The other four overlap, so they must not be
    // added up:
    // - a timeout before the response counts in `OUTCOMES_FAILED`, `UNANSWERED` and `TRIES_FAILED`;
    // - a refused connection counts in `OUTCOMES_FAILED` and `TRIES_FAILED`;
    // - a cancellation counts in `ABANDONED`, and usually in `UNANSWERED` if no response had begun;
    // - a response with status 500 counts in `OUTCOMES_FAILED`, but not in `TRIES_FAILED`.
    recorder::describe!(describe_counter!(
        PICKS,
        "endpoints picked, one per attempt"
    ));
    recorder::describe!(describe_counter!(
        ABANDONED,
        "attempts dropped without an outcome"
    ));
    recorder::describe!(describe_counter!(
        OUTCOMES_FAILED,
        "failures recorded for endpoints"
    ));
    recorder::describe!(describe_counter!(
        UNANSWERED,
        "attempts that timed out or were cancelled before their response"
    ));
    recorder::describe!(describe_counter!(
        TRIES_FAILED,
        "attempts without a response"
    ));

    // A call counts once in `CALLS`, however many attempts it has. `CALLS_FAILED` and `RESPONSES`
    // are disjoint, because even a 5xx is a response. `HEDGES_WON` is a subset of `HEDGES`.
    recorder::describe!(describe_counter!(CALLS, "calls started"));
    recorder::describe!(describe_counter!(CALLS_FAILED, "calls without a response"));
    recorder::describe!(describe_counter!(
        HEDGES,
        "requests sent to a second endpoint because the first took long"
    ));
    recorder::describe!(describe_counter!(HEDGES_WON, "hedges that responded first"));
    recorder::describe!(describe_counter!(EJECTIONS, "ejections of endpoints"));
    recorder::describe!(describe_counter!(
        RETRIES,
        "retries that the retry budget granted or refused"
    ));
    recorder::describe!(describe_counter!(
        RESPONSES,
        "calls with an HTTP response, by status class"
    ));
    recorder::describe!(describe_histogram!(
        CALL_DURATION,
        Seconds,
        "time until a call had its response headers or failed"
    ));

    recorder::describe!(describe_counter!(
        PLAINTEXT,
        "requests without a certificate that only permissive mode has admitted"
    ));

    recorder::describe!(describe_counter!(
        SERVER_REQUESTS,
        "requests served, by route and status class"
    ));
    recorder::describe!(describe_histogram!(
        SERVER_DURATION,
        Seconds,
        "time until a served request had its response headers"
    ));

    recorder::describe!(describe_gauge!(IN_FLIGHT, "calls in flight"));
    // The states `healthy` and `unhealthy` are disjoint. `aside` (ejected) is a part of `healthy`.
    recorder::describe!(describe_gauge!(
        ENDPOINTS,
        "endpoints of a service by state"
    ));
    // The snapshot is the client's copy of the instances of a service.
    recorder::describe!(describe_gauge!(
        SNAPSHOT_AGE,
        Seconds,
        "time since the registry confirmed the snapshot"
    ));
}
