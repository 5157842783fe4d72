//! Judges what the edges report: certificates that expire or that a CA does not issue, and files or
//! entries that they cannot use. Pure.

use std::collections::BTreeSet;

use callboard_proto::api::traffic::{EdgeCertificate, FailedOrder, OrderFailure};

use callboard_common::tls::Certificate;

use super::problem::{Kind, Severity};
use super::report::Report;
use super::upkeep;
use crate::traffic::TrafficReport;

const RENEW: &str = "renew it in the edge's --cert-dir, or remove it there; the edge needs no \
                     restart. With --acme, mend the cause of its failed order";
const CORRECT: &str =
    "correct it at the edge; instead of a broken file or entry, it uses the last one";

/// Adds a problem for each fault that an edge proxy reports, and for each of its certificates that
/// expires soon or is not valid.
pub(super) fn judge(report: &mut Report, traffic: &TrafficReport, now: i64) {
    let mut judged_orders = BTreeSet::new();
    for edge in &traffic.edge_proxies {
        let name = match edge.state.host.as_str() {
            "" => edge.caller.clone(),
            host => format!("{} on {host}", edge.caller),
        };

        for presented in &edge.state.certificates {
            if !needs_attention(presented, now) {
                continue;
            }
            let subject = format!("certificate for {} of {name}", presented.name);
            let certificate = Certificate {
                not_before: presented.not_before,
                not_after: presented.not_after,
                ..Certificate::default()
            };
            if let Some(problem) = upkeep::certificate(report, &subject, &certificate, now, RENEW) {
                problem.of_service(&edge.caller);
            }
        }

        if let Some(refused) = edge
            .state
            .refused
            .as_ref()
            .filter(|it| !it.wanted_host.is_empty())
        {
            let wanted = &refused.wanted_host;
            let (severity, routes) = match refused.similar_host.as_str() {
                "" => (
                    Severity::Warning,
                    "no route has had a request yet".to_owned(),
                ),
                similar => (
                    Severity::Critical,
                    format!("the route for {similar} has had no request"),
                ),
            };
            let text = format!(
                "visitors of {wanted} get status 404, because no route has that host; {routes}"
            );
            let remedy = "correct the host in the edge's --route, or in its ingress-gateway entry";
            report
                .add((severity, Kind::Edge), name.as_str(), text, remedy)
                .of_service(&edge.caller);
        }

        // Edges of one name share their orders, so only the first of them counts.
        for order in &edge.state.failed_orders {
            if judged_orders.insert((&edge.caller, &order.name)) {
                let (text, remedy) = describe_order(order, now);
                let subject = format!("certificate for {} of {}", order.name, edge.caller);
                report
                    .add(
                        (Severity::Warning, Kind::Edge),
                        subject.as_str(),
                        text,
                        remedy,
                    )
                    .of_service(&edge.caller);
            }
        }

        for fault in &edge.state.faults {
            let kind = (Severity::Warning, Kind::Edge);
            let problem = report.add(kind, name.as_str(), fault.as_str(), CORRECT);
            problem.of_service(&edge.caller);
        }
    }
}

/// Returns why a CA has issued no certificate, and the remedy.
fn describe_order(order: &FailedOrder, now: i64) -> (String, &'static str) {
    let (cause, remedy) = match order.cause {
        OrderFailure::Dns => (
            "the CA finds no address for the name",
            "give the name the addresses of the edges in public DNS",
        ),
        OrderFailure::Connection => (
            "the CA cannot connect to port 80",
            "open port 80 of the edges in the firewall, and check the name's A and AAAA records",
        ),
        OrderFailure::WrongResponse => (
            "the name leads to another server",
            "let all A and AAAA records of the name lead to edges of this name, here or in linked \
             datacenters",
        ),
        OrderFailure::RateLimited => (
            "a rate limit of the CA is reached",
            "wait, and make trials with the CA's staging directory",
        ),
        OrderFailure::CaAway => (
            "the CA is not available",
            "wait if the CA has an outage; otherwise check that the edges reach --acme-directory, \
             by HTTPS_PROXY if need be, and trust its certificate",
        ),
        OrderFailure::Caa => (
            "a CAA record forbids this CA",
            "allow the CA in the CAA records of the name and of its parents",
        ),
        OrderFailure::ActionRequired => (
            "the CA waits for you",
            "do what the CA asks, such as accepting its new terms",
        ),
        OrderFailure::Account => (
            "the CA refuses the account",
            "check the address in --acme, and that the CA needs no external account binding",
        ),
        OrderFailure::RejectedName => (
            "the CA refuses the name",
            "correct the host in the route, or put a certificate for it into --cert-dir",
        ),
        _ => (
            "the CA refuses",
            "see the CA's words; meanwhile a certificate in --cert-dir serves the host",
        ),
    };

    let minutes = ((order.retry_at - now + 59) / 60).max(1);
    let detail = &order.detail;
    let text =
        format!("the order has failed: {cause} ({detail}); next attempt within {minutes} min");
    (text, remedy)
}

/// ACME clients begin to renew when a third of the lifetime is left, and look only twice a day. So
/// the warning comes later than for the certificate of a node.
fn needs_attention(certificate: &EdgeCertificate, now: i64) -> bool {
    const WARNING_S: i64 = 20 * 86_400;

    let lifetime_s = certificate.not_after - certificate.not_before;
    now < certificate.not_before || certificate.not_after - now < WARNING_S.min(lifetime_s / 5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_is_renewed_in_time_needs_no_attention() {
        const DAY_S: i64 = 86_400;
        for (lifetime, day, expected) in [
            (90, 62, false),
            (90, 73, true),
            (6, 4, false),
            (6, 5, true),
            (365, 344, false),
            (365, 346, true),
            (90, -1, true),
        ] {
            let mut certificate = EdgeCertificate::default();
            certificate.not_after = lifetime * DAY_S;
            let found = needs_attention(&certificate, day * DAY_S);
            assert_eq!(found, expected, "day {day} of {lifetime}");
        }
    }
}
