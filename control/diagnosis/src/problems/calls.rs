//! The calls that SDKs and sidecars report: turns the leader's verdict into problems with remedies.

use callboard_proto::api::traffic::FailureCount;

use super::problem::{Kind, Severity};
use super::read_result::ReadResult;
use super::report::{Calls, Report};
use crate::traffic::{CallProblem, ChangeKind, Figures, Symptom, TrafficReport};

/// Adds the totals of the calls between services to the status report. Adds a problem for each
/// service whose own reports of calls are refused, and for each service whose calls need attention.
pub(super) fn judge(report: &mut Report, result: &ReadResult<TrafficReport>) {
    report.note_optional("calls", result);
    let Some(traffic) = result.value() else {
        return;
    };

    let (rate, error_share) = traffic.total();
    let waiting = traffic.services.iter().filter(|row| row.waiting);
    report.calls = Some(Calls {
        rate,
        error_share,
        rejected_share: traffic.rejected_share(),
        refused_at_edges: refused_at_edges(traffic),
        young_seconds: traffic.young_seconds,
        open_connections: traffic.open_connections(),
        unreported: traffic.unreported.clone(),
        waiting: waiting.map(|row| row.service.clone()).collect(),
        is_waiting: traffic.is_waiting(),
    });

    for refused in &traffic.refused {
        let name = &refused.reporter;
        report
            .add(
                (Severity::Warning, Kind::Unreported),
                format!("service {name}"),
                refused.sentence(),
                format!(
                    "add service {name:?} {{ policy = \"write\" }} to a policy of its token, or \
                     set CALLBOARD_CALLER to a service that the token may write"
                ),
            )
            .of_service(name);
    }

    for problem in &traffic.problems {
        let severity = if problem.critical {
            Severity::Critical
        } else {
            Severity::Warning
        };
        report
            .add(
                (severity, Kind::Calls),
                format!("service {}", problem.service),
                problem.sentence(),
                remedy(problem, traffic),
            )
            .of_service(&problem.service)
            .headline = Some(problem.text.clone() + &problem.relation() + &problem.prelude());
    }
}

fn refused_at_edges(traffic: &TrafficReport) -> u64 {
    let refusals = traffic
        .edge_proxies
        .iter()
        .filter_map(|edge| edge.state.refused.as_ref());
    refusals
        .flat_map(|it| [it.no_route, it.over_limit, it.malformed])
        .fold(0, u64::saturating_add)
}

/// The caller at which most calls to a service fail.
fn worst_caller<'a>(traffic: &'a TrafficReport, service: &str) -> &'a str {
    let failures = |edge: &Figures| edge.rate * edge.error_share;
    let edges = traffic.edges.iter().filter(|edge| edge.service == service);
    edges
        .filter(|edge| edge.error_share > 0.0)
        .max_by(|a, b| failures(a).total_cmp(&failures(b)))
        .map_or("CALLER", |edge| &edge.caller)
}

/// Tells an operator what to do about the failing calls to a service. The step follows from a
/// change just before, from a cause with a known remedy, or else from where the calls fail.
fn remedy(problem: &CallProblem, traffic: &TrafficReport) -> String {
    let service = &problem.service;
    let caller = worst_caller(traffic, service);
    let cause = problem.causes.first().map_or("", |row| &row.cause);

    if let Some(change) = &problem.preceded_by {
        let subject = &change.subject;
        return match (&change.entry_kind, change.kind) {
            (Some(kind), _) => format!(
                "callboard config history -kind {kind} -name {service} shows the change; config rollback undoes it"
            ),
            (None, ChangeKind::Stop) => format!("start {subject} again"),
            (None, ChangeKind::Calls) => {
                format!("slow or limit the calls of {subject}, or give {service} more instances")
            }
            (None, _) => format!("if {service} was deployed, go back to its earlier version"),
        };
    }

    let stands_out = !problem.alike && (problem.has_healthy_instance || problem.symptom.is_none());
    match problem.instances.first() {
        _ if cause == FailureCount::DENIED => format!(
            "if {caller} may call it: callboard intention create -allow {caller} {service}; \
             callboard intention match {service} lists who may"
        ),
        _ if cause == FailureCount::PLAINTEXT => format!(
            "give the caller a sidecar with a service name, or set MutualTLSMode of {service} to \
             permissive"
        ),
        _ if cause == FailureCount::CERTIFICATE_TIME => {
            "synchronize the clocks of callers and instances; if they agree, the log of the \
             sidecar or SDK says why its certificate was not renewed"
                .to_owned()
        }
        _ if cause == FailureCount::CERTIFICATE_UNTRUSTED => format!(
            "the log of {caller} says what is wrong with the certificate: give it the CA of \
             {service}, or correct the name that it expects"
        ),
        _ if cause.starts_with(FailureCount::TOKEN_LACKS) => format!(
            "access control hides the instances: add {} to a policy of the token of {caller}",
            cause.trim_start_matches(FailureCount::TOKEN_LACKS)
        ),
        _ if cause == FailureCount::RATE_LIMITED => {
            format!("raise the rate limit of {service}, or slow its callers")
        }
        _ if cause == FailureCount::NO_INSTANCE => {
            format!("callboard resolve {service} -explain says why no instance can be called")
        }
        Some(worst) if stands_out => format!(
            "look at the log of {} on {}, and restart or drain it",
            worst.id, worst.node
        ),
        _ if problem.symptom == Some(Symptom::Hanging) => {
            format!("look at what blocks {service}: its log, its locks, its load")
        }
        _ if problem.symptom == Some(Symptom::Rejected) => format!(
            "compare what its callers send, such as keys and paths, with what {service} expects"
        ),
        _ => format!("callboard calls {service} lists its failed and its slowest requests"),
    }
}
